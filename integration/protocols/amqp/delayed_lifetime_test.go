package amqp

import (
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func TestDelayedMessagesEndWithTheirExchange(t *testing.T) {
	ownOnly(t)
	slow.Skip(t)
	t.Parallel()
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)

	must(t, ch.Confirm(false))
	x, q := delayedQueue(t, ch, "fanout", "", nil)
	other, otherQueue := delayedQueue(t, ch, "fanout", "", nil)
	harness.PublishConfirmed(t, ch, other, "", delayedBy(3000, "other"))
	harness.PublishConfirmed(t, ch, x, "", delayedBy(3000, "behind another exchange's message"))
	harness.PublishConfirmed(t, ch, x, "", delayedBy(3_600_000, "in an hour"))

	must(t, ch.ExchangeDelete(x, false, false))
	must(t, ch.ExchangeDeclare(x, "x-delayed-message", true, false, false, false, amqp.Table{"x-delayed-type": "fanout"}))
	must(t, ch.QueueBind(q, "", x, false, nil))
	harness.PublishConfirmed(t, ch, x, "", delayedBy(3000, "new"))

	if d := harness.Receive(t, autoAck(t, ch, q)); string(d.Body) != "new" {
		t.Errorf("first delivery from the new exchange = %q, want %q", d.Body, "new")
	}
	harness.Receive(t, autoAck(t, ch, otherQueue))
	wait.Equal(t, "both messages are counted as discarded", 2, func() int { return b.Discards(t)["delayed_failed"] })
}

// retryQueue declares a queue whose dead letters return to it through a delayed exchange.
func retryQueue(t *testing.T, ch *amqp.Channel, args amqp.Table) string {
	t.Helper()
	x, q := name("delayed"), name("queue")
	must(t, ch.ExchangeDeclare(x, "x-delayed-message", true, false, false, false, amqp.Table{"x-delayed-type": "fanout"}))
	args["x-dead-letter-exchange"] = x
	_, err := ch.QueueDeclare(q, true, false, false, false, args)
	must(t, err)
	must(t, ch.QueueBind(q, "", x, false, nil))
	return q
}

func TestDeadLetterIsDelayedEveryTime(t *testing.T) {
	ownOnly(t)
	t.Parallel()

	const delay = 200 * time.Millisecond
	ch := newChannel(t)
	q := retryQueue(t, ch, amqp.Table{})
	message := delayedBy(delay.Milliseconds(), "job")
	message.Headers["x-deduplication-id"] = "job" // a dead letter is not a duplicate of its original
	must(t, ch.Publish("", q, false, false, message))
	deliveries, err := ch.Consume(q, "", false, false, false, false, nil)
	must(t, err)
	d := harness.Receive(t, deliveries)
	for retry := 1; retry <= 3; retry++ {
		rejected := time.Now()
		must(t, d.Reject(false))
		d = harness.Receive(t, deliveries)
		if waited := time.Since(rejected); waited < delay {
			t.Errorf("retry %d came after %v, want at least %v", retry, waited, delay)
		}
	}
}

func TestDeadLetterCycleThroughDelayedExchangeEnds(t *testing.T) {
	ownOnly(t)
	t.Parallel()
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)
	must(t, ch.Confirm(false))
	harness.PublishConfirmed(t, ch, "", retryQueue(t, ch, amqp.Table{"x-message-ttl": 0}), delayedBy(10, "job"))
	wait.Equal(t, "the message is dropped as a cycle", 1, func() int { return b.Discards(t)["delayed_failed"] })
}
