package amqp

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// isolation separates a consumer from the leader while its connection stays open.
type isolation struct {
	name string
	at   func(*clustertest.Fixture) *harness.Node // where the consumer is
	part func(*clustertest.Fixture, *harness.Node)
	join func(*clustertest.Fixture, *harness.Node)
}

// hangs isolates a node by pausing it.
func hangs(name string, at func(*clustertest.Fixture) *harness.Node) isolation {
	return isolation{
		name, at,
		func(a *clustertest.Fixture, n *harness.Node) { a.Must(n.Pause(), "pause node %d", n.ID) },
		func(a *clustertest.Fixture, n *harness.Node) { a.Must(n.Continue(), "continue node %d", n.ID) },
	}
}

// cut cuts a node off from the others, but not from its clients.
func cut(name string, at func(*clustertest.Fixture) *harness.Node) isolation {
	return isolation{
		name, at,
		func(a *clustertest.Fixture, n *harness.Node) {
			for _, other := range a.Others(n) {
				a.Cluster.Net.Both(n.ID, other.ID, harness.Link{Cut: true})
			}
		},
		func(a *clustertest.Fixture, _ *harness.Node) { a.Cluster.Net.Heal() },
	}
}

// Acks from an isolated consumer have no effect once its process has ended and its messages are
// redelivered to another consumer.
func TestStaleHolderSettlesNothing(t *testing.T) {
	clustertest.RequireNemeses(t)
	for _, p := range []isolation{
		hangs("the leader hangs", (*clustertest.Fixture).Leader),
		hangs("a follower hangs", (*clustertest.Fixture).Follower),
	} {
		stale(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1}, p)
	}
}

// Stale acks also have no effect when the consumer's node is partitioned.
func TestStaleHolderCutOff(t *testing.T) {
	clustertest.RequireNemeses(t)
	for _, p := range []isolation{
		cut("the leader is cut off", (*clustertest.Fixture).Leader),
		cut("a follower is cut off", (*clustertest.Fixture).Follower),
	} {
		stale(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Network: true}, p)
	}
}

func stale(t *testing.T, config harness.ClusterConfig, p isolation) {
	t.Run(p.name, func(t *testing.T) {
		a := &clustertest.Fixture{T: t, Cluster: harness.StartCluster(t, config), Rand: rand.New(rand.NewPCG(13, 1))}
		a.WaitHealthy()
		for _, exclusive := range []bool{true, false} {
			staleHolder(a, p, exclusive)
		}
	})
}

// staleHolder runs the scenario once.
func staleHolder(a *clustertest.Fixture, p isolation, exclusive bool) {
	a.T.Helper()
	queue := harness.Name("stale")
	n := p.at(a)
	first, second := clustertest.DialLongHeartbeat(a.T, n), clustertest.DialLongHeartbeat(a.T, a.Others(n)[1])
	harness.Declare(a.T, second.Channel, queue)
	harness.Must(a.T, second.Channel.Confirm(false))
	mine, err := first.Channel.Consume(queue, "", false, exclusive, false, false, nil)
	harness.Must(a.T, err)

	for i := range 2 {
		harness.PublishConfirmed(a.T, second.Channel, "", queue, amqp.Publishing{
			Body:         fmt.Append(nil, i),
			DeliveryMode: amqp.Persistent,
		})
	}

	old := []amqp.Delivery{harness.Receive(a.T, mine), harness.Receive(a.T, mine)}
	var theirs <-chan amqp.Delivery
	if !exclusive {
		theirs = takesOver(a, second, queue, false)
	}
	begin := time.Now()
	p.part(a, n)
	if exclusive {
		theirs = takesOver(a, second, queue, true)
	}
	held := []amqp.Delivery{harness.Receive(a.T, theirs), harness.Receive(a.T, theirs)}
	took := time.Since(begin)
	harness.Must(a.T, old[1].Ack(true))
	p.join(a, n)

	if e := harness.Receive(a.T, first.Closed); e == nil || e.Code != amqp.ConnectionForced {
		a.T.Errorf("the connection of the ended process was closed with %v, want 320", e)
	}

	a.WaitHealthy()
	for _, d := range held {
		harness.Must(a.T, d.Nack(false, true))
	}
	expectRedelivery(a, theirs)
	wait.For(a.T, "all is settled", func() bool {
		q, err := second.Channel.QueueDeclarePassive(queue, true, false, false, false, nil)
		return err == nil && q.Messages == 0
	})

	first.Close()
	second.Close()
	a.Lead(a.Others(a.Leader())[0])
	third := clustertest.DialLongHeartbeat(a.T, a.Leader())
	defer third.Close()
	if d, ok, err := third.Channel.Get(queue, false); ok || err != nil {
		a.T.Errorf("acked message is still queued: %q, %v", d.Body, err)
	}
	a.T.Logf("exclusive=%v: redelivery took %v", exclusive, took.Round(time.Millisecond))
}

// takesOver makes a client a consumer, as soon as it may be.
func takesOver(a *clustertest.Fixture, c *clustertest.Connection, queue string, exclusive bool) (d <-chan amqp.Delivery) {
	a.T.Helper()
	wait.For(wait.Within(a.T, clustertest.RecoveryTimeout), "the second one consumes", func() (ok bool) {
		var err error
		if c.Channel, err = c.Conn.Channel(); err == nil {
			err = c.Channel.Qos(2, 0, false)
		}
		harness.Must(a.T, err)
		d, err = c.Channel.Consume(queue, "", false, exclusive, false, false, nil)

		if err != nil && !clustertest.Answered(err, amqp.AccessRefused) {
			a.T.Fatal(err)
		}

		if err != nil {
			wakeup.Sleep(a.T.Context(), clustertest.Retry)
		}
		return err == nil
	})
	return d
}

// expectRedelivery receives and acks both requeued messages.
func expectRedelivery(a *clustertest.Fixture, theirs <-chan amqp.Delivery) {
	a.T.Helper()
	late := time.NewTimer(clustertest.RecoveryTimeout)
	defer late.Stop()

	came := map[string]bool{}
	for len(came) < 2 {
		var d amqp.Delivery
		select {
		case d = <-theirs:
		case <-late.C:
			a.T.Fatalf("redelivered %v, want both requeued messages", came)
		}

		if d.Acknowledger == nil {
			a.T.Fatal("a consumer has ended")
		}
		if !d.Redelivered || came[string(d.Body)] {
			a.T.Errorf("%q came, marked as redelivered: %v, before: %v", d.Body, d.Redelivered, came)
		}

		came[string(d.Body)] = true
		harness.Must(a.T, d.Ack(false))
	}
}

// The leader commits batched acks before a planned transfer, so acked messages are not
// redelivered.
func TestSettledBeforeAPlannedChange(t *testing.T) {
	a := &clustertest.Fixture{
		T:       t,
		Cluster: harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1}),
		Rand:    rand.New(rand.NewPCG(17, 0)),
	}

	a.WaitHealthy()
	move := func(n *harness.Node) { a.Lead(a.Others(n)[0]) }
	stop := func(n *harness.Node) {
		code, err := n.Stop()
		a.Must(err, "stop node %d", n.ID)
		if code != 0 {
			t.Errorf("node %d ended with %d", n.ID, code)
		}
		_, err = a.Cluster.NextLeader(n, clustertest.RecoveryTimeout)
		a.Must(err, "after the stop")
		a.Must(n.Run(), "start node %d", n.ID)
	}

	for i, change := range []func(*harness.Node){move, stop, move, stop} {
		leader := a.Leader()
		at := leader
		if i >= 2 {
			at = a.Others(leader)[1]
		}
		queue := harness.Name("settled")
		settlesAll(a, at, queue)
		change(leader)
		c := clustertest.OpenAMQP(t, a.Leader(), false)

		if d, ok, err := c.Channel.Get(queue, true); ok || err != nil {
			t.Errorf("change %d: acknowledged through node %d, and still there: %q, %v", i, at.ID, d.Body, err)
		}
		a.WaitHealthy()
	}
}

// settlesAll publishes to a new queue, consumes and acknowledges all, and is gone.
func settlesAll(a *clustertest.Fixture, n *harness.Node, queue string) {
	a.T.Helper()
	c, err := clustertest.DialAMQP(n)
	harness.Must(a.T, err)

	harness.Declare(a.T, c.Channel, queue)
	harness.Must(a.T, c.Channel.Confirm(false))
	deliveries, err := c.Channel.Consume(queue, "", false, false, false, false, nil)
	harness.Must(a.T, err)
	for i := range 20 {
		harness.PublishConfirmed(a.T, c.Channel, "", queue, amqp.Publishing{Body: fmt.Append(nil, i), DeliveryMode: amqp.Persistent})
	}
	for range 20 {
		harness.Must(a.T, harness.Receive(a.T, deliveries).Ack(false))
	}
	harness.Must(a.T, c.Conn.Close())
}

// Messages in flight on an unresponsive node are redelivered after ten seconds.
func TestRedeliveryFromUnresponsiveNode(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1})

	leader, silent := a.Leader(), a.Follower()
	consume := func(n *harness.Node) (*amqp.Channel, <-chan amqp.Delivery) {
		c, err := clustertest.DialAMQP(n)
		harness.Must(t, err)
		t.Cleanup(c.Close)
		harness.Declare(t, c.Channel, "q")
		from, err := c.Channel.Consume("q", "", false, false, false, false, nil)
		harness.Must(t, err)
		return c.Channel, from
	}

	ch, first := consume(silent)
	harness.Must(t, ch.Publish("", "q", false, false, amqp.Publishing{Body: []byte("x")}))
	harness.Receive(t, first)
	harness.Must(t, silent.Pause())
	defer func() { a.Must(silent.Continue(), "continue") }()
	_, second := consume(leader)
	select {
	case d := <-second:
		if !d.Redelivered {
			t.Error("redelivered flag is not set")
		}
	case <-time.After(clustertest.Grace - 3*time.Second):
		t.Error("message was not redelivered")
	}
}

// A leader that was replaced during a slow fsync does not admit a second exclusive consumer.
func TestReplacedLeaderAdmitsNoExclusiveConsumer(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := &clustertest.Fixture{T: t, Cluster: harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Faults: true})}
	a.WaitHealthy()
	old := a.Leader()
	late, holder := clustertest.DialLongHeartbeat(t, old), clustertest.DialLongHeartbeat(t, a.Others(old)[0])
	harness.Declare(t, holder.Channel, "lock")
	harness.Must(t, old.InjectFault(harness.Rule{Op: "sync", Name: "*.wal", Delay: 8 * time.Second, Times: 1}))
	harness.Must(t, clustertest.DialLongHeartbeat(t, a.Others(old)[1]).Channel.Publish("", "lock", false, false,
		amqp.Publishing{DeliveryMode: amqp.Persistent}))

	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "another node leads the queue", func() bool {
		var q struct{ Leader string }
		return a.Others(old)[0].Get("/api/queues/%2F/lock", &q) == nil &&
			q.Leader != "" && !strings.HasSuffix(q.Leader, fmt.Sprint(old.ID))
	})

	_, err := holder.Channel.Consume("lock", "", false, true, false, false, nil)
	harness.Must(t, err)
	if _, err := late.Channel.Consume("lock", "", false, true, false, false, nil); !clustertest.Answered(err, amqp.AccessRefused) {
		t.Errorf("second exclusive consumer, on the former leader: got %v, want 403", err)
	}
}
