package amqp

import (
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func TestServerNamedQueue(t *testing.T) {
	ch := newChannel(t)
	q, err := ch.QueueDeclare("", false, false, true, false, nil)
	must(t, err)
	if len(q.Name) < 20 || q.Name[:8] != "amq.gen-" {
		t.Errorf("queue name = %q, want amq.gen-...", q.Name)
	}

	must(t, ch.QueueBind("", "", "amq.direct", false, nil)) // "" is the queue declared last, as key too
	send(t, ch, "amq.direct", q.Name, "a")
	wait.Equal(t, "the message", 1, func() int { return count(t, ch, q.Name) })

	must(t, ch.QueueUnbind("", "", "amq.direct", nil))
	send(t, ch, "amq.direct", q.Name, "b")
	if n := count(t, ch, q.Name); n != 1 {
		t.Errorf("%d messages, although the binding has gone", n)
	}
	if n, err := ch.QueueDelete("", false, false, false); n != 1 || err != nil {
		t.Error(n, err)
	}
}

func send(t testing.TB, ch *amqp091.Channel, exchange, key, body string) {
	t.Helper()
	must(t, ch.PublishWithContext(t.Context(), exchange, key, false, false, amqp091.Publishing{Body: []byte(body)}))
}

// count is how many messages of a queue are ready.
func count(t testing.TB, ch *amqp091.Channel, queue string) int {
	t.Helper()
	q, err := ch.QueueDeclarePassive(queue, true, false, false, false, nil)
	must(t, err)
	return q.Messages
}

// gone reports whether a queue does not exist.
func gone(t testing.TB, c *amqp091.Connection, queue string) bool {
	t.Helper()
	ch := channel(t, c)
	defer ch.Close()
	_, err := ch.QueueDeclarePassive(queue, true, false, false, false, nil)
	return err != nil
}

func newQueue(t testing.TB, ch *amqp091.Channel) string {
	t.Helper()
	q := name("queue")
	harness.Declare(t, ch, q)
	return q
}

func TestDeclareAgain(t *testing.T) {
	ch := newChannel(t)
	for i, a := range []args{
		nil,
		{"x-queue-type": "classic"},
		{"x-queue-type": "quorum"},
		{"x-queue-type": "stream"},
		{"x-retention": int32(0)},
		{"x-retention": "36h"},
		{"x-retention": "7D"},
	} {
		n := name("queue")
		for range 2 {
			if _, err := ch.QueueDeclare(n, true, false, false, false, a); err != nil {
				t.Fatalf("case %d: %v", i, err)
			}
		}
	}

	for range 2 {
		must(t, ch.ExchangeDeclare("amq.topic", "topic", true, false, false, false, nil))
		must(t, ch.ExchangeDeclare("amq.fanout", "fanout", true, false, false, false, nil))
		must(t, ch.ExchangeDeclarePassive("amq.direct", "direct", true, false, false, false, nil))
		must(t, ch.ExchangeDeclare("a\nb", "topic", false, true, false, false, nil))
	}
	must(t, ch.ExchangeDeclarePassive("ab", "topic", false, true, false, false, nil))
}

func TestExclusiveQueue(t *testing.T) {
	c, ch := shared.DialAMQP(t)
	other, _ := shared.DialAMQP(t)

	n := name("exclusive")
	_, err := ch.QueueDeclare(n, true, false, true, false, nil)
	must(t, err)
	must(t, ch.Close())
	if _, err := channel(t, c).QueueDeclarePassive(n, true, false, true, false, nil); err != nil {
		t.Errorf("exclusive queue was deleted with its channel: %v", err)
	}
	must(t, c.Close())
	wait.For(t, "the end of the queue", func() bool { return gone(t, other, n) })
}

func TestAutoDelete(t *testing.T) {
	c, ch := shared.DialAMQP(t)
	n := name("auto")
	_, err := ch.QueueDeclare(n, true, true, false, false, nil)
	must(t, err)
	if gone(t, c, n) {
		t.Fatal("auto-delete queue was deleted before its first consumer")
	}

	must(t, ch.Confirm(false))
	confirmed(t, ch, "", n, amqp091.Publishing{Body: []byte("a")})
	cancels := ch.NotifyCancel(make(chan string, 2))
	for _, tag := range []string{"one", "two"} {
		_, err = ch.Consume(n, tag, false, false, false, false, nil)
		must(t, err)
	}

	wait.Equal(t, "the delivery", 0, func() int { return count(t, ch, n) }) // never acked
	must(t, ch.Cancel("one", false))
	if gone(t, c, n) {
		t.Fatal("auto-delete queue was deleted while it had a consumer")
	}

	must(t, ch.Cancel("two", false))
	wait.For(t, "the end of the queue", func() bool { return gone(t, c, n) })
	must(t, ch.Cancel("none", false)) // round trip to receive all earlier frames
	select {
	case tag := <-cancels:
		t.Errorf("got basic.cancel for %q, which the client had cancelled", tag)
	default:
	}

	x := name("auto")
	must(t, ch.ExchangeDeclare(x, "fanout", true, true, false, false, nil))
	q := newQueue(t, ch)
	must(t, ch.QueueBind(q, "", x, false, nil))
	must(t, ch.QueueUnbind(q, "", x, nil))
	if err := ch.ExchangeDeclarePassive(x, "fanout", true, true, false, false, nil); err == nil {
		t.Error("the exchange did not go with its last binding")
	}
}

func TestCountsOfReadyAndConsumers(t *testing.T) {
	ch := newChannel(t)
	must(t, ch.Confirm(false))
	q := newQueue(t, ch)
	for range 5 {
		confirmed(t, ch, "", q, amqp091.Publishing{})
	}
	must(t, ch.Qos(2, 0, false))
	d, err := ch.Consume(q, "c", false, false, false, false, nil)
	must(t, err)
	harness.Receive(t, d)
	last := harness.Receive(t, d)
	got, err := ch.QueueDeclare(q, true, false, false, false, nil)

	if err != nil || got.Messages != 3 || got.Consumers != 1 {
		t.Errorf("queue = %+v, %v; want 3 messages and 1 consumer", got, err)
	}
	if n, err := ch.QueuePurge(q, false); n != 3 || err != nil {
		t.Errorf("purge = %d, %v; want 3", n, err)
	}

	must(t, last.Nack(true, true)) // unacked ones are not purged
	if m := harness.Receive(t, d); !m.Redelivered {
		t.Error("not marked")
	}

	must(t, ch.Cancel("c", false))
	must(t, recoverAll(ch, true))
	wait.Equal(t, "both to be ready", 2, func() int { return count(t, ch, q) })
	if n, err := ch.QueueDelete(q, false, false, false); n != 2 || err != nil {
		t.Errorf("deleted with %d, %v", n, err)
	}
	if n, err := ch.QueueDelete(q, false, false, false); n != 0 || err != nil {
		t.Errorf("delete missing queue = %d, %v; want 0, nil", n, err)
	}

	must(t, ch.ExchangeDelete(name("missing"), false, false))
	q = newQueue(t, ch)
	must(t, ch.QueueUnbind(q, "never", "amq.topic", nil))
}

func TestBindingsRoute(t *testing.T) {
	ch := newChannel(t)
	must(t, ch.Confirm(false))
	topic, fan := name("topic"), name("fan")
	must(t, ch.ExchangeDeclare(topic, "topic", true, false, false, false, nil))
	must(t, ch.ExchangeDeclare(fan, "fanout", false, false, false, false, nil))
	all, some := newQueue(t, ch), newQueue(t, ch)
	must(t, ch.QueueBind(all, "#", topic, false, nil))
	must(t, ch.QueueBind(all, "a.#", topic, false, nil)) // twice matched, once stored
	must(t, ch.QueueBind(some, "a.*.c", topic, false, nil))
	must(t, ch.QueueBind(all, "ignored", fan, false, nil))
	must(t, ch.QueueBind(some, "", fan, false, nil))
	for _, key := range []string{"a.b.c", "a.c", "a.b.c.d", "b", "a..c"} {
		confirmed(t, ch, topic, key, amqp091.Publishing{})
	}
	confirmed(t, ch, fan, "any", amqp091.Publishing{})

	if a, s := count(t, ch, all), count(t, ch, some); a != 6 || s != 3 {
		t.Errorf("queues have %d and %d messages, want 6 and 3", a, s)
	}

	must(t, ch.QueueUnbind(some, "a.*.c", topic, nil))
	confirmed(t, ch, topic, "a.b.c", amqp091.Publishing{})
	if s := count(t, ch, some); s != 3 {
		t.Errorf("%d after the unbind", s)
	}

	m, ok, err := ch.Get(some, true)
	if err != nil || !ok || m.Exchange != topic || m.RoutingKey != "a.b.c" {
		t.Errorf("basic.get = %+v, %v; want the original exchange and key", m, err)
	}
}

// A publish to the default exchange creates the queue. The first declare sets its
// properties.
func TestQueueMadeByPublish(t *testing.T) {
	ownOnly(t)
	conn, ch := shared.DialAMQP(t)

	must(t, ch.Confirm(false))
	n := name("made")
	confirmed(t, ch, "", n, amqp091.Publishing{Body: []byte("first")})
	q, err := ch.QueueDeclare(n, true, false, false, false, args{"x-queue-type": "quorum"})
	if err != nil || q.Messages != 1 {
		t.Errorf("queue = %+v, %v; want 1 message", q, err)
	}

	n = name("mandatory")
	returns := ch.NotifyReturn(make(chan amqp091.Return, 1))
	c, err := ch.PublishWithDeferredConfirm("", n, true, false, amqp091.Publishing{})
	must(t, err)
	if !c.Wait() || harness.Receive(t, returns).ReplyCode != 312 {
		t.Error("a mandatory publish was not returned")
	}
	if !gone(t, conn, n) {
		t.Error("a mandatory publish made a queue")
	}
}

func TestExpiration(t *testing.T) {
	ch := newChannel(t)
	must(t, ch.Confirm(false))
	q := newQueue(t, ch)
	confirmed(t, ch, "", q, amqp091.Publishing{Expiration: "1", Body: []byte("gone")})
	confirmed(t, ch, "", q, amqp091.Publishing{Expiration: "600000", Body: []byte("stays")})
	<-time.After(10 * time.Millisecond) // the test depends on elapsed time
	m, ok, err := ch.Get(q, true)

	if err != nil || !ok || string(m.Body) != "stays" || m.Expiration != "600000" {
		t.Errorf("basic.get = %s %q, %v; want the unexpired message", m.Body, m.Expiration, err)
	}
	if _, ok, err := ch.Get(q, true); ok || err != nil {
		t.Error("expired message was delivered", err)
	}
}
