package security

import (
	"net/url"
	"sync/atomic"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// startFailingBackend starts a node whose HTTP backend allows everything, but fails the first
// question for which fails is true.
func startFailingBackend(t *testing.T, fails func(url.Values) bool) (*harness.Broker, *amqp.Channel) {
	var failed atomic.Bool
	_, args := harness.StartAuthService(t, func(_ string, v url.Values) string {
		if fails(v) && !failed.Swap(true) {
			return "maintenance"
		}
		return "allow"
	})

	b := harness.Start(t, args...)
	_, ch := b.DialAMQP(t)
	return b, ch
}

func TestPublishIsNotConfirmedWithoutATargetWhosePermissionIsUnknown(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b, ch := startFailingBackend(t, func(v url.Values) bool { return v.Get("name") == "orders" })

	harness.Declare(t, ch, "orders")
	wait.For(t, "a PUBACK", func() bool {
		c, socket, err := b.OpenMQTT("app", func(o *mqtt.ClientOptions) { o.SetUsername("app").SetPassword("secret") })
		if err != nil {
			return false
		}
		defer socket.Close()
		sent := c.Publish("orders", 1, false, "m")
		return sent.WaitTimeout(harness.Timeout) && sent.Error() == nil
	})

	deliveries, err := ch.Consume("orders", "", true, false, false, false, nil)
	harness.Must(t, err)
	harness.Receive(t, deliveries)
}

func TestQueueIsNotCutOffFromMQTTByAnUnknownPermission(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b, ch := startFailingBackend(t, func(v url.Values) bool { return v.Get("name") == "amq.topic" })

	wait.For(t, "the queue to be declared", func() bool {
		conn, err := amqp.Dial("amqp://app:secret@" + b.AMQP + "/")
		if err != nil {
			return false
		}
		defer conn.Close()
		own, err := conn.Channel()
		if err == nil {
			_, err = own.QueueDeclare("orders", true, false, false, false, nil)
		}
		return err == nil
	})

	harness.WaitToken(t, b.DialMQTT(t, "device").Publish("orders", 1, false, "m"))
	deliveries, err := ch.Consume("orders", "", true, false, false, false, nil)
	harness.Must(t, err)
	harness.Receive(t, deliveries)
}

func TestStoredMessagesWaitForAnUnknownPermission(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	channel := func(t *testing.T, b *harness.Broker) *amqp.Channel {
		conn, err := amqp.Dial("amqp://app:secret@" + b.AMQP + "/")
		harness.Must(t, err)
		t.Cleanup(func() { _ = conn.Close() })
		ch, err := conn.Channel()
		harness.Must(t, err)
		return ch
	}

	for name, send := range map[string]func(t *testing.T, b *harness.Broker, admin *amqp.Channel){
		"delayed message": func(t *testing.T, b *harness.Broker, admin *amqp.Channel) {
			harness.Must(t, admin.ExchangeDeclare("x", "x-delayed-message", true, false, false, false,
				amqp.Table{"x-delayed-type": "fanout"}))
			harness.Must(t, admin.ExchangeBind("amq.topic", "", "x", false, nil))
			harness.Must(t, channel(t, b).Publish("x", "events", false, false,
				amqp.Publishing{Headers: amqp.Table{"x-delay": int32(50)}}))
		},
		"dead letter with another target": func(t *testing.T, b *harness.Broker, admin *amqp.Channel) {
			harness.Declare(t, admin, "dead")
			harness.Must(t, admin.QueueBind("dead", "", "amq.fanout", false, nil))
			harness.Must(t, admin.ExchangeBind("amq.topic", "", "amq.fanout", false, nil))
			_, err := channel(t, b).QueueDeclare("q", true, false, false, false, amqp.Table{
				"x-dead-letter-exchange":    "amq.fanout",
				"x-dead-letter-routing-key": "events",
				"x-message-ttl":             0,
			})
			harness.Must(t, err)
			harness.Must(t, admin.Publish("", "q", false, false, amqp.Publishing{}))
		},
		"transaction": func(t *testing.T, b *harness.Broker, _ *amqp.Channel) {
			c := b.DialKafka(t, kgo.TransactionalID("app"), kgo.SASL(plain.Auth{User: "app", Pass: "secret"}.AsMechanism()))
			harness.Must(t, c.BeginTransaction())
			harness.Must(t, c.ProduceSync(t.Context(), &kgo.Record{Topic: "events"}).FirstErr())
			harness.Must(t, c.EndTransaction(t.Context(), kgo.TryCommit))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b, admin := startFailingBackend(t, func(v url.Values) bool {
				return v.Get("name") == "amq.topic" && v.Get("permission") == "write" &&
					!v.Has("client_id") && !v.Has("variable_map.client_id")
			})

			received := make(chan struct{}, 10)
			harness.WaitToken(t, b.DialMQTT(t, "watcher").Subscribe("events", 1, func(mqtt.Client, mqtt.Message) {
				received <- struct{}{}
			}))
			send(t, b, admin)
			harness.Receive(t, received)
		})
	}
}

func TestMQTT3PublishIsNotAcknowledgedIfItsPermissionIsUnknown(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b, _ := startFailingBackend(t, func(v url.Values) bool { return v.Get("routing_key") == "state" })
	c := b.DialMQTT(t, "app", as("app", "secret"))
	sent := c.Publish("state", 1, false, "m")
	if sent.WaitTimeout(harness.Timeout) && sent.Error() == nil {
		t.Error("publish: got a PUBACK, want the connection closed")
	}
}
