package cluster

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// These tests reproduce anomalies that Jepsen found in other systems.

// Repeated power loss on all nodes loses no confirmed message.
func TestPowerLossOfAll(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := clustertest.NewLoadedCluster(t, harness.ClusterConfig{Nodes: 3, Faults: true, LoseUnsynced: true}, 11)
	for range 3 {
		a.Inject(clustertest.Nemesis{Name: "power loss of all", Run: func(a *clustertest.Fixture) { a.Kill(a.Nodes()...) }})
	}
	a.Verify()
}

// TestCrashAndPartition: one node loses its power while another one cannot reach
// the third; then that one comes back and the links change.
func TestCrashAndPartition(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := clustertest.NewLoadedCluster(t, harness.ClusterConfig{Nodes: 3, Network: true, Faults: true, LoseUnsynced: true}, 12)

	for range 2 {
		a.Inject(clustertest.Nemesis{
			Name: "power loss in a partition",
			Run: func(a *clustertest.Fixture) {
				leader := a.Leader()
				lost := a.Follower()
				third := a.Neither(leader, lost)
				lost.Kill()
				a.Cluster.Net.Both(leader.ID, third.ID, harness.Link{Cut: true})
				a.Hold(2 * time.Second)
				a.Must(lost.Run(), "start")
				a.Hold(2 * time.Second)
				a.Cluster.Net.Heal()
				a.Cluster.Net.Both(lost.ID, leader.ID, harness.Link{Cut: true})
				a.Hold(2 * time.Second)
				a.Cluster.Net.Heal()
			},
		})
	}
	a.Verify()
}

// An isolated leader confirms nothing, so the followers have every confirmed message
// when they restart without it.
func TestLastReplicaStanding(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := clustertest.NewLoadedCluster(t, harness.ClusterConfig{Nodes: 3, Faults: true, LoseUnsynced: true}, 13)

	a.Inject(clustertest.Nemesis{
		Name: "the last one standing falls",
		Run: func(a *clustertest.Fixture) {
			leader := a.Leader()
			var others []*harness.Node
			for _, n := range a.Cluster.Nodes {
				if n != leader {
					n.Kill()
					others = append(others, n)
				}
			}

			a.Hold(3 * time.Second) // its lease ends
			before := a.Load.Work.Counts().Confirmed
			a.Hold(2 * time.Second)
			if now := a.Load.Work.Counts().Confirmed; now > before {
				a.T.Errorf("leader confirmed %d messages without a quorum", now-before)
			}

			leader.Kill()
			a.Must(a.Cluster.RunAll(others...), "start the followers")
			a.Load.WaitProgress(clustertest.RecoveryBound)
			a.Must(leader.Run(), "start the leader")
		},
	})
	a.Verify()
}

// A leader is elected regardless of the order in which nodes start and crash.
func TestLeaderIsElected(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := &clustertest.Fixture{T: t, Cluster: harness.StartCluster(t, harness.ClusterConfig{Nodes: 3}), Rand: rand.New(rand.NewPCG(14, 0))}
	a.WaitHealthy()
	for range 5 {
		for _, n := range a.Cluster.Nodes {
			n.Kill()
		}
		order := slices.Clone(a.Cluster.Nodes)
		a.Rand.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
		a.Must(a.Cluster.RunAll(order[:2]...), "start two")
		order[a.Rand.IntN(2)].Kill()
		a.Must(order[2].Run(), "start the third")
		for _, n := range order[:2] {
			n.Kill() // one of them again
			a.Must(n.Run(), "start again")
		}
		a.WaitHealthy()
	}
}

// A completed declare or delete is immediately visible on every node.
func TestDeclareIsSeenEverywhere(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})
	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	var conns []*clustertest.Connection
	for _, n := range c.Nodes {
		conn, err := clustertest.DialAMQP(n)
		harness.Must(t, err)
		defer conn.Close()
		conns = append(conns, conn)
	}

	for i := range 50 {
		from := conns[i%3]
		name := harness.Name("seen")
		harness.Declare(t, from.Channel, name, name)
		for _, to := range conns {
			_, err := to.Channel.QueueDeclarePassive(name, true, false, false, false, nil)
			harness.Must(t, err)
		}

		harness.Must(t, conns[(i+1)%3].Channel.Publish("amq.topic", name, true, false, amqp.Publishing{Body: []byte(name)}))
		wait.For(t, "the message is there", func() bool {
			d, ok, err := conns[(i+2)%3].Channel.Get(name, true)
			harness.Must(t, err)
			return ok && string(d.Body) == name
		})

		if _, err := conns[(i+1)%3].Channel.QueueDelete(name, false, false, false); err != nil {
			t.Fatal(err)
		}
		if q, err := from.Channel.QueueDelete(name, false, false, false); err != nil || q != 0 {
			t.Fatal(q, err)
		}
	}
}

// The delivery count is replicated, so the delivery limit holds across a failover.
func TestPoisonAcrossNodes(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := &clustertest.Fixture{T: t, Cluster: harness.StartCluster(t, harness.ClusterConfig{Nodes: 3}), Rand: rand.New(rand.NewPCG(42, 0))}
	a.WaitHealthy()
	conn, err := clustertest.DialAMQP(a.Cluster.Nodes[0])
	harness.Must(t, err)
	_, err = conn.Channel.QueueDeclare("poison", true, false, false, false, amqp.Table{
		"x-queue-type":              "quorum",
		"x-delivery-limit":          6,
		"x-dead-letter-exchange":    "",
		"x-dead-letter-routing-key": "dead",
	})
	harness.Must(t, err)
	harness.Declare(t, conn.Channel, "dead")
	harness.Must(t, conn.Channel.Confirm(false))
	harness.PublishConfirmed(t, conn.Channel, "", "poison", amqp.Publishing{Body: []byte("bad"), DeliveryMode: amqp.Persistent})
	conn.Close()
	given := 0
	for round := range 3 {
		given += requeue(a, "poison", 2)
		if round == 1 {
			wakeup.Sleep(t.Context(), 200*time.Millisecond) // requeues are batched for 10 ms before they are committed
			leader := a.Leader()
			leader.Kill()
			a.Must(leader.Run(), "start")
			a.WaitHealthy()
		}
	}

	given += requeue(a, "poison", 10)
	if given != 7 {
		t.Errorf("delivered %d times, want 7", given)
	}

	conn, err = clustertest.DialAMQP(a.Follower())
	harness.Must(t, err)
	defer conn.Close()
	wait.For(t, "the dead letter", func() bool {
		d, ok, err := conn.Channel.Get("dead", true)
		harness.Must(t, err)
		return ok && string(d.Body) == "bad"
	})
}

// requeue gets and requeues a message up to n times and returns the number of
// deliveries.
func requeue(a *clustertest.Fixture, queue string, n int) (given int) {
	a.T.Helper()
	conn, err := clustertest.DialAMQP(a.Cluster.Nodes[a.Rand.IntN(3)])
	harness.Must(a.T, err)
	defer conn.Close()

	for ; given < n; given++ {
		d, ok, err := conn.Channel.Get(queue, false)
		harness.Must(a.T, err)
		if !ok {
			return given
		}
		harness.Must(a.T, d.Reject(true))
		_, err = conn.Channel.QueueDeclarePassive(queue, true, false, false, false, nil) // wait for the requeue
		harness.Must(a.T, err)
	}
	return given
}
