package mixed

import (
	"context"
	"net"
	"strconv"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/paho"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// sessionV5 connects a persistent MQTT 5 session and forwards acked messages.
func sessionV5(t *testing.T, addr, id string, clean bool) (*paho.Client, <-chan *paho.Publish) {
	t.Helper()
	conn, err := net.Dial("tcp", addr)
	harness.Must(t, err)

	got := make(chan *paho.Publish, 10)
	c := harness.NewAckingClient(paho.ClientConfig{Conn: conn}, got)
	expiry := uint32(600)
	_, err = c.Connect(within(t), &paho.Connect{
		ClientID:   id,
		CleanStart: clean,
		KeepAlive:  60,
		Properties: &paho.ConnectProperties{SessionExpiryInterval: &expiry},
	})
	harness.Must(t, err)
	return c, got
}

func within(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), harness.Timeout)
	t.Cleanup(cancel)
	return ctx
}

// leastLeft returns how much must remain of a TTL that began after a time. It allows a second for rounding.
func leastLeft(ttl time.Duration, sent time.Time) time.Duration {
	return max(ttl-time.Since(sent)-time.Second, 0)
}

// letPass lets so much time pass.
func letPass(t *testing.T, d time.Duration) {
	t.Helper()
	end := time.Now().Add(d)
	wait.For(t, "the time", func() bool { return time.Now().After(end) })
}

// An AMQP expiration becomes the remaining MQTT Message Expiry Interval. Expired
// messages are not delivered (3.3.2-6).
func TestExpirationToMessageExpiry(t *testing.T) {
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)

	harness.Must(t, ch.Confirm(false))
	c, got := sessionV5(t, b.MQTT, "reader", true)
	_, err := c.Subscribe(within(t), &paho.Subscribe{Subscriptions: []paho.SubscribeOptions{{Topic: "a/+", QoS: 1}}})
	harness.Must(t, err)
	send := func(body, expiration string) {
		t.Helper()
		harness.PublishConfirmed(t, ch, "amq.topic", "a.b", amqp.Publishing{
			Body:         []byte(body),
			Expiration:   expiration,
			DeliveryMode: 2,
		})
	}

	check := func(body string, sent time.Time, most uint32) {
		t.Helper()
		p := harness.Receive(t, got)
		left := p.Properties.MessageExpiry
		least := uint32(leastLeft(time.Minute, sent).Seconds())
		switch {
		case string(p.Payload) != body || p.Topic != "a/b":
			t.Fatalf("%s on %s, want %s", p.Payload, p.Topic, body)
		case most == 0 && left != nil:
			t.Errorf("%s: %d s remain, none was set", body, *left)
		case most > 0 && (left == nil || *left < least || *left > most):
			t.Errorf("%s: %v s remain, want %d to %d", body, left, least, most)
		}
	}

	sent := time.Now()
	send("at once", "60000")
	check("at once", sent, 60)
	send("for ever", "")
	check("for ever", sent, 0)

	harness.Must(t, c.Disconnect(&paho.Disconnect{}))
	send("short", "1000")
	sent = time.Now()
	send("long", "60000")
	send("last", "")
	letPass(t, 2100*time.Millisecond)
	_, got = sessionV5(t, b.MQTT, "reader", false)

	check("long", sent, 58)
	check("last", sent, 0)
}

// An MQTT Message Expiry Interval becomes the remaining AMQP expiration. Expired
// messages are dead-lettered.
func TestMessageExpiryToExpiration(t *testing.T) {
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)

	_, err := ch.QueueDeclare("q", true, false, false, false, amqp.Table{
		"x-dead-letter-exchange":    "",
		"x-dead-letter-routing-key": "dead",
	})
	harness.Must(t, err)
	harness.Must(t, ch.QueueBind("q", "a.b", "amq.topic", false, nil))
	harness.Declare(t, ch, "dead")
	c, _ := sessionV5(t, b.MQTT, "writer", true)
	send := func(body string, seconds uint32) {
		t.Helper()
		p := &paho.Publish{Topic: "a/b", QoS: 1, Payload: []byte(body), Properties: &paho.PublishProperties{}}
		if seconds > 0 {
			p.Properties.MessageExpiry = &seconds
		}
		_, err := c.Publish(within(t), p)
		harness.Must(t, err)
	}

	check := func(body string, sent time.Time, most int) {
		t.Helper()
		d := get(t, ch, "q")
		harness.Must(t, d.Ack(false))
		left, _ := strconv.Atoi(d.Expiration)
		least := min(most, int(leastLeft(time.Minute, sent).Milliseconds()))
		if string(d.Body) != body || left < least || left > most || (d.Expiration == "") != (most == 0) {
			t.Errorf("%s: %q ms remain, want %s with %d to %d", d.Body, d.Expiration, body, least, most)
		}
	}

	sent := time.Now()
	send("at once", 60)
	check("at once", sent, 60_000)
	send("short", 1)
	sent = time.Now()
	send("long", 60)
	send("last", 0)
	letPass(t, 1100*time.Millisecond)

	check("long", sent, 58_900)
	check("last", sent, 0)
	d := get(t, ch, "dead")
	if string(d.Body) != "short" || d.Headers["x-first-death-reason"] != "expired" || d.Expiration != "" {
		t.Errorf("got %s, %v, expiration %q; want an expired dead letter without expiration", d.Body, d.Headers, d.Expiration)
	}
}

// The remaining TTL keeps decreasing from MQTT to AMQP and back.
func TestExpirationAcrossHops(t *testing.T) {
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)

	harness.Must(t, ch.Confirm(false))
	harness.Declare(t, ch, "q", "in.#")
	c, got := sessionV5(t, b.MQTT, "both", true)
	_, err := c.Subscribe(within(t), &paho.Subscribe{Subscriptions: []paho.SubscribeOptions{{Topic: "out/#", QoS: 1}}})
	harness.Must(t, err)
	seconds := uint32(100)
	sent := time.Now()
	_, err = c.Publish(within(t), &paho.Publish{
		Topic:      "in/x",
		QoS:        1,
		Payload:    []byte("m"),
		Properties: &paho.PublishProperties{MessageExpiry: &seconds},
	})
	harness.Must(t, err)
	letPass(t, 2*time.Second)
	d := get(t, ch, "q")
	harness.PublishConfirmed(t, ch, "amq.topic", "out.x", amqp.Publishing{Body: d.Body, Expiration: d.Expiration})
	p := harness.Receive(t, got)

	least := uint32(leastLeft(100*time.Second, sent).Seconds())
	if left := p.Properties.MessageExpiry; left == nil || *left > 98 || *left < least {
		t.Errorf("%v s remain of 100, after 2", left)
	}
}
