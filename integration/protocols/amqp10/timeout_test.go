package amqp10

import (
	"testing"

	amqp "github.com/Azure/go-amqp"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// slowReceiver attaches with a consumer timeout, which may be nil, and returns the messages that the broker releases.
func (c *client) slowReceiver(queue string, timeout any) (*amqp.Receiver, <-chan *amqp.Message) {
	released := make(chan *amqp.Message, 10)
	return c.receiver(queueAddress(queue), &amqp.ReceiverOptions{
		Credit:     10,
		Properties: map[string]any{"rabbitmq:consumer-timeout": timeout},
		OnDeliveryStateChanged: func(m *amqp.Message, state amqp.DeliveryState) {
			if _, ok := state.(*amqp.StateReleased); ok {
				released <- m
			}
		},
	}), released
}

func TestConsumerTimeoutReleasesTheDeliveryAndKeepsTheLink(t *testing.T) {
	slow.Skip(t)
	for name, timeouts := range map[string]struct{ ofQueue, ofLink any }{
		"of the queue": {1000, nil},
		"of the link":  {3_600_000, uint32(1000)},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := dial(t, shared)
			queue := c.declare(map[string]any{"x-queue-type": "quorum", "x-consumer-timeout": timeouts.ofQueue})
			r, released := c.slowReceiver(queue, timeouts.ofLink)
			c.publish(queue, text("slow"))
			held := c.receive(r)

			harness.Receive(t, released)
			c.publish(queue, text("next"))
			wait.Equal(t, "ready messages while the link has credit", 2, func() uint64 { return c.ready(queue) })
			harness.Must(t, r.AcceptMessage(soon(t), held))

			again := c.receive(r)
			want(t, "the message after the late settlement", string(again.GetData()), "slow")
			want(t, "its failed deliveries", again.Header.DeliveryCount, 1)
			want(t, "the message after that", string(c.receive(r).GetData()), "next")
		})
	}
}

func TestStandbyReplacesAnActiveConsumerThatTimesOut(t *testing.T) {
	slow.Skip(t)
	c := dial(t, shared)
	queue := c.declare(map[string]any{"x-queue-type": "quorum", "x-single-active-consumer": true})
	active, _ := c.slowReceiver(queue, uint64(1000))
	standby, _ := c.slowReceiver(queue, nil)

	c.publish(queue, text("first"), text("second"))
	c.receive(active)

	want(t, "the standby's first message", string(c.receive(standby).GetData()), "first")
	want(t, "the standby's second message", string(c.receive(standby).GetData()), "second")
}

func TestInvalidConsumerTimeoutIsRefused(t *testing.T) {
	c := dial(t, shared)
	options := &amqp.ReceiverOptions{Properties: map[string]any{"rabbitmq:consumer-timeout": "soon"}}

	_, err := c.NewReceiver(soon(t), queueAddress(c.declare(nil)), options)

	want(t, "the condition", condition(err), amqp.ErrCondInvalidField)
}
