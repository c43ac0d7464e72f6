package admin

import (
	"context"
	"math"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// rebalancer is the part of cluster.Manager that balances the cluster.
type rebalancer interface {
	Rebalance(ctx context.Context) error
	PreviewRebalance(ctx context.Context) (steps []kernel.RebalanceStep, held string, err error)
	WithdrawSplits(ctx context.Context) error
	PauseRebalance(ctx context.Context, paused bool) error
	Isolate(ctx context.Context, topic kernel.TopicID) (group uint32, err error)
}

// clusterRebalance starts balancing, and responds with the new status of the cluster.
func clusterRebalance(c *caller, _ *api.NoParameters) (*api.Cluster, error) {
	if err := c.s.cluster.Rebalance(c.ctx); err != nil {
		return nil, err
	}
	return c.describeCluster(), nil
}

// rebalanceQueues starts balancing under RabbitMQ's path. Without a cluster it does nothing and succeeds.
func rebalanceQueues(c *caller, _ *api.NoParameters) (api.NoContent, error) {
	if c.s.cluster != nil {
		if err := c.s.cluster.Rebalance(c.ctx); err != nil {
			return api.NoContent{}, err
		}
	}
	return api.NoContent{}, nil
}

func clusterRebalancePlan(c *caller, _ *api.NoParameters) (*api.RebalancePlan, error) {
	steps, held, err := c.s.cluster.PreviewRebalance(c.ctx)
	if err != nil {
		return nil, err
	}
	list := []*api.Step{}
	for i := range steps {
		list = append(list, newStepInfo(&steps[i]))
	}
	return &api.RebalancePlan{Steps: list, Held: held}, nil
}

// clusterWithdrawSplits withdraws the pending splits, and responds once none of the splits that it found is pending any
// more.
func clusterWithdrawSplits(c *caller, _ *api.NoParameters) (api.NoContent, error) {
	if err := c.RemoveDeadlines(); err != nil {
		return api.NoContent{}, err
	}
	return api.NoContent{}, c.s.cluster.WithdrawSplits(c.ctx)
}

// clusterPause returns the handler of PUT or DELETE /api/cluster/rebalance/pause.
func clusterPause(paused bool) handler[api.NoParameters, api.NoContent] {
	return func(c *caller, _ *api.NoParameters) (api.NoContent, error) {
		return api.NoContent{}, c.s.cluster.PauseRebalance(c.ctx, paused)
	}
}

// clusterIsolate moves a queue or topic to a data group of its own, and responds when the move is complete.
func clusterIsolate(c *caller, req *api.IsolateRequest) (*api.Isolation, error) {
	if req.Body.VHost == "" || req.Body.Name == "" {
		return nil, rest.BadRequest(`expected a body of the form {"vhost": "...", "name": "..."}`)
	}

	c.Audit(fields{"vhost": req.Body.VHost, "name": req.Body.Name})
	topic, err := c.s.topology.UnpinnedTopic(req.Body.VHost, req.Body.Name)
	if err != nil {
		return nil, err
	}
	if err := c.RemoveDeadlines(); err != nil {
		return nil, err
	}

	group, err := c.s.cluster.Isolate(c.ctx, topic.ID)
	if err != nil {
		return nil, err
	}
	return &api.Isolation{Group: group}, nil
}

func newLoadInfo(l kernel.Load) api.Load {
	of := func(k kernel.LoadKind) int64 { return int64(math.Round(l[k])) }
	return api.Load{
		Queues:      of(kernel.LoadQueues),
		Partitions:  of(kernel.LoadPartitions),
		Sessions:    of(kernel.LoadSessions),
		Bytes:       of(kernel.LoadBytes),
		MessageRate: of(kernel.LoadMessageRate),
		ByteRate:    of(kernel.LoadByteRate),
	}
}

func newStepInfo(s *kernel.RebalanceStep) *api.Step {
	if s == nil {
		return nil
	}
	return &api.Step{
		Kind:     s.Kind,
		Group:    s.Group,
		NewGroup: s.NewGroup,
		From:     s.From,
		To:       s.To,
		Leader:   s.Leader,
		Load:     newLoadInfo(s.Load),
	}
}

func newRebalanceInfo(r kernel.Rebalancing) api.Rebalance {
	return api.Rebalance{
		Paused:    r.Paused,
		Active:    r.Active,
		Waiting:   r.Waiting,
		Held:      r.Held,
		Imbalance: r.Imbalance,
		Step:      newStepInfo(r.Step),
		Steps:     r.Steps,
	}
}
