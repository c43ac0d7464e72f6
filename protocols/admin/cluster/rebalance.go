package cluster

import (
	"math"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// clusterRebalance starts balancing, and responds with the new status of the cluster.
func clusterRebalance(c *request.Caller, _ *api.NoParameters) (*api.Cluster, error) {
	if err := c.Cluster.Rebalance(c.Ctx); err != nil {
		return nil, err
	}
	return describeCluster(c), nil
}

// rebalanceQueues starts balancing under RabbitMQ's path. Without a cluster it does nothing and succeeds.
func rebalanceQueues(c *request.Caller, _ *api.NoParameters) (api.NoContent, error) {
	if c.Cluster != nil {
		if err := c.Cluster.Rebalance(c.Ctx); err != nil {
			return api.NoContent{}, err
		}
	}
	return api.NoContent{}, nil
}

func clusterRebalancePlan(c *request.Caller, _ *api.NoParameters) (*api.RebalancePlan, error) {
	steps, held, err := c.Cluster.PreviewRebalance(c.Ctx)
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
func clusterWithdrawSplits(c *request.Caller, _ *api.NoParameters) (api.NoContent, error) {
	if err := c.RemoveDeadlines(); err != nil {
		return api.NoContent{}, err
	}
	return api.NoContent{}, c.Cluster.WithdrawSplits(c.Ctx)
}

// clusterPause returns the handler of PUT or DELETE /api/cluster/rebalance/pause.
func clusterPause(paused bool) request.Handler[api.NoParameters, api.NoContent] {
	return func(c *request.Caller, _ *api.NoParameters) (api.NoContent, error) {
		return api.NoContent{}, c.Cluster.PauseRebalance(c.Ctx, paused)
	}
}

// clusterIsolate moves a queue or topic to a data group of its own, and responds when the move is complete.
func clusterIsolate(c *request.Caller, req *api.IsolateRequest) (*api.Isolation, error) {
	if req.Body.VHost == "" || req.Body.Name == "" {
		return nil, rest.BadRequest(`expected a body of the form {"vhost": "...", "name": "..."}`)
	}

	c.Audit(request.Fields{"vhost": req.Body.VHost, "name": req.Body.Name})
	topic, err := c.Topology.UnpinnedTopic(req.Body.VHost, req.Body.Name)
	if err != nil {
		return nil, err
	}
	if err := c.RemoveDeadlines(); err != nil {
		return nil, err
	}

	group, err := c.Cluster.Isolate(c.Ctx, topic.ID)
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
