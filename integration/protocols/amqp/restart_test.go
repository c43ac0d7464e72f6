package amqp

import (
	"fmt"
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// Confirmed messages, queues, bindings and acks survive a restart.
func TestRestart(t *testing.T) {
	ownOnly(t)
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)

	must(t, ch.Confirm(false))
	for _, q := range []string{"kept", "non-durable"} {
		_, err := ch.QueueDeclare(q, q == "kept", false, false, false, nil)
		must(t, err)
		must(t, ch.QueueBind(q, "k", "amq.direct", false, nil))
	}

	for i := range 100 {
		confirmed(t, ch, "amq.direct", "k", amqp091.Publishing{Body: fmt.Append(nil, i), DeliveryMode: 2})
	}
	deliveries, err := ch.Consume("kept", "", false, false, false, false, nil)
	must(t, err)

	for i := range 10 {
		if d := harness.Receive(t, deliveries); i < 5 {
			must(t, d.Ack(false))
		}
	}

	closed := ch.NotifyClose(make(chan *amqp091.Error, 1))
	must(t, ch.Cancel("none", false)) // the acks have been handled when this is answered
	if code := b.Stop(); code != 0 {
		t.Errorf("exit code %d", code)
	}
	if e := harness.Receive(t, closed); e.Code != 320 ||
		e.Reason != "CONNECTION_FORCED - broker forced connection closure with reason 'shutdown'" {
		t.Errorf("close reason = %v, want 320 shutdown", e)
	}

	b.Run()
	_, ch = b.DialAMQP(t)
	if q, err := ch.QueueDeclarePassive("non-durable", false, false, false, false, nil); err != nil || q.Messages != 100 {
		t.Fatalf("the non-durable queue: got %d messages and error %v, want 100", q.Messages, err)
	}

	must(t, ch.Confirm(false))
	confirmed(t, ch, "amq.direct", "k", amqp091.Publishing{Body: []byte("100")})
	deliveries, err = ch.Consume("kept", "", true, false, false, false, nil)
	must(t, err)
	for i := 5; i <= 100; i++ {
		if d := harness.Receive(t, deliveries); string(d.Body) != fmt.Sprint(i) {
			t.Fatalf("%s, want %d", d.Body, i)
		}
	}
}

func TestRestartKeepsANonDurableExchangeWithItsBindingsAndLog(t *testing.T) {
	ownOnly(t)
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)
	must(t, ch.ExchangeDeclare("events", "fanout", false, false, false, false, nil))
	harness.Declare(t, ch, "jobs")
	must(t, ch.QueueBind("jobs", "", "events", false, nil))
	b.API().Must(t, "PUT", "exchanges/%2F/events/log", "{}")

	b.Stop()
	b.Run()
	_, ch = b.DialAMQP(t)
	must(t, ch.Confirm(false))
	for range 5 {
		confirmed(t, ch, "events", "key", amqp091.Publishing{})
	}

	for _, name := range []string{"jobs", "events.log"} {
		if q, err := ch.QueueDeclare(name, true, false, false, false, nil); err != nil || q.Messages != 5 {
			t.Errorf("%s: got %d messages and error %v, want 5", name, q.Messages, err)
		}
	}
}

func TestRestartKeepsTheKafkaRecordsOfAServerNamedQueue(t *testing.T) {
	ownOnly(t)
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)
	q, err := ch.QueueDeclare("", false, false, false, false, nil)
	must(t, err)
	must(t, b.DialKafka(t).ProduceSync(t.Context(), &kgo.Record{Topic: q.Name}).FirstErr())

	b.Stop()
	b.Run()

	if got := harness.Get[struct{ Messages int }](t, b.API(), "topics/%2F/"+q.Name).Messages; got != 1 {
		t.Errorf("records of the topic: got %d, want 1", got)
	}
}

// After a restart or crash, only previously delivered messages are marked redelivered.
func TestRestartMarks(t *testing.T) {
	ownOnly(t)
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)

	must(t, ch.Confirm(false))
	publish := func(ch *amqp091.Channel, queue string) {
		t.Helper()
		for i := range 10 {
			confirmed(t, ch, "", queue, amqp091.Publishing{Body: fmt.Append(nil, i), DeliveryMode: 2})
		}
	}

	for _, q := range []string{"held", "untouched", "left"} {
		_, err := ch.QueueDeclare(q, true, false, false, false, nil)
		must(t, err)
		publish(ch, q)
	}

	must(t, ch.Qos(3, 0, false))
	held, err := ch.Consume("held", "", false, false, false, false, nil)
	must(t, err)
	for range 3 {
		harness.Receive(t, held)
	}
	b.Kill()

	b.Run()
	marked(t, b, "held", 3)
	marked(t, b, "untouched", 0)

	// A consumer has been at work, and is gone.
	_, ch = b.DialAMQP(t)
	must(t, ch.Confirm(false))
	must(t, ch.Qos(5, 0, false))
	left, err := ch.Consume("left", "c", false, false, false, false, nil)
	must(t, err)

	for range 10 {
		publish(ch, "left")
		for range 10 {
			d := harness.Receive(t, left)
			must(t, d.Ack(false))
		}
	}

	for range 10 {
		d := harness.Receive(t, left)
		must(t, d.Ack(false))
	}

	must(t, ch.Cancel("c", false))
	publish(ch, "left")
	publish(ch, "untouched")
	if code := b.Stop(); code != 0 {
		t.Errorf("exit code %d", code)
	}

	b.Run()
	marked(t, b, "untouched", 0)
	marked(t, b, "left", 0)
}

// marked consumes ten messages and checks that only the expected prefix is marked
// redelivered.
func marked(t *testing.T, b *harness.Broker, queue string, want int) {
	t.Helper()
	c, ch := b.DialAMQP(t)

	deliveries, err := ch.Consume(queue, "", true, false, false, false, nil)
	must(t, err)
	for i := range 10 {
		d := harness.Receive(t, deliveries)
		if string(d.Body) != fmt.Sprint(i) || d.Redelivered != (i < want) {
			t.Errorf("%s: message %d is %s, redelivered %v; want %d marked", queue, i, d.Body, d.Redelivered, want)
		}
	}
	must(t, c.Close())
}
