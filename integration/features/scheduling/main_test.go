// Package scheduling tests scheduled messages against the real binary: x-opt-delivery-time, with the behaviour of
// RabbitMQ 4.4, and $delayed, with that of EMQX.
package scheduling

import (
	"os"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

var shared harness.Addresses

func TestMain(m *testing.M) { os.Exit(harness.Shared(m, &shared)) }

const deliveryTime = "x-opt-delivery-time"

type object = map[string]any

// after returns a time that Unix milliseconds hold exactly.
func after(d time.Duration) time.Time { return time.Now().Add(d).Truncate(time.Millisecond) }

// client is an AMQP channel with confirms.
type client struct {
	*amqp.Channel
	t *testing.T
}

func dial(t *testing.T, at harness.Addresses) client {
	t.Helper()
	_, ch := at.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))
	return client{ch, t}
}

// declare declares a durable queue of a type, and returns its name. arguments may be nil.
func (c client) declare(name, kind string, arguments amqp.Table) string {
	c.t.Helper()
	all := amqp.Table{"x-queue-type": kind}
	for key, value := range arguments {
		all[key] = value
	}
	_, err := c.QueueDeclare(name, true, false, false, false, all)
	harness.Must(c.t, err)
	return name
}

func (c client) quorumQueue() string { return c.declare(harness.Name("jobs"), "quorum", nil) }

// schedule publishes with a value of x-opt-delivery-time, and waits for the confirm.
func (c client) schedule(exchange, key, body string, at any) {
	c.t.Helper()
	if due, ok := at.(time.Time); ok {
		at = due.UnixMilli()
	}
	harness.PublishConfirmed(c.t, c.Channel, exchange, key, amqp.Publishing{Body: []byte(body), Headers: amqp.Table{deliveryTime: at}})
}

func (c client) consume(queue string) <-chan amqp.Delivery {
	c.t.Helper()
	deliveries, err := c.Consume(queue, "", true, false, false, false, nil)
	harness.Must(c.t, err)
	return deliveries
}

func (c client) ready(queue string) int {
	c.t.Helper()
	q, err := c.QueueDeclarePassive(queue, true, false, false, false, nil)
	harness.Must(c.t, err)
	return q.Messages
}

// expect returns the next delivery, which must have that body and must not be early.
func expect(t *testing.T, deliveries <-chan amqp.Delivery, body string, due time.Time) amqp.Delivery {
	t.Helper()
	d := harness.Receive(t, deliveries)
	want(t, "body of the next delivery", string(d.Body), body)
	wantNotBefore(t, due)
	return d
}

func wantNotBefore(t *testing.T, due time.Time) {
	t.Helper()
	if early := time.Until(due); early > 0 {
		t.Errorf("the message is %v early", early)
	}
}

func want[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

// waiting returns a function that reads the number of the default tenant's waiting messages.
func waiting(t *testing.T, at harness.Addresses) func() int {
	return func() int {
		return harness.Get[struct {
			Delayed int `json:"messages_delayed"`
		}](t, at.API(), "vhosts/%2F").Delayed
	}
}

func discards(t *testing.T, at harness.Addresses, reason string) func() int {
	return func() int { return at.Discards(t)[reason] }
}

func connectRequest(version byte, user string) wiretest.ConnectRequest {
	return wiretest.ConnectRequest{
		Version:     version,
		Clean:       true,
		ClientID:    harness.Name("device"),
		HasUser:     true,
		User:        user,
		HasPassword: true,
		Password:    []byte(user),
	}
}

func dialMQTT(t *testing.T, at harness.Addresses, version byte) *wiretest.Client {
	t.Helper()
	return wiretest.Open(t, at.MQTT, connectRequest(version, "guest"))
}

// command runs a trivium command against the HTTP API, which must succeed and print all parts.
func command(t *testing.T, at harness.Addresses, line string, parts ...string) string {
	t.Helper()
	return harness.ExpectOutput(t, 0, append(strings.Fields(line), "--url", "http://"+at.HTTP), parts...)
}

func sendFrame(c *wiretest.Client, f wire.Frame) {
	f.Version = c.Version
	packet, _, _ := f.Append(nil)
	c.Send(packet)
}
