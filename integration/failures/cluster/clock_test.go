package cluster

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// Message TTLs are unaffected by one-hour clock steps on the leader, also across leader
// transfers.
func TestClockJumps(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := &clustertest.Fixture{
		T:       t,
		Cluster: harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Faults: true, ClockSteps: true}),
		Rand:    rand.New(rand.NewPCG(11, 1)),
	}

	a.WaitHealthy()
	c := clustertest.OpenAMQP(t, a.Leader(), true)
	declare := func(queue string, ttl int) {
		t.Helper()
		_, err := c.Channel.QueueDeclare(queue, true, false, false, false, amqp.Table{"x-message-ttl": ttl})
		harness.Must(t, err)
	}

	declare("long", 600_000)
	declare("short", 1000)
	harness.Declare(t, c.Channel, "own")
	count := func(queue string) int {
		t.Helper()
		q, err := c.Channel.QueueDeclarePassive(queue, true, false, false, false, nil)
		harness.Must(t, err)
		return q.Messages
	}

	kept := 0
	expire := func(when string) {
		t.Helper()
		harness.PublishConfirmed(t, c.Channel, "", "long", amqp.Publishing{DeliveryMode: amqp.Persistent})
		harness.PublishConfirmed(t, c.Channel, "", "own", amqp.Publishing{DeliveryMode: amqp.Persistent, Expiration: "600000"})
		harness.PublishConfirmed(t, c.Channel, "", "short", amqp.Publishing{DeliveryMode: amqp.Persistent})
		kept++
		wait.Equal(t, when+": messages with a 1s TTL expire", 0, func() int { return count("short") })
		if long, own := count("long"), count("own"); long != kept || own != kept {
			t.Errorf("%s: %d and %d of %d messages are left", when, long, own, kept)
		}
	}

	expire("before")
	for _, step := range []time.Duration{time.Hour, -time.Hour} {
		n := a.Leader()
		a.Must(n.StepClock(step), "set the clock of node %d", n.ID)
		expire("at a node whose clock was set by " + step.String())
		a.ServeFrom(a.Follower())
		a.WaitHealthy()
		expire("at another node")
		a.ServeFrom(n)
		a.WaitHealthy()
		expire("back at the node whose clock was set")
		a.Must(n.StepClock(0), "set the clock of node %d back", n.ID)
		expire("at a node whose clock was set back")
	}
}

// clockClient publishes to queues whose messages expire or are delayed.
type clockClient struct {
	t  *testing.T
	ch *amqp.Channel
}

func openClockClient(t *testing.T, n *harness.Node) clockClient {
	t.Helper()
	c := clockClient{t, clustertest.OpenAMQP(t, n, true).Channel}
	for queue, args := range map[string]amqp.Table{
		"long":    {"x-message-ttl": 600_000},
		"short":   {"x-message-ttl": 1000},
		"own":     nil,
		"delayed": nil,
	} {
		_, err := c.ch.QueueDeclare(queue, true, false, false, false, args)
		harness.Must(t, err)
	}

	harness.Must(t, c.ch.ExchangeDeclare("later", "x-delayed-message", true, false, false, false,
		amqp.Table{"x-delayed-type": "fanout"}))
	harness.Must(t, c.ch.QueueBind("delayed", "", "later", false, nil))
	return c
}

func (c clockClient) publish(queue, expiration string) {
	c.t.Helper()
	harness.PublishConfirmed(c.t, c.ch, "", queue, amqp.Publishing{DeliveryMode: amqp.Persistent, Expiration: expiration})
}

func (c clockClient) delay(milliseconds int) {
	c.t.Helper()
	harness.PublishConfirmed(c.t, c.ch, "later", "", amqp.Publishing{
		DeliveryMode: amqp.Persistent,
		Headers:      amqp.Table{"x-delay": milliseconds},
	})
}

func (c clockClient) count(queue string) int {
	c.t.Helper()
	q, err := c.ch.QueueDeclarePassive(queue, true, false, false, false, nil)
	harness.Must(c.t, err)
	return q.Messages
}

func (c clockClient) await(queue string, want int) {
	c.t.Helper()
	wait.Equal(c.t, "messages in queue "+queue, want, func() int { return c.count(queue) })
}

func TestSingleNodeFollowsCorrectedClock(t *testing.T) {
	clustertest.RequireNemeses(t)
	for _, wrong := range []time.Duration{24 * time.Hour, -2 * time.Hour} {
		t.Run(wrong.String(), func(t *testing.T) {
			n := harness.StartCluster(t, harness.ClusterConfig{Nodes: 1, Faults: true, ClockSteps: true}).Nodes[0]
			c := openClockClient(t, n)
			harness.Must(t, n.StepClock(wrong))
			c.publish("short", "")
			c.publish("own", "1000")
			c.delay(2000)

			harness.Must(t, n.StepClock(0))
			c.publish("short", "")
			c.publish("own", "1000")
			c.publish("long", "")
			c.publish("long", "600000")
			c.delay(2000)

			c.await("short", 0)
			c.await("own", 0)
			wait.AtLeast(t, "delayed messages that have arrived", 1, func() int { return c.count("delayed") })

			n.Kill()
			harness.Must(t, n.Run())
			c = openClockClient(t, n)
			c.publish("long", "600000")
			c.publish("short", "")
			c.await("short", 0)
			if got := c.count("long"); got != 3 {
				t.Errorf("messages with ten minutes to live after a restart: got %d, want 3", got)
			}
		})
	}
}

func TestWrongClocksAreReportedAndDeleteNothing(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := &clustertest.Fixture{
		T:       t,
		Cluster: harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Faults: true, ClockSteps: true}),
		Rand:    rand.New(rand.NewPCG(11, 1)),
	}

	a.WaitHealthy()
	leader, follower := a.Leader(), a.Follower()
	c := openClockClient(t, follower)
	listsClock := func() bool {
		return strings.Contains(leader.API().Must(t, http.MethodGet, "problems", nil), `"clock"`)
	}
	awaitProblem := func(text string) {
		t.Helper()
		wait.Equal(t, "a clock in the list of problems", true, listsClock)
		for _, n := range a.Cluster.Nodes {
			wait.For(t, "the status says: "+text, func() bool {
				var status struct {
					Problems []string `json:"clock_problems"`
				}
				n.API().Get(t, "/api/cluster", &status)
				return len(status.Problems) == 1 && strings.Contains(status.Problems[0], text)
			})
		}
	}

	harness.Must(t, follower.StepClock(-time.Hour))
	c.publish("long", "600000")
	awaitProblem(fmt.Sprintf("node %d is 1h0m0s behind", follower.ID))

	harness.Must(t, leader.StepClock(time.Hour))
	awaitProblem("no majority")
	c.publish("long", "600000")
	c.publish("short", "")
	c.delay(3000)
	c.await("delayed", 1)
	if got := c.count("short"); got != 1 {
		t.Errorf("messages past their TTL while the clocks disagree: got %d, want 1", got)
	}

	harness.Must(t, follower.StepClock(0))
	awaitProblem(fmt.Sprintf("node %d is 1h0m0s ahead", leader.ID))
	c.await("short", 0)
	if got := c.count("long"); got != 2 {
		t.Errorf("messages with ten minutes to live: got %d, want 2", got)
	}

	harness.Must(t, leader.StepClock(0))
	wait.Equal(t, "a clock in the list of problems", false, listsClock)
}
