package security

import (
	"context"
	"maps"
	"net/url"
	"slices"
	"sync"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// device is an MQTT 3.1.1 client that collects its messages as "topic payload".
type device struct {
	mqtt.Client
	t *testing.T

	mu  sync.Mutex
	got map[string]bool
}

// connectDevice logs in with the password that addUser gives.
func connectDevice(t *testing.T, at harness.Addresses, user, id string, set ...func(*mqtt.ClientOptions)) *device {
	t.Helper()
	d := &device{t: t, got: map[string]bool{}}
	d.Client = at.DialMQTT(t, id, append(set, as(user, "secret-"+user), func(o *mqtt.ClientOptions) {
		o.SetDefaultPublishHandler(func(_ mqtt.Client, m mqtt.Message) {
			d.mu.Lock()
			defer d.mu.Unlock()
			d.got[m.Topic()+" "+string(m.Payload())] = true
		})
	})...)
	return d
}

func persistent(o *mqtt.ClientOptions) { o.SetCleanSession(false) }

func (d *device) subscribe(filters ...string) *device {
	d.t.Helper()
	for _, filter := range filters {
		token := d.Subscribe(filter, 1, nil)
		harness.WaitToken(d.t, token)
		for _, code := range token.(*mqtt.SubscribeToken).Result() {
			if code != 1 {
				d.t.Fatalf("subscribe to %s: got code %#x, want 1", filter, code)
			}
		}
	}
	return d
}

func (d *device) publish(topic, payload string, retain bool) {
	d.t.Helper()
	harness.WaitToken(d.t, d.Publish(topic, 1, retain, payload))
}

// until waits for a message, and removes and returns the others.
func (d *device) until(last string) (others []string) {
	d.t.Helper()
	wait.For(d.t, "the message "+last, func() bool {
		d.mu.Lock()
		defer d.mu.Unlock()
		if !d.got[last] {
			return false
		}
		delete(d.got, last)
		others, d.got = slices.Sorted(maps.Keys(d.got)), map[string]bool{}
		return true
	})
	return others
}

func (d *device) expect(last string, want ...string) {
	d.t.Helper()
	if got := d.until(last); !slices.Equal(got, want) {
		d.t.Errorf("messages before %q: got %q, want %q", last, got, want)
	}
}

// amqpUser is an AMQP connection whose requests may be refused.
type amqpUser struct {
	t    *testing.T
	conn *amqp.Connection
}

func connectAMQP(t *testing.T, at harness.Addresses, user string) amqpUser {
	t.Helper()
	conn, err := amqp.Dial("amqp://" + url.UserPassword(user, "secret-"+user).String() + "@" + at.AMQP)
	harness.Must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return amqpUser{t, conn}
}

// try reports whether fn succeeds on a new channel.
func (u amqpUser) try(fn func(*amqp.Channel) error) bool {
	u.t.Helper()
	ch, err := u.conn.Channel()
	harness.Must(u.t, err)
	defer func() { _ = ch.Close() }()
	return fn(ch) == nil
}

func (u amqpUser) declare(queue string, args amqp.Table) bool {
	return u.try(func(ch *amqp.Channel) error {
		_, err := ch.QueueDeclare(queue, true, false, false, false, args)
		return err
	})
}

func (u amqpUser) bind(queue, exchange, key string) bool {
	return u.try(func(ch *amqp.Channel) error { return ch.QueueBind(queue, key, exchange, false, nil) })
}

func (u amqpUser) publish(exchange, key, body string) (confirmed bool) {
	u.try(func(ch *amqp.Channel) error {
		harness.Must(u.t, ch.Confirm(false))
		c, err := ch.PublishWithDeferredConfirmWithContext(context.Background(), exchange, key, false, false, amqp.Publishing{
			Body:         []byte(body),
			DeliveryMode: amqp.Persistent,
		})
		confirmed = err == nil && c.Wait()
		return err
	})
	return confirmed
}

// drain returns the bodies in a queue, or nothing if that is refused.
func (u amqpUser) drain(queue string) (bodies []string) {
	u.try(func(ch *amqp.Channel) error {
		for {
			m, ok, err := ch.Get(queue, true)
			if !ok {
				return err
			}
			bodies = append(bodies, string(m.Body))
		}
	})
	return bodies
}
