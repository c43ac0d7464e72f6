package http

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// account is a new user with full permissions in a new virtual host of the same name.
type account struct {
	name  string
	at    harness.Addresses
	admin harness.API
}

func newAccount(t *testing.T, at harness.Addresses, vhost string) account {
	t.Helper()
	a := account{harness.Name("app"), at, at.API()}
	a.admin.Must(t, "PUT", "/api/vhosts/"+a.name, vhost)
	a.admin.Must(t, "PUT", "/api/users/"+a.name, `{"password":"secret","tags":"management"}`)
	a.admin.Must(t, "PUT", "/api/permissions/"+a.name+"/"+a.name, `{"configure":".*","write":".*","read":".*"}`)
	return a
}

func (a account) dial(t *testing.T) (*amqp.Connection, error) {
	conn, err := amqp.Dial(fmt.Sprintf("amqp://%s:secret@%s/%[1]s", a.name, a.at.AMQP))
	if err == nil {
		t.Cleanup(func() { _ = conn.Close() })
	}
	return conn, err
}

func (a account) channel(t *testing.T) (*amqp.Connection, *amqp.Channel) {
	t.Helper()
	conn, err := a.dial(t)
	harness.Must(t, err)
	ch, err := conn.Channel()
	harness.Must(t, err)
	return conn, ch
}

func wantException(t *testing.T, err error, code int, text string) {
	t.Helper()
	if e, ok := errors.AsType[*amqp.Error](err); !ok || e.Code != code || !strings.Contains(e.Reason, text) {
		t.Errorf("got %v, want %d with %q", err, code, text)
	}
}

func TestLimits(t *testing.T) {
	t.Parallel()
	testLimits(t, shared, shared)
}

// Limits count the clients of all nodes together.
func TestLimitsInCluster(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})
	leader, err := c.Leader(harness.Timeout)
	harness.Must(t, err)
	testLimits(t, c.Nodes[leader.ID%3].Addresses, c.Nodes[(leader.ID+1)%3].Addresses)
}

// testLimits expects the codes and texts of RabbitMQ 4.2.5.
func testLimits(t *testing.T, first, second harness.Addresses) {
	accounts := func(t *testing.T, vhost string) (a, b account) {
		a = newAccount(t, first, vhost)
		b, b.at = a, second
		return a, b
	}

	for _, scope := range []string{"vhost-limits", "user-limits"} {
		t.Run(scope+" max-connections", func(t *testing.T) {
			a, b := accounts(t, "")
			path := "/api/" + scope + "/" + a.name
			a.admin.Must(t, "PUT", path+"/max-connections", `{"value":1}`)
			a.admin.Must(t, "PUT", "/api/vhosts/"+a.name, `{"description":"keeps its limits"}`)
			a.admin.Must(t, "PUT", "/api/users/"+a.name, `{"password":"secret","tags":"management"}`)
			if got := a.admin.Must(t, "GET", path, ""); !strings.Contains(got, `"value":{"max-connections":1}`) {
				t.Errorf("GET %s = %s, want the limit", path, got)
			}

			conn, _ := a.channel(t)
			if _, err := b.dial(t); err == nil {
				t.Error("a second connection was accepted")
			}

			a.admin.As(a.name, "secret").Must(t, "PUT", "/api/queues/"+a.name+"/over-http", "")
			harness.Must(t, conn.Close())
			wait.NoError(t, "the slot is free", func() error { _, err := b.dial(t); return err })

			a.admin.Must(t, "DELETE", path+"/max-connections", "")
			b.channel(t)
			if status, _ := a.admin.Call(t, "PUT", path+"/max-nothing", `{"value":1}`); status != 400 {
				t.Errorf("PUT of an unknown limit: got %d, want 400", status)
			}
		})
	}

	t.Run("max-channels", func(t *testing.T) {
		a, b := accounts(t, "")
		a.channel(t) // opened before the limit, and still counted
		a.admin.Must(t, "PUT", "/api/user-limits/"+a.name+"/max-channels", `{"value":2}`)
		conn, ch := b.channel(t)
		for range 3 {
			harness.Must(t, ch.Close())
			var err error
			ch, err = conn.Channel()
			harness.Must(t, err)
		}

		_, err := conn.Channel()
		wantException(t, err, amqp.NotAllowed, "has reached the maximum allowed user limit of (2)")
	})

	t.Run("max-queues", func(t *testing.T) {
		a, b := accounts(t, "")
		a.admin.Must(t, "PUT", "/api/vhost-limits/"+a.name+"/max-queues", `{"value":1}`)
		_, ch := a.channel(t)
		harness.Declare(t, ch, "one")
		harness.Declare(t, ch, "one")
		_, err := ch.QueueDeclare("two", false, false, true, false, nil)

		wantException(t, err, amqp.PreconditionFailed,
			"cannot declare queue 'two': queue limit in vhost '"+a.name+"' (1) is reached")
		a.admin.Must(t, "DELETE", "/api/queues/"+a.name+"/one", "")
		_, ch = b.channel(t)
		harness.Declare(t, ch, "two")
	})

	t.Run("default queue type", func(t *testing.T) {
		a, _ := accounts(t, "")
		_, ch := a.channel(t)
		harness.Declare(t, ch, "old")
		a.admin.Must(t, "PUT", "/api/vhosts/"+a.name, `{"default_queue_type":"quorum"}`)
		a.admin.Must(t, "PUT", "/api/queues/"+a.name+"/http", `{"durable":true}`)
		for _, q := range []struct {
			name    string
			durable bool
			args    amqp.Table
			want    string
			limit   any // delivery_limit
		}{
			{"old", true, nil, "classic", nil},
			{"new", true, nil, "quorum", 20.0},
			{"http", true, nil, "quorum", 20.0},
			{"unlimited", true, amqp.Table{"x-delivery-limit": -1}, "quorum", "unlimited"},
			{"explicit", true, amqp.Table{"x-queue-type": "classic"}, "classic", nil},
			{"transient", false, nil, "classic", nil},
		} {
			_, err := ch.QueueDeclare(q.name, q.durable, false, false, false, q.args)
			harness.Must(t, err)
			if got := harness.Get[object](t, a.admin, "/api/queues/"+a.name+"/"+q.name); got["type"] != q.want ||
				got["delivery_limit"] != q.limit {
				t.Errorf("queue %s: got type %v and delivery_limit %v, want %s and %v",
					q.name, got["type"], got["delivery_limit"], q.want, q.limit)
			}
		}
	})
}

// NServiceBus refuses to start without these and delivery_limit.
func TestVersionAndFeatureFlags(t *testing.T) {
	g := shared.API()
	if version := harness.Get[object](t, g, "/api/overview")["rabbitmq_version"].(string); !strings.HasPrefix(version, "4.") {
		t.Errorf("rabbitmq_version = %s, want 4.x", version)
	}

	for _, flag := range harness.Get[[]object](t, g, "/api/feature-flags") {
		if flag["name"] == "stream_queue" && flag["state"] == "enabled" {
			return
		}
	}
	t.Error("the feature flag stream_queue is not enabled")
}

// A delayed message reaches MQTT subscribers only if its publisher may publish to the
// MQTT topic.
func TestDelayedMessageKeepsPublisherPermissions(t *testing.T) {
	t.Parallel()
	a := newAccount(t, shared, "")

	_, ch := a.channel(t)
	harness.Must(t, ch.ExchangeDeclare("later", "x-delayed-message", true, false, false, false,
		amqp.Table{"x-delayed-type": "fanout"}))
	harness.Must(t, ch.ExchangeBind("amq.topic", "", "later", false, nil))
	a.admin.Must(t, "PUT", "/api/topic-permissions/"+a.name+"/"+a.name,
		`{"exchange":"amq.topic","write":"^(?!secret\\.)","read":".*"}`)
	subscriber := shared.DialMQTT(t, a.name, func(o *mqtt.ClientOptions) {
		o.SetUsername(a.name + ":" + a.name).SetPassword("secret")
	})
	topics := make(chan string, 2)
	harness.WaitToken(t, subscriber.Subscribe("#", 1, func(_ mqtt.Client, m mqtt.Message) { topics <- m.Topic() }))
	for _, key := range []string{"secret.door", "public.door"} {
		harness.Must(t, ch.Publish("later", key, false, false, amqp.Publishing{Headers: amqp.Table{"x-delay": 20}}))
	}

	if got := harness.Receive(t, topics); got != "public/door" {
		t.Errorf("the subscriber got %s, want public/door", got)
	}
}
