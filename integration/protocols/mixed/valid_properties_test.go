package mixed

import (
	"fmt"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/paho"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// Values that are not valid as AMQP properties. aio-pika closes its connection when it gets one.
const (
	binaryID     = "\xf0\xf1\xf2\xf3"
	microseconds = 1_798_857_787_000_000
)

func TestOnlyAnAMQPPublisherCanSetAnInvalidProperty(t *testing.T) {
	t.Parallel()
	at := harness.Start(t).Addresses
	paths := headerPaths()
	delete(paths, "kafka-shovel") // it makes every message a Kafka producer's
	paths["amqp-shovel"] = tracePaths["amqp-shovel"]
	paths["move"] = func(p tracePath) { harness.Declare(p.t, p.ch, p.in) }
	paths["route-to-exchange"] = func(p tracePath) {
		harness.Declare(p.t, p.ch, p.in)
		harness.Must(p.t, p.ch.QueueBind(p.out, p.out, "amq.direct", false, nil))
		route := map[string]any{"topic": p.in, "exchange": "amq.direct", "template": p.out, "from_beginning": true}
		p.at.API().Must(p.t, "PUT", "routes/%2F/"+p.in, route)
	}

	for name, declare := range paths {
		t.Run(name, func(t *testing.T) {
			p := tracePath{t: t, at: at, ch: channelAs(t, at, "guest"), in: name, out: name}
			harness.Declare(t, p.ch, p.out)
			if declare != nil {
				p.in = "before-" + name
				declare(p)
			}

			publishInvalidProperties(p)
			if name == "move" {
				admin(t, at, "queue", "move", p.in, p.out)
			}

			deliveries := consumeAll(t, p.ch, p.out)
			for range 3 {
				checkInvalidProperties(t, harness.Receive(t, deliveries))
			}
		})
	}
}

// publishInvalidProperties sends one message in each protocol, with the protocol's name as its body.
func publishInvalidProperties(p tracePath) {
	harness.PublishConfirmed(p.t, p.ch, "", p.in, amqp.Publishing{
		Body:          []byte("amqp"),
		CorrelationId: binaryID,
		MessageId:     binaryID,
		Timestamp:     time.Unix(microseconds, 0),
		Headers:       amqp.Table{"x-delay": "10"},
	})

	user := paho.UserProperties{
		{Key: "mq.verbatim", Value: "1"}, // forged
		{Key: "timestamp", Value: fmt.Sprint(int64(microseconds))},
		{Key: "type", Value: "reading"},
		{Key: "repeated", Value: "first"},
		{Key: "repeated", Value: "second"},
		{Key: "x-delay", Value: "10"},
	}
	connectAs(p.t, p.at, "guest", "to-"+p.in).publish(&paho.Publish{
		Topic:      p.in,
		Payload:    []byte("mqtt"),
		Properties: &paho.PublishProperties{CorrelationData: []byte(binaryID), User: user},
	}, 0)

	record := &kgo.Record{Topic: p.in, Value: []byte("kafka")}
	for _, header := range *user.Add("correlation-id", binaryID).Add("message-id", binaryID) {
		record.Headers = append(record.Headers, kgo.RecordHeader{Key: header.Key, Value: []byte(header.Value)})
	}
	harness.Must(p.t, p.at.DialKafka(p.t).ProduceSync(within(p.t), record).FirstErr())
}

func checkInvalidProperties(t *testing.T, d amqp.Delivery) {
	expect := func(what string, got, want any) {
		t.Helper()
		if fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("%s of the message from %s: got %#v, want %#v", what, d.Body, got, want)
		}
	}

	if string(d.Body) == "amqp" {
		expect("correlation ID", d.CorrelationId, binaryID)
		expect("message ID", d.MessageId, binaryID)
		expect("timestamp", d.Timestamp.Unix(), int64(microseconds))
		return
	}

	expect("correlation ID", d.CorrelationId, "")
	expect("message ID", d.MessageId, "")
	expect("validity of the timestamp", d.Timestamp.Unix() < 1<<32, true)
	expect("type", d.Type, "reading")
	expect("header timestamp", d.Headers["timestamp"], int64(microseconds))
	expect("header x-correlation-id", d.Headers["x-correlation-id"], []byte(binaryID))
	expect("repeated header", d.Headers["repeated"], "first")
	if string(d.Body) == "kafka" {
		expect("header message-id", d.Headers["message-id"], []byte(binaryID))
	}
}
