package cluster

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// These tests reproduce anomalies that Jepsen found in other systems.

// Repeated power loss on all nodes loses no confirmed message.
func TestPowerLossOfAll(t *testing.T) {
	requireNemeses(t)
	a := newLoadedCluster(t, harness.ClusterConfig{Nodes: 3, Faults: true, LoseUnsynced: true}, 11)
	for range 3 {
		a.inject(nemesis{"power loss of all", func(a *testCluster) { a.kill(a.nodes()...) }})
	}
	a.verify()
}

// TestCrashAndPartition: one node loses its power while another one cannot reach
// the third; then that one comes back and the links change.
func TestCrashAndPartition(t *testing.T) {
	requireNemeses(t)
	a := newLoadedCluster(t, harness.ClusterConfig{Nodes: 3, Network: true, Faults: true, LoseUnsynced: true}, 12)

	for range 2 {
		a.inject(nemesis{"power loss in a partition", func(a *testCluster) {
			leader := a.leader()
			lost := a.follower()
			third := a.neither(leader, lost)
			lost.Kill()
			a.c.Net.Both(leader.ID, third.ID, harness.Link{Cut: true})
			a.hold(2 * time.Second)
			a.must(lost.Run(), "start")
			a.hold(2 * time.Second)
			a.c.Net.Heal()
			a.c.Net.Both(lost.ID, leader.ID, harness.Link{Cut: true})
			a.hold(2 * time.Second)
			a.c.Net.Heal()
		}})
	}
	a.verify()
}

// An isolated leader confirms nothing, so the followers have every confirmed message
// when they restart without it.
func TestLastReplicaStanding(t *testing.T) {
	requireNemeses(t)
	a := newLoadedCluster(t, harness.ClusterConfig{Nodes: 3, Faults: true, LoseUnsynced: true}, 13)

	a.inject(nemesis{"the last one standing falls", func(a *testCluster) {
		leader := a.leader()
		var others []*harness.Node
		for _, n := range a.c.Nodes {
			if n != leader {
				n.Kill()
				others = append(others, n)
			}
		}

		a.hold(3 * time.Second) // its lease ends
		before := a.l.work.Counts().Confirmed
		a.hold(2 * time.Second)
		if now := a.l.work.Counts().Confirmed; now > before {
			a.t.Errorf("leader confirmed %d messages without a quorum", now-before)
		}

		leader.Kill()
		a.must(a.c.RunAll(others...), "start the followers")
		a.l.waitProgress(recoveryTimeout)
		a.must(leader.Run(), "start the leader")
	}})
	a.verify()
}

// A leader is elected regardless of the order in which nodes start and crash.
func TestLeaderIsElected(t *testing.T) {
	requireNemeses(t)
	a := &testCluster{t: t, c: harness.StartCluster(t, harness.ClusterConfig{Nodes: 3}), rng: rand.New(rand.NewPCG(14, 0))}
	a.waitHealthy()
	for range 5 {
		for _, n := range a.c.Nodes {
			n.Kill()
		}
		order := slices.Clone(a.c.Nodes)
		a.rng.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
		a.must(a.c.RunAll(order[:2]...), "start two")
		order[a.rng.IntN(2)].Kill()
		a.must(order[2].Run(), "start the third")
		for _, n := range order[:2] {
			n.Kill() // one of them again
			a.must(n.Run(), "start again")
		}
		a.waitHealthy()
	}
}

// A completed declare or delete is immediately visible on every node.
func TestDeclareIsSeenEverywhere(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})
	harness.Must(t, c.WaitHealthy(recoveryTimeout))
	var conns []*connection
	for _, n := range c.Nodes {
		conn, err := dialAMQP(n)
		harness.Must(t, err)
		defer conn.close()
		conns = append(conns, conn)
	}

	for i := range 50 {
		from := conns[i%3]
		name := harness.Name("seen")
		harness.Declare(t, from.ch, name, name)
		for _, to := range conns {
			_, err := to.ch.QueueDeclarePassive(name, true, false, false, false, nil)
			harness.Must(t, err)
		}

		harness.Must(t, conns[(i+1)%3].ch.Publish("amq.topic", name, true, false, amqp.Publishing{Body: []byte(name)}))
		wait.For(t, "the message is there", func() bool {
			d, ok, err := conns[(i+2)%3].ch.Get(name, true)
			harness.Must(t, err)
			return ok && string(d.Body) == name
		})

		if _, err := conns[(i+1)%3].ch.QueueDelete(name, false, false, false); err != nil {
			t.Fatal(err)
		}
		if q, err := from.ch.QueueDelete(name, false, false, false); err != nil || q != 0 {
			t.Fatal(q, err)
		}
	}
}

// The delivery count is replicated, so the delivery limit holds across a failover.
func TestPoisonAcrossNodes(t *testing.T) {
	requireNemeses(t)
	a := &testCluster{t: t, c: harness.StartCluster(t, harness.ClusterConfig{Nodes: 3}), rng: rand.New(rand.NewPCG(42, 0))}
	a.waitHealthy()
	conn, err := dialAMQP(a.c.Nodes[0])
	harness.Must(t, err)
	_, err = conn.ch.QueueDeclare("poison", true, false, false, false, amqp.Table{
		"x-queue-type":              "quorum",
		"x-delivery-limit":          6,
		"x-dead-letter-exchange":    "",
		"x-dead-letter-routing-key": "dead",
	})
	harness.Must(t, err)
	harness.Declare(t, conn.ch, "dead")
	harness.Must(t, conn.ch.Confirm(false))
	harness.PublishConfirmed(t, conn.ch, "", "poison", amqp.Publishing{Body: []byte("bad"), DeliveryMode: amqp.Persistent})
	conn.close()
	given := 0
	for round := range 3 {
		given += a.requeue("poison", 2)
		if round == 1 {
			pause(t.Context(), 200*time.Millisecond) // requeues are batched for 10 ms before they are committed
			leader := a.leader()
			leader.Kill()
			a.must(leader.Run(), "start")
			a.waitHealthy()
		}
	}

	given += a.requeue("poison", 10)
	if given != 7 {
		t.Errorf("delivered %d times, want 7", given)
	}

	conn, err = dialAMQP(a.follower())
	harness.Must(t, err)
	defer conn.close()
	wait.For(t, "the dead letter", func() bool {
		d, ok, err := conn.ch.Get("dead", true)
		harness.Must(t, err)
		return ok && string(d.Body) == "bad"
	})
}

// requeue gets and requeues a message up to n times and returns the number of
// deliveries.
func (a *testCluster) requeue(queue string, n int) (given int) {
	a.t.Helper()
	conn, err := dialAMQP(a.c.Nodes[a.rng.IntN(3)])
	harness.Must(a.t, err)
	defer conn.close()

	for ; given < n; given++ {
		d, ok, err := conn.ch.Get(queue, false)
		harness.Must(a.t, err)
		if !ok {
			return given
		}
		harness.Must(a.t, d.Reject(true))
		_, err = conn.ch.QueueDeclarePassive(queue, true, false, false, false, nil) // wait for the requeue
		harness.Must(a.t, err)
	}
	return given
}
