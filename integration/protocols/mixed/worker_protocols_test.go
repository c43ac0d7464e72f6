package mixed

import (
	"cmp"
	"fmt"
	"net"
	"strings"

	amqp10 "github.com/Azure/go-amqp"
	"github.com/eclipse/paho.golang/paho"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/stomptest"
)

// workerProtocol is how a worker receives and publishes in one protocol.
type workerProtocol struct {
	// receive returns the first message of r.queue, and leaves no consumer behind.
	receive func(r relay) received
	// publish sends the body "copy" with all that m has to r.entry, or to r.topic if the protocol has no exchanges. It
	// returns after the confirm.
	publish func(r relay, m received)
}

// workerProtocols has every protocol. One more entry adds a protocol to the tests of copied headers, in all pairs.
var workerProtocols = map[string]workerProtocol{
	"amqp":   {receiveAMQP, republishAMQP},
	"amqp10": {receiveAMQP10, republishAMQP10},
	"mqtt":   {receiveMQTT, republishMQTT},
	"kafka":  {receiveKafka, republishKafka},
	"stomp":  {receiveSTOMP, republishSTOMP},
}

// received is a message in the hands of a worker.
type received struct {
	// headers has the headers and the text properties, for a publish in another protocol. Each value is a string, a bool
	// or an int64.
	headers map[string]any
	// native is the client library's message, which a publish in the same protocol copies whole. It may be nil.
	native any
}

func newReceived(native any) received { return received{headers: map[string]any{}, native: native} }

// set adds a header, unless its value is empty.
func (m received) set(name string, value any) {
	switch value.(type) {
	case bool, int64:
		m.headers[name] = value
	default:
		if text := fmt.Sprint(value); value != nil && text != "" {
			m.headers[name] = text
		}
	}
}

func receiveAMQP(r relay) received {
	d := get(r.t, r.ch, r.queue)
	harness.Must(r.t, d.Ack(false))

	m := newReceived(d)
	m.set("content-type", d.ContentType)
	m.set("correlation-id", d.CorrelationId)
	m.set("message-id", d.MessageId)
	for name, value := range d.Headers {
		m.set(name, value)
	}
	return m
}

func republishAMQP(r relay, m received) {
	p := amqp.Publishing{Headers: m.headers}
	if d, ok := m.native.(amqp.Delivery); ok {
		p = amqp.Publishing{
			Headers:         d.Headers,
			ContentType:     d.ContentType,
			ContentEncoding: d.ContentEncoding,
			DeliveryMode:    d.DeliveryMode,
			Priority:        d.Priority,
			CorrelationId:   d.CorrelationId,
			ReplyTo:         d.ReplyTo,
			Expiration:      d.Expiration,
			MessageId:       d.MessageId,
			Timestamp:       d.Timestamp,
			Type:            d.Type,
			UserId:          d.UserId,
			AppId:           d.AppId,
		}
	}

	p.Body = []byte("copy")
	harness.PublishConfirmed(r.t, r.ch, "amq.topic", r.entry, p)
}

func receiveAMQP10(r relay) received {
	ctx := within(r.t)
	conn, session, err := r.at.OpenAMQP10(r.t, "guest", "guest")
	harness.Must(r.t, err)
	defer conn.Close()
	receiver, err := session.NewReceiver(ctx, "/queues/"+r.queue, nil)
	harness.Must(r.t, err)
	d, err := receiver.Receive(ctx, nil)
	harness.Must(r.t, err)
	harness.Must(r.t, receiver.AcceptMessage(ctx, d))
	harness.Must(r.t, receiver.Close(ctx))

	m := newReceived(d)
	if d.Properties != nil {
		m.set("correlation-id", d.Properties.CorrelationID)
		m.set("message-id", d.Properties.MessageID)
	}
	for name, value := range d.Annotations {
		m.set(fmt.Sprint(name), value)
	}
	for name, value := range d.ApplicationProperties {
		m.set(name, value)
	}
	return m
}

func republishAMQP10(r relay, m received) {
	if d, ok := m.native.(*amqp10.Message); ok {
		p := amqp10.NewMessage([]byte("copy"))
		p.Header = d.Header
		p.Annotations = d.Annotations
		p.Properties = d.Properties
		p.ApplicationProperties = d.ApplicationProperties
		publishAMQP10(r, p)
		return
	}

	annotations := map[string]any{}
	for name, value := range m.headers {
		if strings.HasPrefix(name, "x-") {
			annotations[name] = value
		}
	}
	publishAMQP10(r, amqp10Message("copy", annotations, m.headers))
}

func amqp10Message(body string, annotations, applicationProperties map[string]any) *amqp10.Message {
	m := amqp10.NewMessage([]byte(body))
	m.ApplicationProperties = applicationProperties
	m.Annotations = amqp10.Annotations{}
	for name, value := range annotations {
		m.Annotations[name] = value
	}
	return m
}

func publishAMQP10(r relay, m *amqp10.Message) {
	conn, session, err := r.at.OpenAMQP10(r.t, "guest", "guest")
	harness.Must(r.t, err)
	defer conn.Close()

	sender, err := session.NewSender(within(r.t), "/exchanges/amq.topic/"+r.entry, nil)
	harness.Must(r.t, err)
	harness.Must(r.t, harness.SendAccepted(within(r.t), sender, m))
}

func receiveMQTT(r relay) received {
	c := connectAs(r.t, r.at, "guest", "from-"+r.queue)
	c.subscribe("$queue/"+r.queue, 1)
	d := harness.Receive(r.t, c.got)
	_, err := c.Unsubscribe(within(r.t), &paho.Unsubscribe{Topics: []string{"$queue/" + r.queue}})
	harness.Must(r.t, err)

	properties := cmp.Or(d.Properties, &paho.PublishProperties{})
	m := newReceived(properties)
	m.set("content-type", properties.ContentType)
	m.set("correlation-id", string(properties.CorrelationData))
	for _, property := range properties.User {
		m.set(property.Key, property.Value)
	}
	return m
}

func republishMQTT(r relay, m received) {
	properties, ok := m.native.(*paho.PublishProperties)
	if !ok {
		properties = &paho.PublishProperties{}
		for name, value := range m.headers {
			properties.User.Add(name, fmt.Sprint(value))
		}
	}

	p := &paho.Publish{Topic: r.entry, Payload: []byte("copy"), Properties: properties}
	connectAs(r.t, r.at, "guest", "to-"+r.queue).publish(p, 0)
}

func receiveKafka(r relay) received {
	client := r.at.DialKafka(r.t, kgo.ConsumeTopics(r.queue))
	defer client.Close()
	records, err := harness.Records(within(r.t), client, 1)
	harness.Must(r.t, err)

	m := newReceived(records[0])
	for _, h := range records[0].Headers {
		m.set(h.Key, string(h.Value))
	}
	return m
}

func republishKafka(r relay, m received) {
	record := &kgo.Record{Topic: r.topic, Value: []byte("copy")}
	if d, ok := m.native.(*kgo.Record); ok {
		record.Key = d.Key
		record.Headers = d.Headers
		record.Timestamp = d.Timestamp
	} else {
		for name, value := range m.headers {
			record.Headers = append(record.Headers, kgo.RecordHeader{Key: name, Value: fmt.Append(nil, value)})
		}
	}

	client := r.at.DialKafka(r.t)
	defer client.Close()
	harness.Must(r.t, client.ProduceSync(within(r.t), record).FirstErr())
}

func connectSTOMP(r relay) *stomptest.Client {
	conn, err := net.Dial("tcp", r.at.STOMP)
	harness.Must(r.t, err)
	r.t.Cleanup(func() { _ = conn.Close() })

	c := stomptest.NewClient(conn)
	_, err = c.Connect(within(r.t), "login", "guest", "passcode", "guest", "host", "/")
	harness.Must(r.t, err)
	return c
}

func receiveSTOMP(r relay) received {
	ctx, c := within(r.t), connectSTOMP(r)
	harness.Must(r.t, c.Call(ctx, "SUBSCRIBE", "", "id", "worker", "destination", "/amq/queue/"+r.queue))
	f, err := c.Next(ctx)
	harness.Must(r.t, err)
	harness.Must(r.t, c.Call(ctx, "UNSUBSCRIBE", "", "id", "worker"))

	m := newReceived(nil)
	for name, value := range f.Headers {
		m.set(name, value)
	}
	return m
}

func republishSTOMP(r relay, m received) {
	headers := []string{"destination", "/topic/" + r.entry}
	for name, value := range m.headers {
		// A library sets the first two itself, and the broker refuses a message-id, as RabbitMQ does.
		if name != "destination" && name != "content-length" && name != "message-id" {
			headers = append(headers, name, fmt.Sprint(value))
		}
	}
	harness.Must(r.t, connectSTOMP(r).Call(within(r.t), "SEND", "copy", headers...))
}
