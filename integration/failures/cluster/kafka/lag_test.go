package kafka

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// A backlog that exceeds the usual size of the log cache, but is not yet flushed, reaches a follower that was down
// and then the consumers of that node.
func TestBacklogBeyondTheCacheReachesFollowersAndConsumers(t *testing.T) {
	const queues, messages, size = 8, 5000, 8 << 10
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true, DataGroups: 1})

	harness.Must(t, c.WaitHealthy(harness.Timeout))
	leader, err := c.Leader(harness.Timeout)
	harness.Must(t, err)
	_, ch := leader.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))
	queue := func(i int) string { return fmt.Sprint("lagging-", i%queues) }
	for i := range queues {
		_, err := ch.QueueDeclare(queue(i), true, false, false, false, nil)
		harness.Must(t, err)
	}

	follower := c.Nodes[leader.ID%3]
	follower.Kill()
	body := func(i int) []byte {
		var seed [32]byte
		binary.BigEndian.PutUint32(seed[:], uint32(i))
		b := make([]byte, size)
		_, _ = rand.NewChaCha8(seed).Read(b) // never fails
		return b
	}

	var confirms []*amqp.DeferredConfirmation
	for i := range messages {
		confirm, err := ch.PublishWithDeferredConfirm("", queue(i), false, false, amqp.Publishing{
			Body:         body(i),
			DeliveryMode: amqp.Persistent,
		})
		harness.Must(t, err)
		confirms = append(confirms, confirm)
	}

	for i, confirm := range confirms {
		if !confirm.Wait() {
			t.Fatalf("message %d was nacked", i)
		}
	}

	harness.Must(t, follower.Run())
	harness.Must(t, c.WaitHealthy(harness.Timeout))
	for _, n := range c.Nodes {
		if got := n.Metric(t, "trivium_log_cache_bytes"); got > 9<<20 {
			t.Errorf("the cache of node %d holds %.0f bytes, want about 8 MiB", n.ID, got)
		}
	}

	harness.Must(t, c.SameChecksums(harness.Timeout)) // reads each queue, which lets the caches grow
	harness.Must(t, follower.Lead())
	_, ch = follower.DialAMQP(t)
	harness.Must(t, ch.Qos(100, 0, false))
	for first := range queues {
		deliveries, err := ch.Consume(queue(first), "", false, false, false, false, nil)
		harness.Must(t, err)
		for i := first; i < messages; i += queues {
			d := harness.Receive(t, deliveries)
			if !bytes.Equal(d.Body, body(i)) {
				t.Fatalf("the delivery of message %d has another body", i)
			}
			harness.Must(t, d.Ack(false))
		}
	}
}
