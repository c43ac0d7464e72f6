package amqp10

import (
	"reflect"
	"testing"
	"time"

	amqp "github.com/Azure/go-amqp"
	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp091 "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

var created = time.Unix(1700000000, 0)

func fullMessage() *amqp.Message {
	return &amqp.Message{
		Header:      &amqp.MessageHeader{Durable: true, Priority: 5, TTL: time.Hour},
		Annotations: amqp.Annotations{"x-mine": "a", "x-exchange": "forged"},
		Properties: &amqp.MessageProperties{
			MessageID:     uint64(17),
			CorrelationID: amqp.UUID{1, 15: 2},
			Subject:       new("subject"),
			ReplyTo:       new("/queues/a%20b"),
			ContentType:   new("text/plain"),
			CreationTime:  &created,
			GroupID:       new("group"),
			GroupSequence: new(uint32(3)),
		},
		ApplicationProperties: map[string]any{"text": "t", "number": int16(-2), "large": uint64(1 << 63), "CC": "someone"},
		Data:                  [][]byte{[]byte("body")},
		Footer:                amqp.Annotations{"x-hash": []byte{1}},
	}
}

func TestBareMessageIsUnchanged(t *testing.T) {
	c := dial(t, shared)
	queue := c.declare(nil)
	r := c.receiver(queueAddress(queue), &amqp.ReceiverOptions{Credit: 10})

	for name, set := range map[string]func(*amqp.Message){
		"data":          func(*amqp.Message) {},
		"several data":  func(m *amqp.Message) { m.Data = [][]byte{{1}, {2, 3}} },
		"string":        func(m *amqp.Message) { m.Data, m.Value = nil, "text" },
		"map":           func(m *amqp.Message) { m.Data, m.Value = nil, map[string]any{"a": int64(1)} },
		"sequence":      func(m *amqp.Message) { m.Data, m.Sequence = nil, [][]any{{"a"}, {true}} },
		"no body":       func(m *amqp.Message) { m.Data = nil },
		"no properties": func(m *amqp.Message) { m.Properties, m.ApplicationProperties = nil, nil },
	} {
		sent := fullMessage()
		set(sent)
		c.publish(queue, sent)
		got := c.receive(r)

		bare := func(m *amqp.Message) []any {
			return []any{m.Properties, m.ApplicationProperties, m.Data, m.Value, m.Sequence, m.Footer}
		}
		if !reflect.DeepEqual(bare(got), bare(sent)) {
			t.Errorf("%s: got %+v, want %+v", name, bare(got), bare(sent))
		}
		want(t, name+": header", *got.Header, amqp.MessageHeader{Durable: true, Priority: 5, TTL: time.Hour, FirstAcquirer: true})
		want(t, name+": own annotation", got.Annotations["x-mine"], any("a"))
		want(t, name+": x-exchange", got.Annotations["x-exchange"], any(""))
	}
}

func TestConversionToAndFromAMQP091(t *testing.T) {
	c := dial(t, shared)
	queue := c.declare(nil)
	c.publish(queue, fullMessage())
	_, ch := shared.DialAMQP(t)
	d, ok, err := ch.Get(queue, true)
	if err != nil || !ok {
		t.Fatalf("basic.get: got a message = %v and error %v, want a message", ok, err)
	}

	const uuid = "urn:uuid:01000000-0000-0000-0000-000000000002"
	got := []any{
		string(d.Body), d.DeliveryMode, d.Priority, d.Expiration, d.MessageId,
		d.CorrelationId, d.ReplyTo, d.ContentType, d.Timestamp.Unix(), d.AppId, d.Headers,
	}

	expected := []any{"body", uint8(2), uint8(5), "3600000", "17", uuid, "a b", "text/plain", created.Unix(), "group",
		amqp091.Table{"text": "t", "number": int16(-2), "large": "9223372036854775808", "x-mine": "a"}}
	if !reflect.DeepEqual(got, expected) {
		t.Errorf("over 0-9-1: got %v, want %v", got, expected)
	}

	harness.Must(t, ch.Publish("", queue, false, false, amqp091.Publishing{
		Body:          []byte("back"),
		CorrelationId: uuid,
		ReplyTo:       "a b",
		Type:          "kind",
		UserId:        "guest",
		Timestamp:     created,
		Headers:       amqp091.Table{"n": int32(1), "table": amqp091.Table{}, "x-list": []any{"a"}},
	}))

	m := c.receive(c.receiver(queueAddress(queue), nil))
	p := m.Properties
	got = []any{
		string(m.GetData()), p.CorrelationID, *p.ReplyTo, string(p.UserID),
		p.CreationTime.Unix(), m.ApplicationProperties, m.Annotations,
	}

	expected = []any{"back", amqp.UUID{1, 15: 2}, "/queues/a%20b", "guest", created.Unix(), map[string]any{"n": int32(1)},
		amqp.Annotations{"x-exchange": "", "x-routing-key": queue, "x-basic-type": "kind", "x-list": []any{"a"}}}
	if !reflect.DeepEqual(got, expected) {
		t.Errorf("over 1.0: got %v, want %v", got, expected)
	}
}

func TestMQTTAndKafkaReadThePlainBody(t *testing.T) {
	c := dial(t, shared)
	queue := c.declare(nil)
	c.expect(204, "POST", "/bindings", map[string]any{
		"source":            "amq.topic",
		"destination_queue": queue,
		"binding_key":       queue + ".#",
	})

	fromMQTT := make(chan string, 2)
	device := shared.DialMQTT(t, queue)
	harness.WaitToken(t, device.Subscribe(queue+"/down", 1, func(_ mqtt.Client, m mqtt.Message) {
		fromMQTT <- string(m.Payload())
	}))

	want(t, "outcome", c.send(c.sender("/exchanges/amq.topic/"+queue+".down"), &amqp.Message{Value: "text"}), "accepted")
	want(t, "MQTT payload", harness.Receive(t, fromMQTT), "text")
	harness.WaitToken(t, device.Publish(queue+"/up", 1, false, "reading"))

	k := shared.DialKafka(t, kgo.ConsumeTopics(queue))
	records, err := harness.Records(soon(t), k, 2)
	harness.Must(t, err)
	want(t, "Kafka value", string(records[0].Value), "text")

	// The same headers from a Kafka producer must not make the value a string body.
	harness.Must(t, k.ProduceSync(soon(t), &kgo.Record{
		Topic:   queue,
		Value:   []byte("fake"),
		Headers: records[0].Headers,
	}).FirstErr())

	r := c.receiver(queueAddress(queue), &amqp.ReceiverOptions{Credit: 3})
	want(t, "from AMQP 1.0", c.receive(r).Value, any("text"))
	want(t, "from MQTT", string(c.receive(r).GetData()), "reading")
	want(t, "from Kafka", string(c.receive(r).GetData()), "fake")
}
