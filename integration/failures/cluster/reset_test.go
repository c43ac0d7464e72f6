package cluster

import (
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

func TestDeliveriesSurviveResets(t *testing.T) {
	slow.Skip(t)
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1})

	leader := a.Leader()
	check := clustertest.HoldAll(t, a.Without(leader)[0], clustertest.WithIdleWorker(leader))
	if count, err := leader.ResetConnections(); count == 0 {
		t.Skipf("cannot reset connections: %v", err)
	}
	a.ResetAll()
	check()
}

func TestDeliveriesSurviveClockSteps(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Faults: true, ClockSteps: true})
	leader := a.Leader()
	check := clustertest.HoldAll(t, a.Without(leader)[0], clustertest.WithIdleWorker(leader))
	a.StepBack(leader)
	check()
}

func TestJobsOfACrashedNodeReturnInOrderAndCountNoFailure(t *testing.T) {
	slow.Skip(t)
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1})

	leader := a.Leader()
	busy := clustertest.NewHoldingClient(t, a.Without(leader)[0], clustertest.QuorumQueue, "a", "b")
	held := busy.Consume(busy.Channel(2, false), false)
	busy.Want(held, "a")
	busy.Want(held, "b")

	idle := &clustertest.HoldingClient{T: t, Node: leader, Conn: clustertest.OpenAMQP(t, leader, true), Queue: busy.Queue}
	deliveries := idle.Consume(idle.Channel(2, false), false)

	busy.Node.Kill()
	begin := time.Now()
	for _, want := range []string{"a", "b"} {
		d := harness.Receive(t, deliveries)
		if string(d.Body) != want || !d.Redelivered || d.Headers["x-delivery-count"] != nil {
			t.Errorf("got %q, redelivered %v, with headers %v; want %q, redelivered and no x-delivery-count",
				d.Body, d.Redelivered, d.Headers, want)
		}
	}
	t.Logf("the jobs returned after %v", time.Since(begin))
}

func TestExpirationCountsFromTheLeadersAppend(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Faults: true, ClockSteps: true})
	late := a.Without(a.Leader())[0]
	c := clustertest.NewHoldingClient(t, late, nil)
	harness.Must(t, late.StepClock(-time.Second))

	delivered := 0
	for range 10 {
		harness.PublishConfirmed(t, c.Conn.Channel, "", c.Queue, amqp.Publishing{Expiration: "900"})
		if _, ok, _ := c.Conn.Channel.Get(c.Queue, true); ok {
			delivered++
		}
	}

	if delivered < 8 {
		t.Errorf("%d of 10 messages with an expiration of 900 ms were delivered, want about 10", delivered)
	}
}
