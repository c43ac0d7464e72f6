package differential

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	amqp10 "github.com/Azure/go-amqp"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// A backend has one connection in each protocol. Its publish methods return once the broker has routed the message.
// Messages are ordered only within a connection, and Trivium may confirm one just before it offers it to clean sessions.
// An AMQP publish therefore ends with another request, so that the marker of device.read cannot overtake it.
type backend struct {
	t       *testing.T
	at      harness.Addresses
	conn    *amqp.Connection
	channel *amqp.Channel
	session *amqp10.Session
	mqtt    *wiretest.Client
}

func dialBackend(t *testing.T, at harness.Addresses) *backend {
	conn, channel := at.DialAMQP(t)
	harness.Must(t, channel.Confirm(false))

	_, session, err := at.OpenAMQP10(t, "guest", "guest")
	harness.Must(t, err)

	mqtt := wiretest.Open(t, at.MQTT, wiretest.ConnectRequest{Version: wire.V311, ClientID: "backend", Clean: true})
	return &backend{t: t, at: at, conn: conn, channel: channel, session: session, mqtt: mqtt}
}

// routingKey converts an MQTT topic or filter.
var routingKey = strings.NewReplacer("/", ".", "+", "*").Replace

func (b *backend) publishAMQP091(exchange, topic, body string, mode uint8) {
	harness.PublishConfirmed(b.t, b.channel, exchange, routingKey(topic), amqp.Publishing{DeliveryMode: mode, Body: []byte(body)})
	harness.Must(b.t, b.channel.Qos(0, 0, false))
}

// publishAMQP10 sends no header for mode 0, and otherwise sets the durable flag from the mode.
func (b *backend) publishAMQP10(exchange, topic, body string, mode uint8) {
	ctx, cancel := context.WithTimeout(b.t.Context(), harness.Timeout)
	defer cancel()

	m := amqp10.NewMessage([]byte(body))
	if mode != 0 {
		m.Header = &amqp10.MessageHeader{Durable: mode == amqp.Persistent}
	}

	sender, err := b.session.NewSender(ctx, "/exchanges/"+exchange+"/"+routingKey(topic), nil)
	harness.Must(b.t, err)
	harness.Must(b.t, sender.Send(ctx, m, nil))
	harness.Must(b.t, sender.Close(ctx))
}

func (b *backend) publishMQTT(topic, body string, qos byte) {
	if qos == 1 {
		b.mqtt.Publish(topic, body)
		return
	}

	frame := wire.Frame{Version: b.mqtt.Version, Topic: []byte(topic), Payload: []byte(body)}
	packet, _, _ := frame.Append(nil)
	b.mqtt.Send(packet)

	// QoS 0 has no answer, so a message that is not compared follows on the same topic.
	b.mqtt.Publish(topic, "marker")
}

// awaitRelease waits until a queue does not exist, or is durable and has no consumer.
func (b *backend) awaitRelease(queue string, isDurable bool) {
	wait.For(b.t, "the release of "+queue, func() bool {
		ch, err := b.conn.Channel()
		harness.Must(b.t, err)

		q, err := ch.QueueDeclarePassive(queue, false, false, false, false, nil)
		_ = ch.Close()
		if err == nil {
			return isDurable && q.Consumers == 0
		}

		refusal, ok := errors.AsType[*amqp.Error](err)
		return ok && refusal.Code == amqp.NotFound
	})
}

// A device is an MQTT subscriber. It also subscribes to its client ID, where a marker tells it that it has read everything.
// All its subscriptions have the same QoS, because RabbitMQ has one queue for each QoS, and the marker must not overtake.
type device struct {
	name         string
	id           string
	version      byte
	qos          byte
	isPersistent bool

	hasSession bool
	conn       *wiretest.Client // nil while offline
}

func (d *device) connect(b *backend) {
	request := wiretest.ConnectRequest{Version: d.version, ClientID: d.id, Clean: !d.isPersistent}
	if d.isPersistent && d.version == wire.V5 {
		request.SessionExpiry = 24 * 60 * 60
	}

	d.conn = wiretest.Open(b.t, b.at.MQTT, request)
	if !d.hasSession {
		d.subscribe(d.id)
	}
	d.hasSession = d.isPersistent
}

func (d *device) disconnect(b *backend) {
	d.conn.Disconnect()
	_ = d.conn.Close()
	d.conn = nil

	// RabbitMQ ends a subscription in the background. Meanwhile it may never acknowledge a publish for a clean session,
	// and may lose one that it sends with QoS 0 to the closed connection of a persistent session.
	b.awaitRelease(fmt.Sprintf("mqtt-subscription-%sqos%d", d.id, d.qos), d.isPersistent)
}

func (d *device) subscribe(filter string) {
	if codes := d.conn.Subscribe(wire.Filter{Name: filter, QoS: d.qos}); codes[0] != d.qos {
		d.conn.T.Fatalf("%s subscribes to %s: got the code 0x%02x, want QoS %d", d.id, filter, codes[0], d.qos)
	}
}

// read acknowledges all messages that have been routed to the device, and returns their bodies.
func (d *device) read(b *backend) (bodies []string) {
	marker := harness.Name("marker")
	b.mqtt.Publish(d.id, marker)

	for {
		m := d.conn.Message()
		if m.QoS > 0 {
			d.conn.Puback(m, wire.Success)
		}
		if string(m.Payload) == marker {
			return bodies
		}
		bodies = append(bodies, string(m.Payload))
	}
}
