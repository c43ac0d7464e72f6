package cluster

import (
	"math/rand/v2"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/harness"
	"github.com/trivium-mq/trivium/integration/wait"
)

// Message TTLs are unaffected by one-hour clock steps on the leader, also across leader
// transfers.
func TestClockJumps(t *testing.T) {
	requireNemeses(t)
	a := &testCluster{t: t, c: harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Faults: true}), rng: rand.New(rand.NewPCG(11, 1))}
	a.waitHealthy()
	c := openAMQP(t, a.leader(), true)
	declare := func(queue string, ttl int) {
		t.Helper()
		_, err := c.ch.QueueDeclare(queue, true, false, false, false, amqp.Table{"x-message-ttl": ttl})
		harness.Must(t, err)
	}
	declare("long", 600_000)
	declare("short", 1000)
	harness.Declare(t, c.ch, "own")
	count := func(queue string) int {
		t.Helper()
		q, err := c.ch.QueueDeclarePassive(queue, true, false, false, false, nil)
		harness.Must(t, err)
		return q.Messages
	}
	kept := 0
	expire := func(when string) {
		t.Helper()
		harness.PublishConfirmed(t, c.ch, "", "long", amqp.Publishing{DeliveryMode: amqp.Persistent})
		harness.PublishConfirmed(t, c.ch, "", "own", amqp.Publishing{DeliveryMode: amqp.Persistent, Expiration: "600000"})
		harness.PublishConfirmed(t, c.ch, "", "short", amqp.Publishing{DeliveryMode: amqp.Persistent})
		kept++
		wait.Equal(t, when+": messages with a 1s TTL expire", 0, func() int { return count("short") })
		if long, own := count("long"), count("own"); long != kept || own != kept {
			t.Errorf("%s: %d and %d of %d messages are left", when, long, own, kept)
		}
	}
	expire("before")
	for _, step := range []time.Duration{time.Hour, -time.Hour} {
		n := a.leader()
		a.must(n.StepClock(step), "set the clock of node %d", n.ID)
		expire("at a node whose clock was set by " + step.String())
		a.serveFrom(a.follower())
		a.waitHealthy()
		expire("at another node")
		a.serveFrom(n)
		a.waitHealthy()
		expire("back at the node whose clock was set")
		a.must(n.StepClock(0), "set the clock of node %d back", n.ID)
		expire("at a node whose clock was set back")
	}
}
