package names

import (
	"errors"
	"net/http"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// mqttOnly is a resource pattern with no right on any queue or Kafka topic.
const mqttOnly = `^(amq\.topic$|\$share/)`

// subscriber connects a new session whose subscription must be granted.
func (u user) subscriber(t *testing.T, filter string, clean bool) *session {
	t.Helper()
	s := u.connect(t, harness.Name(string(u)), clean)
	if !s.subscribe(t, filter) {
		t.Fatalf("%s subscribes to %s: got a refusal, want it granted", u, filter)
	}
	return s
}

// subscribers returns a clean, a persistent and a shared subscription to name.
func (u user) subscribers(t *testing.T, name string) []*session {
	t.Helper()
	return []*session{u.subscriber(t, name, true), u.subscriber(t, name, false), u.subscriber(t, "$share/g/"+name, false)}
}

// deadLetter has a message dead-lettered to an exchange, unless the queue for it is
// refused. It returns when a later message has been dead-lettered too.
func (u user) deadLetter(t *testing.T, exchange, key string) {
	t.Helper()
	source := harness.Name("source")
	marker := harness.Name("marker")
	done := harness.Name("done")
	expireTo := func(exchange, key string) amqp.Table {
		return amqp.Table{"x-message-ttl": 0, "x-dead-letter-exchange": exchange, "x-dead-letter-routing-key": key}
	}
	if u.declare(t, source, expireTo(exchange, key)) != nil {
		return
	}
	harness.Must(t, u.enqueue(t, source, "forbidden"))
	harness.Must(t, full.declare(t, done, nil))
	harness.Must(t, full.declare(t, marker, expireTo("", done)))
	harness.Must(t, full.enqueue(t, marker, ""))
	deliveries, err := full.channel(t).Consume(done, "", true, false, false, false, nil)
	harness.Must(t, err)
	harness.Receive(t, deliveries)
}

func TestBarredUserCannotWriteMQTTTopic(t *testing.T) {
	shop := newUser(t, "shop", `^(orders|amq\.default$|amq\.topic$)`, `^sensor\.`)
	dev := newUser(t, "dev", ".*", `^dev\.`)

	// send publishes and waits for the outcome, which may be a refusal.
	send := func(ch *amqp.Channel, exchange, key string, headers amqp.Table) {
		if confirm, err := ch.PublishWithDeferredConfirm(exchange, key, false, false,
			amqp.Publishing{Body: []byte("forbidden"), Headers: headers}); err == nil {
			confirm.Wait()
		}
	}

	for way, write := range map[string]func(t *testing.T, door string){
		"default exchange": func(t *testing.T, door string) { _ = shop.enqueue(t, door+"/cmd", "forbidden") },
		"own queue": func(t *testing.T, door string) {
			harness.Must(t, dev.declare(t, door+"/cmd", nil))
			harness.Must(t, dev.enqueue(t, door+"/cmd", "forbidden"))
		},
		"CC": func(t *testing.T, door string) {
			send(dev.channel(t), "", "dev.x", amqp.Table{"CC": []any{door + "/cmd"}})
		},
		"Kafka": func(t *testing.T, door string) {
			if err := dev.produce(t, door+"/cmd", "forbidden"); !errors.Is(err, kerr.TopicAuthorizationFailed) {
				t.Errorf("produce: got %v, want TOPIC_AUTHORIZATION_FAILED", err)
			}
		},
		"HTTP": func(t *testing.T, door string) {
			status, _ := dev.api().Call(t, http.MethodPost, "exchanges/%2F/amq.default/publish",
				object{
					"routing_key":      door + "/cmd",
					"payload":          "forbidden",
					"payload_encoding": "string",
					"properties":       object{},
				})
			if status != http.StatusOK {
				t.Errorf("publish: got status %d, want 200", status)
			}
		},
		"dead letter to the default exchange": func(t *testing.T, door string) {
			harness.Must(t, full.declare(t, door+"/cmd", nil))
			dev.deadLetter(t, "", door+"/cmd")
		},
		"dead letter to amq.topic": func(t *testing.T, door string) { dev.deadLetter(t, "amq.topic", door+".cmd") },
		"queue binding": func(t *testing.T, door string) {
			harness.Must(t, full.declare(t, door+"/cmd", nil))
			ch := dev.channel(t)
			if refusal(t, ch.QueueBind(door+"/cmd", door, "amq.direct", false, nil)) == nil {
				send(ch, "amq.direct", door, nil)
			}
		},
		"share group binding": func(t *testing.T, door string) {
			ch := dev.channel(t)
			if ch.QueueBind("$share/g/"+door+"/cmd", door, "amq.direct", false, nil) == nil {
				send(ch, "amq.direct", door, nil)
			}
			send(dev.channel(t), "", "$share/g/"+door+"/cmd", nil)
		},
		"exchange binding": func(t *testing.T, door string) {
			ch := dev.channel(t)
			if refusal(t, ch.ExchangeBind("amq.topic", door+".cmd", "amq.direct", false, nil)) == nil {
				send(ch, "amq.direct", door+".cmd", nil)
			}
		},
		"alternate exchange": func(t *testing.T, door string) {
			ch := dev.channel(t)
			if refusal(t, ch.ExchangeDeclare(door, "direct", false, false, false, false,
				amqp.Table{"alternate-exchange": "amq.topic"})) == nil {
				send(ch, door, door+".cmd", nil)
			}
		},
	} {
		t.Run(way, func(t *testing.T) {
			door := harness.Name("door")
			devices := append(full.subscribers(t, door+"/cmd"), full.subscribers(t, door+"/#")...)
			write(t, door)
			full.publish(t, door+"/cmd", "allowed")
			for _, s := range devices {
				equal(t, "messages for "+s.id, s.await(t, "allowed"), "allowed")
			}
		})
	}
}

func TestQueueOfBarredUserGetsNoMQTTMessages(t *testing.T) {
	for name, u := range map[string]user{
		harness.Name("bank/pin"):       newUser(t, "dev", ".*", `^dev\.`),
		harness.Name("orders/private"): newUser(t, "clerk", `^orders`, ".*"),
	} {
		harness.Must(t, u.declare(t, name, nil))
		full.publish(t, name, "secret")
		harness.Must(t, full.enqueue(t, name, "job"))
		equal(t, "queue "+name, u.drain(t, name), "job")
	}
}

func TestBarredUserCannotReadSessionBacklog(t *testing.T) {
	dev, name := newUser(t, "dev", ".*", `^dev\.`), harness.Name("safe/code")
	offline := full.subscriber(t, name, false)
	offline.Disconnect(1000)
	full.subscriber(t, "$share/g/"+name, false).Disconnect(1000)
	full.publish(t, name, "secret")

	if _, err := harness.Records(limited(t),
		dev.kafka(t, kgo.ConsumeTopics(kafkaName(name))), 1); !errors.Is(err, kerr.TopicAuthorizationFailed) {
		t.Errorf("fetch: got %v, want TOPIC_AUTHORIZATION_FAILED", err)
	}
	equal(t, "share group over AMQP", dev.drain(t, "$share/g/"+name))

	harness.Must(t, dev.declare(t, name, nil))
	equal(t, "queue of that name", dev.drain(t, name))
	equal(t, "share group after the declare", dev.drain(t, "$share/g/"+name))
	equal(t, "Kafka topic after the declare", dev.fetch(t, name))

	offline.dial(t)
	equal(t, "backlog", offline.await(t, "secret"), "secret")
}

func TestDeviceIsNotLockedOut(t *testing.T) {
	device, other := newUser(t, "k0", mqttOnly, `^dev\.{username}\.`), newUser(t, "k1", ".*", `^dev\.{username}\.`)
	for way, use := range map[string]func(t *testing.T, name string) error{
		"declare by a barred user": func(t *testing.T, name string) error { return other.declare(t, name, nil) },
		"declare":                  func(t *testing.T, name string) error { return full.declare(t, name, nil) },
		"produce":                  func(t *testing.T, name string) error { return full.produce(t, name, "record") },
	} {
		t.Run(way, func(t *testing.T) {
			for _, clean := range []bool{true, false} {
				name := harness.Name("dev/k0/cmd")
				before := device.subscriber(t, name, clean)
				harness.Must(t, use(t, name))
				after := device.subscribers(t, name)
				device.publish(t, name, "command")
				for _, s := range append(after, before) {
					s.await(t, "command")
				}
			}
		})
	}
}

func TestSharedSubscriptionNeedsTopicPermission(t *testing.T) {
	name := harness.Name("dev/k0/cmd")
	s := newUser(t, "k1", ".*", `^dev\.{username}\.`).connect(t, harness.Name("k1"), true)
	for _, when := range []string{"before", "after"} {
		for _, filter := range []string{name, "$share/x/" + name, "$share/x/dev/+/#", "$queue/" + name} {
			if s.subscribe(t, filter) {
				t.Errorf("subscription to %s %s a Kafka produce: granted, want a refusal", filter, when)
			}
		}
		harness.Must(t, full.produce(t, name, "record"))
	}
}

func TestMQTTAcksDoNotDeleteKafkaRecords(t *testing.T) {
	for _, prefix := range []string{"", "$share/g/"} {
		name, want := harness.Name("alerts"), []string{"1", "2", "3", "4", "5"}
		s := full.subscriber(t, prefix+name, false)
		for _, body := range want {
			harness.Must(t, full.produce(t, name, body))
		}
		equal(t, "subscription "+prefix+name, s.await(t, want...), want...)
		harness.WaitToken(t, s.Unsubscribe(prefix+name))

		equal(t, "records of "+name, full.fetch(t, name), want...)
		if got := retention(t, name); got != week {
			t.Fatalf("retention of %s: got %v, want %v", name, got, week)
		}
		_, err := harness.Records(limited(t),
			full.kafka(t, kgo.ConsumerGroup(name), kgo.ConsumeTopics(name), kgo.FetchMaxWait(50*time.Millisecond)), len(want))
		harness.Must(t, err)
	}
}
