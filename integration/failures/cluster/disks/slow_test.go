package disks

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	mqtt311 "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// confirmEverywhere publishes to a queue in each data group through n, and waits for the confirms.
func confirmEverywhere(a *clustertest.Fixture, n *harness.Node, count int) {
	c := clustertest.OpenAMQP(a.T, n, true)
	defer c.Close()

	for group := 1; group <= len(a.Cluster.Nodes); group++ {
		queue := fmt.Sprint("q", group)
		_, err := c.Channel.QueueDeclare(queue, true, false, false, false, amqp.Table{"x-data-group": int32(group)})
		a.Must(err, "declare %s", queue)
		for range count {
			harness.PublishConfirmed(a.T, c.Channel, "", queue, amqp.Publishing{DeliveryMode: amqp.Persistent})
		}
	}
}

// Slow disks give no client an error or a repeated message, and the list of problems names them.
func TestSlowDisksOnlyDelay(t *testing.T) {
	clustertest.RequireNemeses(t)
	for name, c := range map[string]struct {
		delay         time.Duration
		slow, stopped int // the first nodes are slow, and the last ones are stopped
	}{
		"400 ms on all":                   {delay: 400 * time.Millisecond, slow: 3},
		"1 s on all":                      {delay: time.Second, slow: 3},
		"1 s on two":                      {delay: time.Second, slow: 2},
		"500 ms on one, with one stopped": {delay: 500 * time.Millisecond, slow: 1, stopped: 1},
	} {
		t.Run(name, func(t *testing.T) {
			a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, Faults: true})
			a.ChecksStatus = true
			a.SyncTime = c.delay
			var victim *harness.Node
			if c.stopped > 0 {
				victim = a.Cluster.Nodes[2]
			}
			l := a.StartLedger(victim)
			if victim != nil {
				l.Lose(func() { stop(a, victim) })
			}
			before := a.Terms()

			a.SlowSyncs(c.delay, a.Cluster.Nodes[:c.slow]...)
			confirmEverywhere(a, a.Cluster.Nodes[0], 2)
			l.AwaitProgress()

			for _, n := range a.Cluster.Nodes[:c.slow] {
				a.WantNamed(n, "slow_disk")
			}
			t.Logf("%d new terms", a.Terms()-before)
			a.ClearFaults(a.Cluster.Nodes[:c.slow]...)
			a.CheckLedger(l)
		})
	}
}

func TestSlowDisksElectLeaders(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, Faults: true})
	victim, survivors := a.Cluster.Nodes[2], a.Cluster.Nodes[:2]
	harness.Must(t, victim.Lead())
	a.SyncTime = time.Second
	l := a.StartLedger(victim)
	a.SlowSyncs(time.Second, a.Cluster.Nodes...)
	a.Hold(2 * time.Second)

	l.Lose(victim.Kill)
	confirmEverywhere(a, survivors[0], 1)

	a.ClearFaults(survivors...)
	a.CheckLedger(l)
}

// Each backlog takes more than twice as long as a call may be silent.
func TestFollowerCatchesUpOverANarrowLink(t *testing.T) {
	slow.Skip(t)
	for _, c := range []struct{ mbit, count, size int }{{50, 12, 5_000_000}, {20, 2, 15_000_000}} {
		t.Run(fmt.Sprint(c.mbit, " Mbit"), func(t *testing.T) {
			a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Network: true})
			leader := a.Leader()
			follower := a.Without(leader)[0]
			client := clustertest.OpenAMQP(t, leader, true)
			_, err := client.Channel.QueueDeclare("files", true, false, false, false, nil)
			harness.Must(t, err)

			stop(a, follower)
			for range c.count {
				harness.PublishConfirmed(t, client.Channel, "", "files", amqp.Publishing{
					Body:         harness.Incompressible(c.size),
					DeliveryMode: amqp.Persistent,
				})
			}

			for _, n := range a.Without(follower) {
				a.Cluster.Net.Set(n.ID, follower.ID, harness.Link{Rate: c.mbit * clustertest.Megabit})
			}
			harness.Must(t, follower.Run())

			harness.Must(t, a.Cluster.SameChecksums(2*clustertest.RecoveryTimeout))
		})
	}
}

// A client's node gets a message from the leader over a link on which that takes eight seconds.
func TestLargeMessageIsForwardedOverANarrowLink(t *testing.T) {
	slow.Skip(t)
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 4, DataGroups: 1, Network: true})
	leader, edge := a.Leader(), withoutReplica(a, harness.HomeGroup)
	body := harness.Incompressible(8 << 20)
	for _, n := range a.Without(edge) {
		a.Cluster.Net.Set(n.ID, edge.ID, harness.Link{Rate: 8 * clustertest.Megabit})
	}

	subscribe := func(t *testing.T, topic string) <-chan mqtt311.Message {
		messages := make(chan mqtt311.Message, 1)
		client := edge.DialMQTT(t, topic, clustertest.ClusterLogin)
		clustertest.Done(t, client.Subscribe(topic, 1, func(_ mqtt311.Client, m mqtt311.Message) { messages <- m }))
		return messages
	}

	wantBody := func(t *testing.T, got []byte) {
		if !bytes.Equal(got, body) {
			t.Errorf("got a message of %d bytes, want the %d that were published", len(got), len(body))
		}
	}

	t.Run("non-durable subscriber", func(t *testing.T) {
		messages := subscribe(t, "live")
		clustertest.Done(t, leader.DialMQTT(t, "publisher", clustertest.ClusterLogin).Publish("live", 1, false, body))
		wantBody(t, harness.Receive(t, messages).Payload())
	})

	t.Run("retained message", func(t *testing.T) {
		clustertest.Done(t, leader.DialMQTT(t, "publisher", clustertest.ClusterLogin).Publish("kept", 1, true, body))
		wantBody(t, harness.Receive(t, subscribe(t, "kept")).Payload())
	})

	for queue, kind := range map[string]string{"jobs": "quorum", "events": "stream"} {
		t.Run(kind, func(t *testing.T) {
			publisher := clustertest.OpenAMQP(t, leader, true)
			_, err := publisher.Channel.QueueDeclare(queue, true, false, false, false, amqp.Table{"x-queue-type": kind})
			harness.Must(t, err)
			harness.PublishConfirmed(t, publisher.Channel, "", queue, amqp.Publishing{Body: body, DeliveryMode: amqp.Persistent})

			consumer := clustertest.OpenAMQP(t, edge, false)
			harness.Must(t, consumer.Channel.Qos(1, 0, false))
			var args amqp.Table
			if kind == "stream" {
				args = amqp.Table{"x-stream-offset": "first"}
			}
			deliveries, err := consumer.Channel.Consume(queue, "", false, false, false, false, args)
			harness.Must(t, err)
			wantBody(t, harness.Receive(t, deliveries).Body)
		})
	}
}

// withoutReplica returns a node that has no replica of a data group.
func withoutReplica(a *clustertest.Fixture, group uint32) *harness.Node {
	s, err := a.Cluster.Nodes[0].Status()
	harness.Must(a.T, err)
	g := s.Groups[slices.IndexFunc(s.Groups, func(g harness.StatusGroup) bool { return g.Group == group })]

	hasReplica := func(n *harness.Node) bool { return slices.Contains(g.Replicas, strconv.Itoa(n.ID)) }
	return slices.DeleteFunc(a.Nodes(), hasReplica)[0]
}

// A firewall resets a node's links for less than cluster.node_timeout.
func TestRejectingFirewallIsNoCrash(t *testing.T) {
	slow.Skip(t)
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Network: true})
	leader := a.Leader()
	victim := a.Without(leader)[0]
	check := clustertest.HoldAll(t, victim, clustertest.WithIdleWorker(leader))

	for _, n := range a.Without(victim) {
		a.Cluster.Net.Both(n.ID, victim.ID, harness.Link{Reject: true})
	}
	wakeup.Sleep(t.Context(), 4500*time.Millisecond)
	a.Cluster.Net.Heal()

	a.WaitHealthy()
	check()
}
