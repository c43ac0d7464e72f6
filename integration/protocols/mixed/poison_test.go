package mixed

import (
	"fmt"
	"strconv"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

const (
	poisonBacklog = 30
	poisonBody    = "15"
)

// poisonWorker is a consumer of the queue "work" that acknowledges on request.
type poisonWorker struct {
	messages <-chan poisonMessage
	die      func()
}

type poisonMessage struct {
	body string
	ack  func()
}

func amqpWorker(t *testing.T, b *harness.Broker) poisonWorker {
	_, ch, socket, err := b.OpenAMQP()
	harness.Must(t, err)

	deliveries, err := ch.Consume("work", "", false, false, false, false, nil)
	harness.Must(t, err)
	messages := make(chan poisonMessage, poisonBacklog)
	go func() {
		for d := range deliveries {
			messages <- poisonMessage{string(d.Body), func() { harness.Must(t, d.Ack(false)) }}
		}
	}()
	return poisonWorker{messages, func() { socket.Close() }}
}

func mqttWorker(t *testing.T, b *harness.Broker, clean bool) poisonWorker {
	messages := make(chan poisonMessage, poisonBacklog)
	c, socket, err := b.OpenMQTT("worker", func(o *mqtt.ClientOptions) {
		o.SetCleanSession(clean).SetAutoAckDisabled(true)
		o.SetDefaultPublishHandler(func(_ mqtt.Client, m mqtt.Message) { messages <- poisonMessage{string(m.Payload()), m.Ack} })
	})
	harness.Must(t, err)
	harness.WaitToken(t, c.Subscribe("$share/work/work", 1, nil))
	return poisonWorker{messages, func() { socket.Close() }}
}

// The first worker dies holding the whole backlog. The second gets each last attempt alone and
// dies on the poison message, which is the only one to be dead-lettered.
func TestPoisonMessageDoesNotTakeItsBatchAlong(t *testing.T) {
	for name, start := range map[string]func(*testing.T, *harness.Broker) poisonWorker{
		"AMQP":                    amqpWorker,
		"MQTT":                    func(t *testing.T, b *harness.Broker) poisonWorker { return mqttWorker(t, b, true) },
		"MQTT persistent session": func(t *testing.T, b *harness.Broker) poisonWorker { return mqttWorker(t, b, false) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := harness.Start(t, "--mqtt-max-in-flight-v3", strconv.Itoa(poisonBacklog))
			_, ch := b.DialAMQP(t)

			_, err := ch.QueueDeclare("work", true, false, false, false, amqp.Table{
				"x-queue-type":              "quorum",
				"x-delivery-limit":          1,
				"x-dead-letter-exchange":    "",
				"x-dead-letter-routing-key": "dead",
			})
			harness.Must(t, err)
			harness.Declare(t, ch, "dead")
			harness.Must(t, ch.Confirm(false))
			for i := range poisonBacklog {
				harness.PublishConfirmed(t, ch, "", "work", amqp.Publishing{Body: []byte(strconv.Itoa(i))})
			}

			w := start(t, b)
			for range poisonBacklog {
				harness.Receive(t, w.messages)
			}
			w.die()
			wait.Equal(t, "the backlog is requeued", poisonBacklog, func() int { return ready(t, ch, "work") })

			w = start(t, b)
			for i := range poisonBacklog {
				m := harness.Receive(t, w.messages)
				if m.body != strconv.Itoa(i) {
					t.Fatalf("got message %s, want %d", m.body, i)
				}

				left := poisonBacklog - i - 1
				wait.Equal(t, fmt.Sprint(left, " messages are ready"), left, func() int { return ready(t, ch, "work") })
				if m.body != poisonBody {
					m.ack()
					continue
				}

				w.die()
				wait.Above(t, "a dead letter", 0, func() int { return ready(t, ch, "dead") })
				w = start(t, b)
			}
			defer w.die()

			if d := get(t, ch, "dead"); string(d.Body) != poisonBody || d.MessageCount != 0 {
				t.Errorf("got dead letter %s and %d more, want only %s", d.Body, d.MessageCount, poisonBody)
			}
		})
	}
}

// A worker keeps one message unacknowledged, as Celery does with an ETA task. Then it keeps a suspect too.
func TestSuspectsWaitOnlyForEachOther(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)

	_, err := ch.QueueDeclare("work", true, false, false, false, amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": 1})
	harness.Must(t, err)
	harness.Must(t, ch.Confirm(false))
	publish := func(body string) { harness.PublishConfirmed(t, ch, "", "work", amqp.Publishing{Body: []byte(body)}) }
	receive := func(w poisonWorker, want string) poisonMessage {
		t.Helper()
		m := harness.Receive(t, w.messages)
		if m.body != want {
			t.Fatalf("got message %s, want %s", m.body, want)
		}
		return m
	}

	busy := amqpWorker(t, b)
	defer busy.die()
	publish("scheduled")
	receive(busy, "scheduled")

	_, other, socket, err := b.OpenAMQP()
	harness.Must(t, err)
	deliveries, err := other.Consume("work", "", false, false, false, false, amqp.Table{"x-priority": 1})
	harness.Must(t, err)
	for _, body := range []string{"first suspect", "second suspect"} {
		publish(body)
		harness.Receive(t, deliveries)
	}

	socket.Close()
	first := receive(busy, "first suspect")

	for i := range 50 {
		publish(strconv.Itoa(i))
		receive(busy, strconv.Itoa(i)).ack()
	}
	first.ack()
	receive(busy, "second suspect").ack()
}

func TestRequeueWithoutDeliveryLimitLetsOthersPass(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)

	_, err := ch.QueueDeclare("work", true, false, false, false, amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": -1})
	harness.Must(t, err)
	harness.Must(t, ch.Confirm(false))
	for _, body := range []string{"P", "a", "b"} {
		harness.PublishConfirmed(t, ch, "", "work", amqp.Publishing{Body: []byte(body)})
	}

	harness.Must(t, ch.Qos(1, 0, false))
	deliveries, err := ch.Consume("work", "", false, false, false, false, nil)
	harness.Must(t, err)
	for _, want := range []string{"P", "a", "b", "P", "P"} {
		d := harness.Receive(t, deliveries)
		if string(d.Body) != want {
			t.Fatalf("got message %s, want %s", d.Body, want)
		}
		harness.Must(t, d.Nack(false, want == "P"))
	}
}

// Each worker takes all that it may have, fails on the first message, and rejects the others as it
// closes, like pika after an exception. The default delivery limit is 20.
func TestOnlyPoisonMessageDiesWhenWorkerRejectsItsBuffer(t *testing.T) {
	const backlog = 100
	for _, method := range []string{"basic.consume", "basic.get"} {
		t.Run(method, func(t *testing.T) {
			t.Parallel()
			b := harness.Start(t)
			conn, ch := b.DialAMQP(t)

			_, err := ch.QueueDeclare("work", true, false, false, false, amqp.Table{
				"x-queue-type":              "quorum",
				"x-dead-letter-exchange":    "",
				"x-dead-letter-routing-key": "dead",
			})
			harness.Must(t, err)
			harness.Declare(t, ch, "dead")
			harness.Must(t, ch.Confirm(false))
			for i := range backlog {
				harness.PublishConfirmed(t, ch, "", "work", amqp.Publishing{Body: []byte(strconv.Itoa(i))})
			}
			for failures := range 21 {
				wait.Equal(t, "the backlog is requeued", backlog, func() int { return ready(t, ch, "work") })
				worker, err := conn.Channel()
				harness.Must(t, err)
				next := func() amqp.Delivery { return get(t, worker, "work") }
				if method == "basic.consume" {
					deliveries, err := worker.Consume("work", "worker", false, false, false, false, nil)
					harness.Must(t, err)
					next = func() amqp.Delivery { return harness.Receive(t, deliveries) }
				}

				var held []amqp.Delivery
				for range min(backlog, 1<<(20-failures)) {
					held = append(held, next())
				}
				harness.Must(t, worker.Cancel("worker", false))
				if d, ok, err := worker.Get("work", false); ok || err != nil {
					t.Fatalf("after %d failures the worker got %q, %v beyond %d messages; want nothing",
						failures, d.Body, err, len(held))
				}

				for _, d := range held[1:] {
					harness.Must(t, d.Reject(true))
				}
				harness.Must(t, worker.Close())
			}

			if d := get(t, ch, "dead"); string(d.Body) != "0" || d.MessageCount != 0 {
				t.Errorf("got dead letter %s and %d more, want only 0", d.Body, d.MessageCount)
			}
			if got := ready(t, ch, "work"); got != backlog-1 {
				t.Errorf("%d messages are ready, want %d", got, backlog-1)
			}
		})
	}
}
