package amqp

import (
	"strings"
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

func TestSingleActiveConsumer(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"classic", "quorum"} {
		q := newTestQueue(t, shared, args{"x-queue-type": kind, "x-single-active-consumer": true})
		first := q.consume("", 2, nil)
		second := q.consume("second", 0, nil)
		third := q.consume("", 0, nil)
		q.publish("abc")
		first.receive("ab")
		must(t, first.ch.Close())
		must(t, second.receive("a'b'c").Ack(true))
		must(t, second.ch.Cancel("second", false))
		q.publish("d")
		third.receive("d")
	}
}

// A consumer with a higher priority replaces the active one only on a quorum queue, and
// only after that one has acked its messages.
func TestSingleActiveConsumerPriority(t *testing.T) {
	t.Parallel()
	q := newTestQueue(t, shared, args{"x-queue-type": "quorum", "x-single-active-consumer": true})

	low := q.consume("", 0, nil)
	q.publish("a")
	held := low.receive("a")
	high := q.consume("", 0, args{"x-priority": 1})
	q.publish("b")
	q.awaitReady(1)

	must(t, held.Ack(false))
	high.receive("b")

	q = newTestQueue(t, shared, args{"x-single-active-consumer": true})
	low = q.consume("", 0, nil)
	q.consume("", 0, args{"x-priority": 1})
	q.publish("a")
	low.receive("a")
}

func TestSingleActiveConsumerRefusals(t *testing.T) {
	t.Parallel()
	wantCode := func(what string, err error, code int) {
		t.Helper()
		if e, ok := err.(*amqp091.Error); !ok || e.Code != code {
			t.Errorf("%s: got %v, want code %d", what, err, code)
		}
	}

	q := newTestQueue(t, shared, args{"x-single-active-consumer": true})
	q.publish("a")
	q.drain("a")
	_, err := q.ch.Consume(q.name, "", false, true, false, false, nil)
	wantCode("exclusive consumer", err, amqp091.AccessRefused)

	q = newTestQueue(t, shared, args{"x-queue-type": "quorum", "x-single-active-consumer": true})
	_, _, err = q.ch.Get(q.name, true)
	wantCode("basic.get on a quorum queue", err, amqp091.ResourceLocked)
}

func TestConsumerTimeout(t *testing.T) {
	ownOnly(t) // RabbitMQ checks once a minute
	slow.Skip(t)
	t.Parallel()

	for what, hold := range map[string]func(*testing.T) (*testQueue, *amqp091.Channel){
		"queue argument": func(t *testing.T) (*testQueue, *amqp091.Channel) {
			q := newTestQueue(t, shared, args{"x-consumer-timeout": 500})
			c := q.consume("", 0, nil)
			q.publish("a")
			return q, c.ch
		},
		"consumer argument, cancelled": func(t *testing.T) (*testQueue, *amqp091.Channel) {
			q := newTestQueue(t, shared, args{"x-queue-type": "quorum"})
			c := q.consume("tag", 0, args{"x-consumer-timeout": 1500})
			q.publish("a")
			c.receive("a")
			must(t, c.ch.Cancel("tag", true))
			return q, c.ch
		},
		"basic.get": func(t *testing.T) (*testQueue, *amqp091.Channel) {
			q := newTestQueue(t, shared, args{"x-consumer-timeout": 500})
			q.publish("a")
			q.get("a")
			ch := q.ch
			q.connect(shared)
			return q, ch
		},
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			q, ch := hold(t)
			e := harness.Receive(t, ch.NotifyClose(make(chan *amqp091.Error, 1)))
			if e == nil || e.Code != amqp091.PreconditionFailed ||
				!strings.Contains(e.Reason, "delivery acknowledgement on channel 1 timed out") {
				t.Fatalf("channel closed with %v, want a 406 timeout", e)
			}
			q.awaitReady(1)
			q.drain("a'")
		})
	}
}
