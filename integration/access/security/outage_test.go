package security

import (
	"errors"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	amqp10 "github.com/Azure/go-amqp"
	mqtt "github.com/eclipse/paho.mqtt.golang"
	"github.com/eclipse/paho.mqtt.golang/packets"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// startFailingBackend starts a node whose HTTP backend allows everything, but fails the questions for which fails is
// true. It does so from the first such question for longer than the node repeats one.
func startFailingBackend(t *testing.T, fails func(url.Values) bool) (*harness.Broker, *amqp.Channel) {
	firstFailure := sync.OnceValue(time.Now)
	_, args := harness.StartAuthService(t, func(_ string, v url.Values) string {
		if fails(v) && time.Since(firstFailure()) < 4*time.Second {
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

func TestPublishIsStoredIfItIsAcknowledgedAfterAnUnansweredQuestion(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	for _, version := range []byte{wire.V311, wire.V5} {
		b, ch := startFailingBackend(t, func(v url.Values) bool { return v.Get("routing_key") == "state" })
		harness.Declare(t, ch, "readings", "state")
		login := deviceLogin("d1", "d1")
		login.Version = version

		code := wiretest.Open(t, b.MQTT, login).Publish("state", "m")

		if _, found, err := ch.Get("readings", true); code != wire.Success || !found {
			t.Errorf("version %d: got %#x, stored = %t and %v; want success and a message", version, code, found, err)
		}
	}
}

func TestUnansweredQuestionEndsARequestSoThatTheClientRetries(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	_, args := harness.StartAuthService(t, func(path string, v url.Values) string {
		isUnknownTenant := path == "vhost" && v.Get("username") == "outsider"
		if isUnknownTenant || strings.HasPrefix(v.Get("name"), "unknown") || v.Get("routing_key") == "unknown.#" {
			return "maintenance"
		}
		return "allow"
	})
	b := harness.Start(t, append(args, "--auth-http-timeout", "1s")...)
	_, admin := b.DialAMQP(t)
	harness.Declare(t, admin, "unknown")

	for _, filter := range []string{"unknown/#", "unknown", "$share/g/unknown", "$queue/unknown"} {
		sent := b.DialMQTT(t, filter, as("mqtt", "p")).Subscribe(filter, 1, nil)
		if !sent.WaitTimeout(harness.Timeout) || sent.Error() == nil {
			t.Errorf("subscription to %s: got no error, want the connection closed", filter)
		}
	}
	if _, _, err := b.OpenMQTT("c", as("outsider", "p")); err == nil || errors.Is(err, packets.ErrorRefusedNotAuthorised) {
		t.Errorf("entering a tenant: got %v, want a temporary error", err)
	}
	client(b.HTTP, "outsider", "p").Expect(t, 503, "POST", "publish/%2F?queue=unknown", "m")

	conn, err := amqp.Dial("amqp://amqp:p@" + b.AMQP)
	harness.Must(t, err)
	defer conn.Close()
	ch, err := conn.Channel()
	harness.Must(t, err)
	_, err = ch.Consume("unknown", "", false, false, false, false, nil)
	if e, ok := errors.AsType[*amqp.Error](err); !ok || e.Code != amqp.InternalError {
		t.Errorf("basic.consume: got %v, want the connection closed with 541", err)
	}

	_, session, err := b.OpenAMQP10(t, "amqp10", "p")
	harness.Must(t, err)
	_, err = session.NewReceiver(t.Context(), "/queues/unknown", nil)
	if e, ok := errors.AsType[*amqp10.ConnError](err); !ok || e.RemoteErr != nil {
		t.Errorf("attach: got %v, want the connection ended without a close frame", err)
	}

	kafka := b.DialKafka(t, kgo.RequestRetries(0), kgo.SASL(plain.Auth{User: "kafka", Pass: "p"}.AsMechanism()))
	if got, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), kafka); err == nil {
		t.Errorf("metadata of all topics: got %+v, want the connection closed", got.Topics)
	}
}

func TestKafkaClientOutlastsAnUnansweredQuestion(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b, _ := startFailingBackend(t, func(v url.Values) bool { return v.Get("name") == "events" })
	c := b.DialKafka(t, kgo.SASL(plain.Auth{User: "app", Pass: "p"}.AsMechanism()))

	harness.Must(t, c.ProduceSync(t.Context(), &kgo.Record{Topic: "events"}).FirstErr())
}

func TestAMQPWorkerWaitsForAnUnansweredQuestion(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	for name, request := range map[string]func(*testing.T, *amqp.Channel){
		"publish": func(t *testing.T, ch *amqp.Channel) {
			harness.Must(t, ch.Publish("amq.topic", "late", false, false, amqp.Publishing{}))
		},
		"confirmed publish": func(t *testing.T, ch *amqp.Channel) {
			harness.Must(t, ch.Confirm(false))
			harness.PublishConfirmed(t, ch, "amq.topic", "late", amqp.Publishing{})
		},
		"transaction": func(t *testing.T, ch *amqp.Channel) {
			harness.Must(t, ch.Tx())
			harness.Must(t, ch.Publish("amq.topic", "late", false, false, amqp.Publishing{}))
			harness.Must(t, ch.TxCommit())
		},
		"transaction with two destinations": func(t *testing.T, ch *amqp.Channel) {
			harness.Must(t, ch.Tx())
			harness.Must(t, ch.Publish("amq.topic", "other", false, false, amqp.Publishing{}))
			harness.Must(t, ch.Publish("amq.topic", "late", false, false, amqp.Publishing{}))
			harness.Must(t, ch.TxCommit())
		},
		"consume": func(t *testing.T, ch *amqp.Channel) {
			_, err := ch.Consume("late", "", true, false, false, false, nil)
			harness.Must(t, err)
			harness.Must(t, ch.Publish("", "jobs", false, false, amqp.Publishing{}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b, admin := startFailingBackend(t, func(v url.Values) bool {
				return v.Get("routing_key") == "late" || v.Get("name") == "late"
			})
			harness.Declare(t, admin, "jobs", "late")
			harness.Declare(t, admin, "late")
			conn, err := amqp.Dial("amqp://app:secret@" + b.AMQP)
			harness.Must(t, err)
			defer conn.Close()
			ch, err := conn.Channel()
			harness.Must(t, err)
			jobs, err := ch.Consume("jobs", "", true, false, false, false, nil)
			harness.Must(t, err)

			request(t, ch)

			if d := harness.Receive(t, jobs); d.DeliveryTag == 0 {
				t.Error("the running consumer: got its end, want the message")
			}
		})
	}
}

func TestTransactionUnderARateQuotaWaitsForAnUnansweredQuestion(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b, admin := startFailingBackend(t, func(v url.Values) bool { return v.Get("routing_key") == "late" })
	b.API().Must(t, "PUT", "vhost-limits/%2F/max-message-rate", map[string]int{"value": 1000})
	harness.Declare(t, admin, "jobs", "late")
	conn, err := amqp.Dial("amqp://app:secret@" + b.AMQP)
	harness.Must(t, err)
	defer conn.Close()
	ch, err := conn.Channel()
	harness.Must(t, err)

	harness.Must(t, ch.Tx())
	harness.Must(t, ch.Publish("amq.topic", "late", false, false, amqp.Publishing{Body: []byte("job")}))
	harness.Must(t, ch.TxCommit())

	if d, _, err := admin.Get("jobs", true); string(d.Body) != "job" {
		t.Errorf("committed message: got %q and error %v, want job", d.Body, err)
	}
}

func TestAMQP10PublishWaitsForAnUnansweredQuestion(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b, admin := startFailingBackend(t, func(v url.Values) bool { return v.Get("routing_key") == "late" })
	harness.Declare(t, admin, "jobs", "late")
	_, session, err := b.OpenAMQP10(t, "app", "p")
	harness.Must(t, err)
	sender, err := session.NewSender(t.Context(), "", nil)
	harness.Must(t, err)

	m := amqp10.NewMessage([]byte("m"))
	m.Properties = &amqp10.MessageProperties{To: new("/exchanges/amq.topic/late")}
	harness.Must(t, sender.Send(t.Context(), m, nil))

	if _, found, err := admin.Get("jobs", true); !found {
		t.Errorf("basic.get: got nothing and %v, want the message", err)
	}
}

func TestAMQP10AttachWaitsForAnUnansweredQuestion(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b, admin := startFailingBackend(t, func(v url.Values) bool { return v.Get("name") == "late" })
	harness.Declare(t, admin, "late")
	_, session, err := b.OpenAMQP10(t, "app", "p")
	harness.Must(t, err)

	_, err = session.NewReceiver(t.Context(), "/queues/late", nil)

	harness.Must(t, err)
}

func TestListingFailsRatherThanOmitWhatIsUnanswered(t *testing.T) {
	t.Parallel()
	_, args := harness.StartAuthService(t, func(path string, _ url.Values) string {
		if path == "vhost" {
			return "maintenance"
		}
		return "allow management"
	})
	b := harness.Start(t, append(args, "--auth-http-timeout", "1s", "--auth-http-tags", "management")...)

	for _, path := range []string{"vhosts", "queues", "exchanges"} {
		client(b.HTTP, "app", "p").Expect(t, 503, "GET", path, nil)
	}
}
