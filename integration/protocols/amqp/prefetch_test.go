package amqp

import (
	"fmt"
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func receiveN(t *testing.T, deliveries <-chan amqp091.Delivery, n int) (last amqp091.Delivery) {
	t.Helper()
	for range n {
		last = harness.Receive(t, deliveries)
	}
	return last
}

func wantReady(t *testing.T, when string, ch *amqp091.Channel, q string, want int) {
	t.Helper()
	if got := count(t, ch, q); got != want {
		t.Fatalf("%s: %d messages are ready, want %d", when, got, want)
	}
}

func TestNoAckConsumerWaitsForGlobalPrefetch(t *testing.T) {
	t.Parallel()
	testNoAckConsumerWaits(t, shared)
}

// The consumers run on a node that does not lead their queues.
func TestPrefetchThroughFollower(t *testing.T) {
	ownOnly(t)
	slow.Skip(t)
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true, DataGroups: 1})

	leader, err := c.Leader(harness.Timeout)
	must(t, err)
	follower := c.Nodes[leader.ID%3]
	testNoAckConsumerWaits(t, follower.Addresses)
	testBurstStays(t, follower.Addresses, 0, false)
}

func testNoAckConsumerWaits(t *testing.T, at harness.Addresses) {
	for _, noAckFirst := range []bool{false, true} {
		_, ch := at.DialAMQP(t)
		_, publisher := at.DialAMQP(t)
		acked, unacked := newQueue(t, ch), newQueue(t, ch)

		var noAck <-chan amqp091.Delivery
		if noAckFirst {
			noAck = autoAck(t, ch, unacked)
		}
		must(t, ch.Qos(1, 0, true))
		deliveries, err := ch.Consume(acked, "", false, false, false, false, nil)
		must(t, err)
		fill(t, publisher, acked, 1)
		held := harness.Receive(t, deliveries)
		if !noAckFirst {
			noAck = autoAck(t, ch, unacked)
		}
		fill(t, publisher, unacked, 20)

		wantReady(t, "with a full prefetch", ch, unacked, 20)
		must(t, held.Ack(false))
		receiveN(t, noAck, 20)

		// The deliveries without acks have left the limit as it was.
		fill(t, publisher, acked, 3)
		harness.Receive(t, deliveries)
		wantReady(t, "after the no-ack deliveries", ch, acked, 2)
	}
}

func TestPyAMQPPrefetchIsPerConsumer(t *testing.T) {
	ownOnly(t)
	t.Parallel()
	c, err := amqp091.DialConfig("amqp://guest:guest@"+shared.AMQP, amqp091.Config{Properties: args{"product": "py-amqp"}})
	must(t, err)
	defer c.Close()

	ch, publisher := channel(t, c), newChannel(t)
	must(t, ch.Qos(1, 0, false))
	queues := []string{newQueue(t, ch), newQueue(t, ch)}
	var consumers []<-chan amqp091.Delivery
	for _, q := range queues {
		fill(t, publisher, q, 3)
		deliveries, err := ch.Consume(q, "", false, false, false, false, nil)
		must(t, err)
		consumers = append(consumers, deliveries)
		harness.Receive(t, deliveries)
		wantReady(t, "prefetch 1", ch, q, 2)
	}

	must(t, ch.Qos(10, 0, false))
	for _, deliveries := range consumers {
		receiveN(t, deliveries, 2)
	}

	must(t, ch.Qos(4, 0, false))
	for i, q := range queues {
		fill(t, publisher, q, 5)
		harness.Receive(t, consumers[i])
		wantReady(t, "prefetch lowered to 4", ch, q, 4)
	}

	wait.For(t, "the HTTP API lists the new prefetch", func() bool {
		var listed []struct {
			Prefetch int `json:"prefetch_count"`
			Queue    struct{ Name string }
		}

		shared.API().Get(t, "consumers", &listed)
		for _, k := range listed {
			if k.Queue.Name == queues[0] {
				return k.Prefetch == 4
			}
		}
		return false
	})
}

// A burst goes to the consumer with the higher priority up to its prefetch, and no further.
func TestBurstStaysWithHigherPriority(t *testing.T) {
	t.Parallel()
	for _, priority := range []int32{-1, 0, 1} {
		for _, global := range []bool{false, true} {
			t.Run(fmt.Sprintf("priority=%d,global=%v", priority, global), func(t *testing.T) {
				at := shared
				if global { // see docs/reference/amqp.md
					at = shared.Leader()
				}
				testBurstStays(t, at, priority, global)
			})
		}
	}
}

func testBurstStays(t *testing.T, at harness.Addresses, priority int32, global bool) {
	c, _ := at.DialAMQP(t)
	ch, publisher := channel(t, c), txChannel(t, c)
	q := newQueue(t, ch)
	must(t, ch.Qos(100, 0, global))
	preferred, err := ch.Consume(q, "", false, false, false, false, args{"x-priority": priority})
	must(t, err)
	standby := consumeWith(t, channel(t, c), q, 200, args{"x-priority": priority - 1})
	for i := range 110 {
		send(t, publisher, "", q, fmt.Sprint(i))
	}
	must(t, publisher.TxCommit())

	if got := string(harness.Receive(t, standby).Body); got != "100" {
		t.Fatalf("the standby's first message is %s, want 100", got)
	}
	receiveN(t, preferred, 100)
}
