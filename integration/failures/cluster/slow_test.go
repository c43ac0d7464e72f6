package cluster

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	mqtt311 "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

// megabit is a harness.Link.Rate of 1 Mbit/s.
const megabit = 1_000_000 / 8

// slowSyncs delays each sync of some nodes' logs.
func (a *testCluster) slowSyncs(delay time.Duration, nodes ...*harness.Node) {
	for _, n := range nodes {
		a.must(n.InjectFault(harness.Rule{Op: "sync", Name: "*.wal", Delay: delay}), "slow down node %d", n.ID)
	}
}

// clearFaults removes the file system faults of nodes.
func (a *testCluster) clearFaults(nodes ...*harness.Node) {
	for _, n := range nodes {
		a.must(n.ClearFaults(), "clear faults of node %d", n.ID)
	}
}

// confirmEverywhere publishes to a queue in each data group through n, and waits for the confirms.
func (a *testCluster) confirmEverywhere(n *harness.Node, count int) {
	c := openAMQP(a.t, n, true)
	defer c.close()

	for group := 1; group <= len(a.c.Nodes); group++ {
		queue := fmt.Sprint("q", group)
		_, err := c.ch.QueueDeclare(queue, true, false, false, false, amqp.Table{"x-data-group": int32(group)})
		a.must(err, "declare %s", queue)
		for range count {
			harness.PublishConfirmed(a.t, c.ch, "", queue, amqp.Publishing{DeliveryMode: amqp.Persistent})
		}
	}
}

// Slow disks give no client an error or a repeated message, and the list of problems names them.
func TestSlowDisksOnlyDelay(t *testing.T) {
	requireNemeses(t)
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
			a := newIdleCluster(t, harness.ClusterConfig{Nodes: 3, Faults: true})
			a.checksStatus = true
			a.syncTime = c.delay
			var victim *harness.Node
			if c.stopped > 0 {
				victim = a.c.Nodes[2]
			}
			l := a.startLedger(victim)
			if victim != nil {
				l.Lose(func() { a.stop(victim) })
			}
			before := a.terms()

			a.slowSyncs(c.delay, a.c.Nodes[:c.slow]...)
			a.confirmEverywhere(a.c.Nodes[0], 2)
			l.AwaitProgress()

			for _, n := range a.c.Nodes[:c.slow] {
				a.wantNamed(n, "slow_disk")
			}
			t.Logf("%d new terms", a.terms()-before)
			a.clearFaults(a.c.Nodes[:c.slow]...)
			a.checkLedger(l)
		})
	}
}

func TestSlowDisksElectLeaders(t *testing.T) {
	requireNemeses(t)
	a := newIdleCluster(t, harness.ClusterConfig{Nodes: 3, Faults: true})
	victim, survivors := a.c.Nodes[2], a.c.Nodes[:2]
	harness.Must(t, victim.Lead())
	a.syncTime = time.Second
	l := a.startLedger(victim)
	a.slowSyncs(time.Second, a.c.Nodes...)
	a.hold(2 * time.Second)

	l.Lose(victim.Kill)
	a.confirmEverywhere(survivors[0], 1)

	a.clearFaults(survivors...)
	a.checkLedger(l)
}

// incompressible returns random bytes.
func incompressible(size int) []byte {
	b := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b) // never fails
	return b
}

// Each backlog takes more than twice as long as a call may be silent.
func TestFollowerCatchesUpOverANarrowLink(t *testing.T) {
	slow.Skip(t)
	for _, c := range []struct{ mbit, count, size int }{{50, 12, 5_000_000}, {20, 2, 15_000_000}} {
		t.Run(fmt.Sprint(c.mbit, " Mbit"), func(t *testing.T) {
			a := newIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Network: true})
			leader := a.leader()
			follower := a.without(leader)[0]
			client := openAMQP(t, leader, true)
			_, err := client.ch.QueueDeclare("files", true, false, false, false, nil)
			harness.Must(t, err)

			a.stop(follower)
			for range c.count {
				harness.PublishConfirmed(t, client.ch, "", "files", amqp.Publishing{
					Body:         incompressible(c.size),
					DeliveryMode: amqp.Persistent,
				})
			}

			for _, n := range a.without(follower) {
				a.c.Net.Set(n.ID, follower.ID, harness.Link{Rate: c.mbit * megabit})
			}
			harness.Must(t, follower.Run())

			harness.Must(t, a.c.SameChecksums(3*recoveryTimeout))
		})
	}
}

// A client's node gets a message from the leader over a link on which that takes eight seconds.
func TestLargeMessageIsForwardedOverANarrowLink(t *testing.T) {
	slow.Skip(t)
	a := newIdleCluster(t, harness.ClusterConfig{Nodes: 4, DataGroups: 1, Network: true})
	leader, edge := a.leader(), a.withoutReplica(harness.HomeGroup)
	body := incompressible(8 << 20)
	for _, n := range a.without(edge) {
		a.c.Net.Set(n.ID, edge.ID, harness.Link{Rate: 8 * megabit})
	}

	subscribe := func(t *testing.T, topic string) <-chan mqtt311.Message {
		messages := make(chan mqtt311.Message, 1)
		client := edge.DialMQTT(t, topic, clusterLogin)
		done(t, client.Subscribe(topic, 1, func(_ mqtt311.Client, m mqtt311.Message) { messages <- m }))
		return messages
	}

	wantBody := func(t *testing.T, got []byte) {
		if !bytes.Equal(got, body) {
			t.Errorf("got a message of %d bytes, want the %d that were published", len(got), len(body))
		}
	}

	t.Run("non-durable subscriber", func(t *testing.T) {
		messages := subscribe(t, "live")
		done(t, leader.DialMQTT(t, "publisher", clusterLogin).Publish("live", 1, false, body))
		wantBody(t, harness.Receive(t, messages).Payload())
	})

	t.Run("retained message", func(t *testing.T) {
		done(t, leader.DialMQTT(t, "publisher", clusterLogin).Publish("kept", 1, true, body))
		wantBody(t, harness.Receive(t, subscribe(t, "kept")).Payload())
	})

	for queue, kind := range map[string]string{"jobs": "quorum", "events": "stream"} {
		t.Run(kind, func(t *testing.T) {
			publisher := openAMQP(t, leader, true)
			_, err := publisher.ch.QueueDeclare(queue, true, false, false, false, amqp.Table{"x-queue-type": kind})
			harness.Must(t, err)
			harness.PublishConfirmed(t, publisher.ch, "", queue, amqp.Publishing{Body: body, DeliveryMode: amqp.Persistent})

			consumer := openAMQP(t, edge, false)
			harness.Must(t, consumer.ch.Qos(1, 0, false))
			var args amqp.Table
			if kind == "stream" {
				args = amqp.Table{"x-stream-offset": "first"}
			}
			deliveries, err := consumer.ch.Consume(queue, "", false, false, false, false, args)
			harness.Must(t, err)
			wantBody(t, harness.Receive(t, deliveries).Body)
		})
	}
}

// withoutReplica returns a node that has no replica of a data group.
func (a *testCluster) withoutReplica(group uint32) *harness.Node {
	s, err := a.c.Nodes[0].Status()
	harness.Must(a.t, err)
	g := s.Groups[slices.IndexFunc(s.Groups, func(g harness.StatusGroup) bool { return g.Group == group })]

	hasReplica := func(n *harness.Node) bool { return slices.Contains(g.Replicas, strconv.Itoa(n.ID)) }
	return slices.DeleteFunc(a.nodes(), hasReplica)[0]
}

// A firewall resets a node's links for less than cluster.node_timeout.
func TestRejectingFirewallIsNoCrash(t *testing.T) {
	slow.Skip(t)
	a := newIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Network: true})
	leader := a.leader()
	victim := a.without(leader)[0]
	check := holdAll(t, victim, withIdleWorker(leader))

	for _, n := range a.without(victim) {
		a.c.Net.Both(n.ID, victim.ID, harness.Link{Reject: true})
	}
	pause(t.Context(), 4500*time.Millisecond)
	a.c.Net.Heal()

	a.waitHealthy()
	check()
}
