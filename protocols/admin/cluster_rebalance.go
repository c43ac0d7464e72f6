package admin

import (
	"context"
	"math"

	"github.com/trivium-mq/trivium/kernel"
)

// rebalancer is the part of cluster.Manager that balances the cluster.
type rebalancer interface {
	Rebalance(ctx context.Context) error
	PreviewRebalance(ctx context.Context) (steps []kernel.RebalanceStep, held string, err error)
	WithdrawSplits(ctx context.Context) error
	PauseRebalance(ctx context.Context, paused bool) error
	Isolate(ctx context.Context, topic kernel.TopicID) (group uint32, err error)
}

// clusterRebalance is POST /api/cluster/rebalance. It responds with the new status.
func clusterRebalance(c *call) error {
	if err := c.s.cluster.Rebalance(c.r.Context()); err != nil {
		return err
	}
	return clusterStatus(c)
}

// rebalanceQueues is POST /api/rebalance/queues, RabbitMQ's form of clusterRebalance. It also succeeds
// without a cluster.
func rebalanceQueues(c *call) error {
	if c.s.cluster != nil {
		if err := c.s.cluster.Rebalance(c.r.Context()); err != nil {
			return err
		}
	}
	return c.noContent()
}

// clusterRebalancePlan is GET /api/cluster/rebalance/plan.
func clusterRebalancePlan(c *call) error {
	steps, held, err := c.s.cluster.PreviewRebalance(c.r.Context())
	if err != nil {
		return err
	}
	list := []*stepInfo{}
	for i := range steps {
		list = append(list, newStepInfo(&steps[i]))
	}
	return c.writeJSON(fields{"steps": list, "held": held})
}

// clusterWithdrawSplits is DELETE /api/cluster/splits. It responds when no split is pending that it has found.
func clusterWithdrawSplits(c *call) error {
	if err := c.removeDeadlines(); err != nil {
		return err
	}
	if err := c.s.cluster.WithdrawSplits(c.r.Context()); err != nil {
		return err
	}
	return c.noContent()
}

// clusterPause returns the handler of PUT or DELETE /api/cluster/rebalance/pause.
func clusterPause(paused bool) handler {
	return func(c *call) error {
		if err := c.s.cluster.PauseRebalance(c.r.Context(), paused); err != nil {
			return err
		}
		return c.noContent()
	}
}

// clusterIsolate is POST /api/cluster/isolate. It responds when the topic is in a data group of its own.
func clusterIsolate(c *call) error {
	var body struct {
		VHost string `json:"vhost"`
		Name  string `json:"name"`
	}
	if err := c.read(&body); err != nil {
		return err
	}
	if body.VHost == "" || body.Name == "" {
		return badRequest(`expected a body of the form {"vhost": "...", "name": "..."}`)
	}

	auditOf(c.r).add(fields{"vhost": body.VHost, "name": body.Name})
	topic, err := c.s.topology.UnpinnedTopic(body.VHost, body.Name)
	if err != nil {
		return err
	}
	if err := c.removeDeadlines(); err != nil {
		return err
	}

	group, err := c.s.cluster.Isolate(c.r.Context(), topic.ID)
	if err != nil {
		return err
	}
	return c.writeJSON(fields{"data_group": group})
}

// loadInfo is a kernel.Load.
type loadInfo struct {
	Queues      int64 `json:"queues"`
	Partitions  int64 `json:"partitions"`
	Sessions    int64 `json:"sessions"`
	Bytes       int64 `json:"bytes"`
	MessageRate int64 `json:"message_rate"`
	ByteRate    int64 `json:"byte_rate"`
}

func newLoadInfo(l kernel.Load) loadInfo {
	of := func(k kernel.LoadKind) int64 { return int64(math.Round(l[k])) }
	return loadInfo{of(kernel.LoadQueues), of(kernel.LoadPartitions), of(kernel.LoadSessions), of(kernel.LoadBytes), of(kernel.LoadMessageRate), of(kernel.LoadByteRate)}
}

// stepInfo is a kernel.RebalanceStep.
type stepInfo struct {
	Kind     kernel.RebalanceKind `json:"kind"`
	Group    uint32               `json:"data_group"`
	NewGroup uint32               `json:"new_data_group,omitempty"`
	From     string               `json:"from,omitempty"`
	To       string               `json:"to,omitempty"`
	Leader   string               `json:"leader,omitempty"`
	Load     loadInfo             `json:"load"`
}

func newStepInfo(s *kernel.RebalanceStep) *stepInfo {
	if s == nil {
		return nil
	}
	return &stepInfo{s.Kind, s.Group, s.NewGroup, s.From, s.To, s.Leader, newLoadInfo(s.Load)}
}

// rebalanceInfo is a kernel.Rebalancing.
type rebalanceInfo struct {
	Paused    bool      `json:"paused"`
	Active    bool      `json:"active"`
	Waiting   string    `json:"waiting,omitempty"`
	Held      string    `json:"held,omitempty"`
	Imbalance string    `json:"imbalance,omitempty"`
	Step      *stepInfo `json:"step,omitempty"`
	Steps     int       `json:"steps"`
}

func newRebalanceInfo(r kernel.Rebalancing) rebalanceInfo {
	return rebalanceInfo{r.Paused, r.Active, r.Waiting, r.Held, r.Imbalance, newStepInfo(r.Step), r.Steps}
}
