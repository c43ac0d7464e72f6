package cluster

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// isolation separates a consumer from the leader while its connection stays open.
type isolation struct {
	name string
	at   func(*testCluster) *harness.Node // where the consumer is
	part func(*testCluster, *harness.Node)
	join func(*testCluster, *harness.Node)
}

// hangs isolates a node by pausing it.
func hangs(name string, at func(*testCluster) *harness.Node) isolation {
	return isolation{
		name, at,
		func(a *testCluster, n *harness.Node) { a.must(n.Pause(), "pause node %d", n.ID) },
		func(a *testCluster, n *harness.Node) { a.must(n.Continue(), "continue node %d", n.ID) },
	}
}

// cut cuts a node off from the others, but not from its clients.
func cut(name string, at func(*testCluster) *harness.Node) isolation {
	return isolation{
		name, at,
		func(a *testCluster, n *harness.Node) {
			for _, other := range a.others(n) {
				a.c.Net.Both(n.ID, other.ID, harness.Link{Cut: true})
			}
		},
		func(a *testCluster, _ *harness.Node) { a.c.Net.Heal() },
	}
}

// Acks from an isolated consumer have no effect once its process has ended and its messages are
// redelivered to another consumer.
func TestStaleHolderSettlesNothing(t *testing.T) {
	requireNemeses(t)
	for _, p := range []isolation{
		hangs("the leader hangs", (*testCluster).leader),
		hangs("a follower hangs", (*testCluster).follower),
	} {
		stale(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1}, p)
	}
}

// Stale acks also have no effect when the consumer's node is partitioned.
func TestStaleHolderCutOff(t *testing.T) {
	requireNemeses(t)
	for _, p := range []isolation{
		cut("the leader is cut off", (*testCluster).leader),
		cut("a follower is cut off", (*testCluster).follower),
	} {
		stale(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Network: true}, p)
	}
}

func stale(t *testing.T, config harness.ClusterConfig, p isolation) {
	t.Run(p.name, func(t *testing.T) {
		a := &testCluster{t: t, c: harness.StartCluster(t, config), rng: rand.New(rand.NewPCG(13, 1))}
		a.waitHealthy()
		for _, exclusive := range []bool{true, false} {
			a.staleHolder(p, exclusive)
		}
	})
}

// dialLongHeartbeat opens a connection that survives a paused node.
func dialLongHeartbeat(t *testing.T, n *harness.Node) *connection {
	t.Helper()
	conn, err := amqp.DialConfig("amqp://"+harness.ClusterUser+":"+harness.ClusterPassword+"@"+n.AMQP+"/", amqp.Config{
		Heartbeat: time.Minute,
		Dial:      amqp.DefaultDial(recoveryTimeout),
	})
	harness.Must(t, err)

	c := &connection{conn: conn, closed: conn.NotifyClose(make(chan *amqp.Error, 1))}
	t.Cleanup(c.close)
	c.ch, err = conn.Channel()
	harness.Must(t, err)
	harness.Must(t, c.ch.Qos(2, 0, false))
	return c
}

// staleHolder runs the scenario once.
func (a *testCluster) staleHolder(p isolation, exclusive bool) {
	a.t.Helper()
	queue := harness.Name("stale")
	n := p.at(a)
	first, second := dialLongHeartbeat(a.t, n), dialLongHeartbeat(a.t, a.others(n)[1])
	harness.Declare(a.t, second.ch, queue)
	harness.Must(a.t, second.ch.Confirm(false))
	mine, err := first.ch.Consume(queue, "", false, exclusive, false, false, nil)
	harness.Must(a.t, err)

	for i := range 2 {
		harness.PublishConfirmed(a.t, second.ch, "", queue, amqp.Publishing{
			Body:         fmt.Append(nil, i),
			DeliveryMode: amqp.Persistent,
		})
	}

	old := []amqp.Delivery{harness.Receive(a.t, mine), harness.Receive(a.t, mine)}
	var theirs <-chan amqp.Delivery
	if !exclusive {
		theirs = a.takesOver(second, queue, false)
	}
	begin := time.Now()
	p.part(a, n)
	if exclusive {
		theirs = a.takesOver(second, queue, true)
	}
	held := []amqp.Delivery{harness.Receive(a.t, theirs), harness.Receive(a.t, theirs)}
	took := time.Since(begin)
	harness.Must(a.t, old[1].Ack(true))
	p.join(a, n)

	if e := harness.Receive(a.t, first.closed); e == nil || e.Code != amqp.ConnectionForced {
		a.t.Errorf("the connection of the ended process was closed with %v, want 320", e)
	}

	a.waitHealthy()
	for _, d := range held {
		harness.Must(a.t, d.Nack(false, true))
	}
	a.expectRedelivery(theirs)
	wait.For(a.t, "all is settled", func() bool {
		q, err := second.ch.QueueDeclarePassive(queue, true, false, false, false, nil)
		return err == nil && q.Messages == 0
	})

	first.close()
	second.close()
	a.lead(a.others(a.leader())[0])
	third := dialLongHeartbeat(a.t, a.leader())
	defer third.close()
	if d, ok, err := third.ch.Get(queue, false); ok || err != nil {
		a.t.Errorf("acked message is still queued: %q, %v", d.Body, err)
	}
	a.t.Logf("exclusive=%v: redelivery took %v", exclusive, took.Round(time.Millisecond))
}

// takesOver makes a client a consumer, as soon as it may be.
func (a *testCluster) takesOver(c *connection, queue string, exclusive bool) (d <-chan amqp.Delivery) {
	a.t.Helper()
	wait.For(wait.Within(a.t, recoveryTimeout), "the second one consumes", func() (ok bool) {
		var err error
		if c.ch, err = c.conn.Channel(); err == nil {
			err = c.ch.Qos(2, 0, false)
		}
		harness.Must(a.t, err)
		d, err = c.ch.Consume(queue, "", false, exclusive, false, false, nil)

		if err != nil && !answered(err, amqp.AccessRefused) {
			a.t.Fatal(err)
		}

		if err != nil {
			pause(a.t.Context(), retry)
		}
		return err == nil
	})
	return d
}

// expectRedelivery receives and acks both requeued messages.
func (a *testCluster) expectRedelivery(theirs <-chan amqp.Delivery) {
	a.t.Helper()
	late := time.NewTimer(recoveryTimeout)
	defer late.Stop()

	came := map[string]bool{}
	for len(came) < 2 {
		var d amqp.Delivery
		select {
		case d = <-theirs:
		case <-late.C:
			a.t.Fatalf("redelivered %v, want both requeued messages", came)
		}

		if d.Acknowledger == nil {
			a.t.Fatal("a consumer has ended")
		}
		if !d.Redelivered || came[string(d.Body)] {
			a.t.Errorf("%q came, marked as redelivered: %v, before: %v", d.Body, d.Redelivered, came)
		}

		came[string(d.Body)] = true
		harness.Must(a.t, d.Ack(false))
	}
}

// The leader commits batched acks before a planned transfer, so acked messages are not
// redelivered.
func TestSettledBeforeAPlannedChange(t *testing.T) {
	a := &testCluster{
		t:   t,
		c:   harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1}),
		rng: rand.New(rand.NewPCG(17, 0)),
	}

	a.waitHealthy()
	move := func(n *harness.Node) { a.lead(a.others(n)[0]) }
	stop := func(n *harness.Node) {
		code, err := n.Stop()
		a.must(err, "stop node %d", n.ID)
		if code != 0 {
			t.Errorf("node %d ended with %d", n.ID, code)
		}
		_, err = a.c.NextLeader(n, recoveryTimeout)
		a.must(err, "after the stop")
		a.must(n.Run(), "start node %d", n.ID)
	}

	for i, change := range []func(*harness.Node){move, stop, move, stop} {
		leader := a.leader()
		at := leader
		if i >= 2 {
			at = a.others(leader)[1]
		}
		queue := harness.Name("settled")
		a.settlesAll(at, queue)
		change(leader)
		c := openAMQP(t, a.leader(), false)

		if d, ok, err := c.ch.Get(queue, true); ok || err != nil {
			t.Errorf("change %d: acknowledged through node %d, and still there: %q, %v", i, at.ID, d.Body, err)
		}
		a.waitHealthy()
	}
}

// settlesAll publishes to a new queue, consumes and acknowledges all, and is gone.
func (a *testCluster) settlesAll(n *harness.Node, queue string) {
	a.t.Helper()
	c, err := dialAMQP(n)
	harness.Must(a.t, err)

	harness.Declare(a.t, c.ch, queue)
	harness.Must(a.t, c.ch.Confirm(false))
	deliveries, err := c.ch.Consume(queue, "", false, false, false, false, nil)
	harness.Must(a.t, err)
	for i := range 20 {
		harness.PublishConfirmed(a.t, c.ch, "", queue, amqp.Publishing{Body: fmt.Append(nil, i), DeliveryMode: amqp.Persistent})
	}
	for range 20 {
		harness.Must(a.t, harness.Receive(a.t, deliveries).Ack(false))
	}
	harness.Must(a.t, c.conn.Close())
}

// Messages in flight on an unresponsive node are redelivered after ten seconds.
func TestRedeliveryFromUnresponsiveNode(t *testing.T) {
	requireNemeses(t)
	a := newIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1})

	leader, silent := a.leader(), a.follower()
	consume := func(n *harness.Node) (*amqp.Channel, <-chan amqp.Delivery) {
		c, err := dialAMQP(n)
		harness.Must(t, err)
		t.Cleanup(c.close)
		harness.Declare(t, c.ch, "q")
		from, err := c.ch.Consume("q", "", false, false, false, false, nil)
		harness.Must(t, err)
		return c.ch, from
	}

	ch, first := consume(silent)
	harness.Must(t, ch.Publish("", "q", false, false, amqp.Publishing{Body: []byte("x")}))
	harness.Receive(t, first)
	harness.Must(t, silent.Pause())
	defer func() { a.must(silent.Continue(), "continue") }()
	_, second := consume(leader)
	select {
	case d := <-second:
		if !d.Redelivered {
			t.Error("redelivered flag is not set")
		}
	case <-time.After(grace - 3*time.Second):
		t.Error("message was not redelivered")
	}
}

// A leader that was replaced during a slow fsync does not admit a second exclusive consumer.
func TestReplacedLeaderAdmitsNoExclusiveConsumer(t *testing.T) {
	requireNemeses(t)
	a := &testCluster{t: t, c: harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Faults: true})}
	a.waitHealthy()
	old := a.leader()
	late, holder := dialLongHeartbeat(t, old), dialLongHeartbeat(t, a.others(old)[0])
	harness.Declare(t, holder.ch, "lock")
	harness.Must(t, old.InjectFault(harness.Rule{Op: "sync", Name: "*.wal", Delay: 8 * time.Second, Times: 1}))
	harness.Must(t, dialLongHeartbeat(t, a.others(old)[1]).ch.Publish("", "lock", false, false,
		amqp.Publishing{DeliveryMode: amqp.Persistent}))

	wait.For(wait.Within(t, recoveryTimeout), "another node leads the queue", func() bool {
		var q struct{ Leader string }
		return a.others(old)[0].Get("/api/queues/%2F/lock", &q) == nil &&
			q.Leader != "" && !strings.HasSuffix(q.Leader, fmt.Sprint(old.ID))
	})

	_, err := holder.ch.Consume("lock", "", false, true, false, false, nil)
	harness.Must(t, err)
	if _, err := late.ch.Consume("lock", "", false, true, false, false, nil); !answered(err, amqp.AccessRefused) {
		t.Errorf("second exclusive consumer, on the former leader: got %v, want 403", err)
	}
}
