package amqp

import (
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// testQueue is a durable queue with a confirming channel. Message bodies are single letters.
type testQueue struct {
	t    *testing.T
	ch   *amqp091.Channel
	name string
}

func newTestQueue(t *testing.T, at harness.Addresses, arguments args) *testQueue {
	t.Helper()
	q := &testQueue{t: t, name: name("q")}
	q.connect(at)
	_, err := q.ch.QueueDeclare(q.name, true, false, false, false, arguments)
	must(t, err)
	return q
}

func (q *testQueue) connect(at harness.Addresses) {
	_, q.ch = at.DialAMQP(q.t)
	must(q.t, q.ch.Confirm(false))
}

// publish sends one message per letter, with the matching priority or else 0.
func (q *testQueue) publish(letters string, priorities ...uint8) {
	q.t.Helper()
	for i := range letters {
		p := amqp091.Publishing{Body: []byte{letters[i]}, DeliveryMode: amqp091.Persistent}
		if i < len(priorities) {
			p.Priority = priorities[i]
		}
		confirmed(q.t, q.ch, "", q.name, p)
	}
}

// letter returns a delivery's body, followed by "'" if it is a redelivery.
func letter(d amqp091.Delivery) string {
	if d.Redelivered {
		return string(d.Body) + "'"
	}
	return string(d.Body)
}

func (q *testQueue) get(want string) amqp091.Delivery {
	q.t.Helper()
	d, _, err := q.ch.Get(q.name, false)
	must(q.t, err)
	if letter(d) != want {
		q.t.Fatalf("basic.get returned %q, want %q", letter(d), want)
	}
	return d
}

func (q *testQueue) awaitReady(n int) {
	q.t.Helper()
	wait.Equal(q.t, "the queue has the expected length", n, func() int {
		info, err := q.ch.QueueDeclarePassive(q.name, true, false, false, false, nil)
		must(q.t, err)
		return info.Messages
	})
}

func (q *testQueue) drain(want string) {
	q.t.Helper()
	var got string
	for {
		d, ok, err := q.ch.Get(q.name, true)
		must(q.t, err)
		if !ok {
			break
		}
		got += letter(d)
	}

	if got != want {
		q.t.Fatalf("queue held %q, want %q", got, want)
	}
}

// testConsumer is a manually acking consumer on a connection of its own.
type testConsumer struct {
	t          *testing.T
	ch         *amqp091.Channel
	deliveries <-chan amqp091.Delivery
}

func (q *testQueue) consume(tag string, prefetch int, arguments args) *testConsumer {
	q.t.Helper()
	c := &testConsumer{t: q.t, ch: newChannel(q.t)}
	must(q.t, c.ch.Qos(prefetch, 0, false))
	var err error
	c.deliveries, err = c.ch.Consume(q.name, tag, false, false, false, false, arguments)
	must(q.t, err)
	_, err = c.ch.QueueDeclarePassive(q.name, true, false, false, false, nil) // the consumer has credit after this
	must(q.t, err)
	return c
}

// receive checks the next deliveries and returns the last one.
func (c *testConsumer) receive(want string) (last amqp091.Delivery) {
	c.t.Helper()
	var got string
	for len(got) < len(want) {
		last = harness.Receive(c.t, c.deliveries)
		got += letter(last)
		if last.Body == nil || got != want[:min(len(got), len(want))] {
			c.t.Fatalf("consumer received %q, want %q", got, want)
		}
	}
	return last
}

func TestMessagePriority(t *testing.T) {
	t.Parallel()
	q := newTestQueue(t, shared, args{"x-max-priority": 5})
	q.publish("abcde", 0, 2, 5, 2, 200) // 200 counts as 5
	q.drain("cebda")
	q.publish("abcde", 0, 2, 5, 2, 200)
	q.consume("", 0, nil).receive("cebda")

	plain := newTestQueue(t, shared, nil)
	plain.publish("ab", 0, 9)
	plain.drain("ab")
}

func TestQuorumQueuePriority(t *testing.T) {
	ownOnly(t) // the rules are those of RabbitMQ 4.3
	t.Parallel()
	q := newTestQueue(t, shared, args{"x-queue-type": "quorum"})
	q.publish("abcdef", 1, 2, 5, 6, 9, 31)
	q.drain("fedcba")

	// The library sends no priority for 0, so that stands for a missing one, which is 4. 255 counts as 31.
	q.publish("abcdefgh", 0, 3, 4, 5, 31, 255, 1, 0)
	q.drain("efdachbg")

	q.publish("a", 1)
	must(t, q.get("a").Nack(false, true))
	q.publish("b", 31)
	q.awaitReady(2)
	q.drain("a'b")
}

func TestRequeuedMessageKeepsItsPriority(t *testing.T) {
	t.Parallel()
	q := newTestQueue(t, shared, args{"x-max-priority": 5})
	q.publish("abc", 1, 3, 3)
	must(t, q.get("b").Nack(false, true))
	q.publish("d", 5)
	q.awaitReady(4)
	q.drain("db'ca")
}

// As in RabbitMQ, a length limit drops the head of the queue, which has the highest priority.
func TestPriorityWithLengthLimit(t *testing.T) {
	t.Parallel()
	for _, limit := range []string{"x-max-length", "x-max-length-bytes"} {
		dead := newTestQueue(t, shared, nil)
		q := newTestQueue(t, shared, args{
			"x-max-priority":            5,
			limit:                       2,
			"x-dead-letter-exchange":    "",
			"x-dead-letter-routing-key": dead.name,
		})

		q.publish("abc", 1, 3, 2)
		dead.awaitReady(1)
		dead.drain("b")
		q.drain("ca")
	}
}

func TestPriorityWithExpiryAndPurge(t *testing.T) {
	ownOnly(t) // RabbitMQ would keep the expired message until the next delivery
	t.Parallel()
	dead := newTestQueue(t, shared, args{"x-max-priority": 5})
	q := newTestQueue(t, shared, args{"x-max-priority": 5, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": dead.name})

	dead.publish("x")
	q.publish("ab", 0, 1)
	confirmed(t, q.ch, "", q.name, amqp091.Publishing{Body: []byte("c"), Priority: 4, Expiration: "20"})
	dead.awaitReady(2) // although older messages do not expire
	dead.drain("cx")

	held := q.get("b")
	q.publish("d", 5)
	if n, err := q.ch.QueuePurge(q.name, false); n != 2 || err != nil {
		t.Fatalf("purge = %d, %v; want 2", n, err)
	}
	must(t, held.Nack(false, true))
	q.awaitReady(1)
	q.drain("b'")
}

func TestPrioritiesSurviveRestart(t *testing.T) {
	ownOnly(t)
	t.Parallel()
	b := harness.Start(t)
	q := newTestQueue(t, b.Addresses, args{"x-max-priority": 5})

	q.publish("abcdef", 0, 2, 5, 2, 5, 1)
	must(t, q.get("c").Ack(false))
	q.get("e")
	b.Stop() // restores from a checkpoint
	b.Run()
	q.connect(b.Addresses)
	must(t, q.get("e'").Ack(false))
	q.get("b")
	q.publish("g", 3)
	b.Kill() // replays the log
	b.Run()
	q.connect(b.Addresses)
	q.drain("gb'dfa")
}

func TestConsumerPriority(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"classic", "quorum"} {
		q := newTestQueue(t, shared, args{"x-queue-type": kind})
		low, high := q.consume("", 0, nil), q.consume("", 3, args{"x-priority": 5})
		q.publish("abcde")
		high.receive("abc")
		low.receive("de")
	}
}
