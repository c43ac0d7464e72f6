package scheduling

import (
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// The messages are due over 20 s. The leader is killed twice while they move between levels and into the queue.
func TestKillingTheLeaderTwiceLosesNoScheduledMessage(t *testing.T) {
	slow.Skip(t)
	const count, spread = 100_000, 20 * time.Second
	patient := wait.Within(t, 5*time.Minute)
	cluster := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true, DataGroups: 1})
	home := cluster.Nodes[0].Addresses // of the clients; it is never killed
	c := dial(t, home)
	queue := c.quorumQueue()
	harness.Must(t, cluster.Nodes[1].Lead())

	var seen [count]bool
	var arrived, repeated, early atomic.Int64
	deliveries := dial(t, home).consume(queue)
	go func() {
		for d := range deliveries {
			i, _ := strconv.Atoi(string(d.Body))
			if due, _ := d.Headers[deliveryTime].(int64); time.Now().UnixMilli() < due {
				early.Add(1)
			}
			if seen[i] {
				repeated.Add(1)
				continue
			}
			seen[i] = true
			arrived.Add(1)
		}
	}()

	confirms := make([]*amqp.DeferredConfirmation, count)
	for i := range confirms {
		due := after(10*time.Second + spread*time.Duration(i)/count)
		m := amqp.Publishing{Body: []byte(strconv.Itoa(i)), Headers: amqp.Table{deliveryTime: due.UnixMilli()}}

		var err error
		confirms[i], err = c.PublishWithDeferredConfirm("", queue, false, false, m)
		harness.Must(t, err)
	}
	for i, confirm := range confirms {
		if !confirm.Wait() {
			t.Fatalf("message %d was not confirmed", i)
		}
	}

	for round, leader := range cluster.Nodes[1:] {
		harness.Must(t, leader.Lead())
		wait.AtLeast(patient, "messages before a kill", int64(1+round*count/4), arrived.Load)
		t.Logf("killing the leader after %d messages", arrived.Load())
		leader.Kill()
		harness.Must(t, leader.Run())
		harness.Must(t, cluster.WaitHealthy(2*time.Minute))
	}

	wait.Equal(patient, "different messages", count, arrived.Load)
	wait.Equal(patient, "waiting messages", 0, waiting(t, home))
	want(t, "early messages", early.Load(), 0)
	want(t, "repeated messages", repeated.Load(), 0)
}

func TestDiscardingWorksThroughAFollower(t *testing.T) {
	slow.Skip(t)
	cluster := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})
	at := cluster.Nodes[0].Addresses
	c := dial(t, at)
	queue := c.quorumQueue()
	harness.Must(t, cluster.Nodes[1].Lead())
	c.schedule("", queue, "old", after(time.Hour))

	command(t, at, "tenant purge-delayed /", "Discarded 1 message")

	due := after(300 * time.Millisecond)
	dial(t, cluster.Nodes[2].Addresses).schedule("", queue, "new", due)
	expect(t, c.consume(queue), "new", due)
	wait.Equal(t, "waiting messages", 0, waiting(t, at))
}

// The queues are in several data groups, so that some are not in the group of the delay topic, which has the packet IDs.
func TestQoS2PublishThatIsRepeatedAfterItsTimeIsStoredOnce(t *testing.T) {
	slow.Skip(t)
	cluster := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})
	node := cluster.Nodes[0]
	c := dial(t, node.Addresses)
	queues := make([]string, 6)
	for i := range queues {
		queues[i] = c.quorumQueue()
	}

	req := connectRequest(wire.V5, "guest")
	req.Clean = false
	req.SessionExpiry = 3600
	due := after(2 * time.Second)
	publish := func(dup bool) {
		device := wiretest.Open(t, node.MQTT, req)
		for i, queue := range queues {
			sendFrame(device, wire.Frame{
				Topic:      []byte(queue),
				QoS:        2,
				ID:         uint16(i + 1),
				Dup:        dup,
				Properties: wire.AppendUser(nil, deliveryTime, millis(due)),
			})
			device.Want(wire.Pubrec)
		}
	}

	publish(false)
	node.Kill()
	harness.Must(t, node.Run())
	harness.Must(t, cluster.WaitHealthy(2*time.Minute))
	wait.For(wait.Within(t, 2*time.Minute), "the due time has passed", func() bool { return time.Now().After(due) })
	publish(true)

	wait.Equal(t, "waiting messages", 0, waiting(t, node.Addresses))
	c = dial(t, node.Addresses)
	for _, queue := range queues {
		wait.Equal(t, "messages in "+queue, 1, func() int { return c.ready(queue) })
	}
}
