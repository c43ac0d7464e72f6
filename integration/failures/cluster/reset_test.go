package cluster

import (
	"maps"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

// holdAll sets up all holdings on a node, and returns the function that checks them.
func holdAll(t *testing.T, n *harness.Node, all map[string]func(*testing.T, *harness.Node) func()) (check func()) {
	checks := map[string]func(){}
	for name, hold := range all {
		checks[name] = hold(t, n)
	}
	return func() {
		for name, check := range checks {
			t.Log(name)
			check()
		}
	}
}

// withIdleWorker returns the holdings and two more, in which a worker on the leader waits for the held messages.
func withIdleWorker(leader *harness.Node) map[string]func(*testing.T, *harness.Node) func() {
	all := maps.Clone(holdings)
	for name, durable := range map[string]bool{"idle worker on the leader": true, "idle worker of a transient queue": false} {
		all[name] = func(t *testing.T, n *harness.Node) func() {
			idle := &holdingClient{t: t, node: leader, conn: openAMQP(t, leader, true), queue: harness.Name("held")}
			_, err := idle.conn.ch.QueueDeclare(idle.queue, durable, !durable, false, false, nil)
			harness.Must(t, err)
			idle.publish("a")

			busy := &holdingClient{t: t, node: n, conn: openAMQP(t, n, true), queue: idle.queue}
			a := busy.want(busy.consume(busy.channel(1, false), false), "a")
			deliveries := idle.consume(idle.channel(1, false), false)
			return func() {
				idle.publish("b")
				harness.Must(t, idle.want(deliveries, "b").Ack(false))
				harness.Must(t, a.Ack(false))
				busy.wantSettled()
			}
		}
	}
	return all
}

func TestDeliveriesSurviveResets(t *testing.T) {
	slow.Skip(t)
	a := newIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1})

	leader := a.leader()
	check := holdAll(t, a.without(leader)[0], withIdleWorker(leader))
	if count, err := leader.ResetConnections(); count == 0 {
		t.Skipf("cannot reset connections: %v", err)
	}
	a.resetAll()
	check()
}

func TestDeliveriesSurviveClockSteps(t *testing.T) {
	requireNemeses(t)
	a := newIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Faults: true})
	leader := a.leader()
	check := holdAll(t, a.without(leader)[0], withIdleWorker(leader))
	a.stepBack(leader)
	check()
}

func TestJobsOfACrashedNodeReturnInOrderAndCountNoFailure(t *testing.T) {
	slow.Skip(t)
	a := newIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1})

	leader := a.leader()
	busy := newHoldingClient(t, a.without(leader)[0], quorumQueue, "a", "b")
	held := busy.consume(busy.channel(2, false), false)
	busy.want(held, "a")
	busy.want(held, "b")

	idle := &holdingClient{t: t, node: leader, conn: openAMQP(t, leader, true), queue: busy.queue}
	deliveries := idle.consume(idle.channel(2, false), false)

	busy.node.Kill()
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
	requireNemeses(t)
	a := newIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Faults: true})
	late := a.without(a.leader())[0]
	c := newHoldingClient(t, late, nil)
	harness.Must(t, late.StepClock(-time.Second))

	delivered := 0
	for range 10 {
		harness.PublishConfirmed(t, c.conn.ch, "", c.queue, amqp.Publishing{Expiration: "900"})
		if _, ok, _ := c.conn.ch.Get(c.queue, true); ok {
			delivered++
		}
	}

	if delivered < 8 {
		t.Errorf("%d of 10 messages with an expiration of 900 ms were delivered, want about 10", delivered)
	}
}
