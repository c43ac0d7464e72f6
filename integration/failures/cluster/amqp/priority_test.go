package amqp

import (
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

// Priorities, the single active consumer and consumer timeouts survive leader changes and
// work through every node.
func TestSchedulingSurvivesFailover(t *testing.T) {
	slow.Skip(t)
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1})

	leader := a.Leader()
	followers := a.Without(leader)
	consume := func(n *harness.Node, arguments amqp.Table) (*amqp.Channel, <-chan amqp.Delivery) {
		c := clustertest.DialLongHeartbeat(t, n)
		_, err := c.Channel.QueueDeclare("work", true, false, false, false, amqp.Table{
			"x-max-priority":           9,
			"x-single-active-consumer": true,
		})
		harness.Must(t, err)
		harness.Must(t, c.Channel.Qos(1, 0, false))
		deliveries, err := c.Channel.Consume("work", "", false, false, false, false, arguments)
		harness.Must(t, err)
		return c.Channel, deliveries
	}

	want := func(from <-chan amqp.Delivery, body string, redelivered bool) amqp.Delivery {
		t.Helper()
		d := harness.Receive(t, from)
		if string(d.Body) != body || redelivered && !d.Redelivered {
			t.Fatalf("got %q, redelivered %v; want %q, %v", d.Body, d.Redelivered, body, redelivered)
		}
		return d
	}

	activeChannel, active := consume(followers[0], nil)
	// The standby has the higher priority, so a fresh election would choose it.
	standbyChannel, standby := consume(followers[1], amqp.Table{"x-priority": 5, "x-consumer-timeout": 500})
	closed := standbyChannel.NotifyClose(make(chan *amqp.Error, 1))
	harness.Must(t, activeChannel.Confirm(false))
	publish := func(body string, priority uint8) {
		harness.PublishConfirmed(t, activeChannel, "", "work", amqp.Publishing{Body: []byte(body), Priority: priority})
	}
	publish("a", 9)

	want(active, "a", false)
	publish("d", 0)
	publish("c", 3)
	publish("b", 7)

	leader.Kill()
	_, err := a.Cluster.NextLeader(leader, clustertest.RecoveryTimeout)
	harness.Must(t, err)
	harness.Must(t, activeChannel.Ack(1, false)) // frees the prefetch; the old leader delivered it
	want(active, "b", false)

	harness.Must(t, activeChannel.Close())
	harness.Must(t, want(standby, "b", true).Ack(false))
	want(standby, "c", false)
	if e := harness.Receive(t, closed); e == nil || e.Code != amqp.PreconditionFailed {
		t.Fatalf("the channel that held a message closed with %v, want 406", e)
	}

	_, last := consume(followers[0], nil)
	harness.Must(t, want(last, "c", true).Ack(false))
	want(last, "d", false)
}
