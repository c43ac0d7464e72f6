package pubsub

import (
	"cmp"
	"encoding/json"
	"slices"
	"time"
	"unicode/utf8"

	amqp10 "github.com/Azure/go-amqp"
	"github.com/eclipse/paho.golang/paho"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/protocols/amqpmessage"
)

// Outgoing is a message to publish. Only ReadJSON sets more than its payload. The settings of a Target take precedence.
type Outgoing struct {
	Payload []byte

	line        int     // of the input; 0 if it is not known
	name        string  // the routing key or MQTT topic, if Target.Name is empty
	key         *string // of the record; nil leaves it to the protocol
	headers     fieldtable.Table
	properties  properties // nil if the message has no AMQP or MQTT form
	isTombstone bool
	partition   *int32                   // of the original, if it had one
	amqp10      *amqpmessage.AMQP10Parts // nil if AMQP 0-9-1 can express the message
}

// nameIn returns the routing key or MQTT topic of the message.
func (m *Outgoing) nameIn(to *Target) string { return cmp.Or(to.Name, m.name) }

// headersFor returns the message's own headers, followed by more and by those of the target.
func (m *Outgoing) headersFor(to *Target, more ...fieldtable.Field) fieldtable.Table {
	headers := slices.DeleteFunc(slices.Concat(m.headers, more), func(f fieldtable.Field) bool {
		return slices.ContainsFunc(to.Headers, func(h [2]string) bool { return h[0] == f.Name })
	})
	for _, h := range to.Headers {
		headers = append(headers, fieldtable.Field{Name: h[0], Value: h[1]})
	}
	return headers
}

// keyHeaders returns the headers that say over AMQP or MQTT what a Kafka record says itself.
func (m *Outgoing) keyHeaders(to *Target) (headers fieldtable.Table) {
	if m.key != nil && *m.key != m.nameIn(to) {
		headers = append(headers, fieldtable.Field{Name: kernel.HeaderKey, Value: *m.key})
	}
	if m.isTombstone {
		headers = append(headers, fieldtable.Field{Name: headerTombstone, Value: true})
	}
	return headers
}

// amqpHeaders returns the headers for both versions of AMQP.
func (m *Outgoing) amqpHeaders(to *Target) fieldtable.Table {
	more := m.keyHeaders(to)
	if topic := m.properties.text(responseTopic); topic != "" {
		more = append(more, fieldtable.Field{Name: kernel.HeaderReplyToTopic, Value: topic})
	}
	if id := m.properties.text(correlationID); len(id) > kernel.MaxName {
		more = append(more, fieldtable.Field{Name: headerCorrelation, Value: []byte(id)})
	}
	return m.headersFor(to, more...)
}

// forAMQP returns the message as user may publish it.
func (m *Outgoing) forAMQP(to *Target, user string) amqp.Publishing {
	p := m.properties
	out := amqp.Publishing{
		Body:            m.Payload,
		Headers:         amqpTable(m.amqpHeaders(to)),
		ContentType:     cmp.Or(to.ContentType, p.text(contentType)),
		ContentEncoding: p.text(contentEncoding),
		ReplyTo:         p.text(replyTo),
		MessageId:       p.text(messageID),
		Type:            p.text(messageType),
		AppId:           p.text(appID),
		Expiration:      p.text(expiration),
		DeliveryMode:    cmp.Or(uint8(p.number(deliveryMode)), amqp.Persistent),
		Priority:        uint8(p.number(priority)),
	}
	if id := p.text(correlationID); len(id) <= kernel.MaxName {
		out.CorrelationId = id
	}
	if p.text(userID) == user {
		out.UserId = user
	}
	if seconds := p.number(timestamp); seconds != 0 {
		out.Timestamp = time.Unix(seconds, 0)
	}
	if to.Delay > 0 {
		out.Headers[headerDeliveryTime] = to.deliveryTime()
	}
	return out
}

// forAMQP10 returns the message as user may publish it. Application properties cannot hold tables, arrays and decimals,
// which become text.
func (m *Outgoing) forAMQP10(to *Target, user string) *amqp10.Message {
	p := m.properties
	out := &amqp10.Message{Header: durableHeader(), Data: [][]byte{m.Payload}, Annotations: amqp10.Annotations{}}
	out.Header.TTL = p.ttl()
	if n, ok := p[priority].(int64); ok {
		out.Header.Priority = uint8(n)
	}

	headers := m.amqpHeaders(to)
	if len(headers) > 0 {
		out.ApplicationProperties = make(map[string]any, len(headers))
	}
	for _, f := range headers {
		switch f.Value.(type) {
		case fieldtable.Table, fieldtable.Array, fieldtable.Decimal:
			out.ApplicationProperties[f.Name] = textOf(f.Value)
		default:
			out.ApplicationProperties[f.Name] = amqp10Value(amqpValue(f.Value))
		}
	}

	isDecoded := m.setTypedBody(out)
	if kind := p.text(messageType); kind != "" && !isDecoded {
		out.Annotations[annotationType] = kind
	}
	if to.Delay > 0 {
		out.Annotations[headerDeliveryTime] = to.deliveryTime()
	}
	if len(out.Annotations) == 0 {
		out.Annotations = nil
	}
	if len(p) > 0 || to.ContentType != "" {
		out.Properties = p.forAMQP10(to, user)
	}
	m.setAMQP10Properties(out)
	return out
}

func (p properties) forAMQP10(to *Target, user string) *amqp10.MessageProperties {
	out := &amqp10.MessageProperties{
		ContentType:     p.optional(contentType),
		ContentEncoding: p.optional(contentEncoding),
		CorrelationID:   amqp10Value(p[correlationID]),
		MessageID:       amqp10Value(p[messageID]),
		GroupID:         p.optional(appID),
	}
	if to.ContentType != "" {
		out.ContentType = &to.ContentType
	}
	if queue := p.text(replyTo); queue != "" {
		out.ReplyTo = new(amqp10Address("", queue))
	}
	if user != "" && p.text(userID) == user {
		out.UserID = []byte(user)
	}
	if seconds := p.number(timestamp); seconds != 0 {
		out.CreationTime = new(time.Unix(seconds, 0))
	}
	return out
}

// amqp10Value returns a binary in place of a string that is not UTF-8.
func amqp10Value(value any) any {
	if text, ok := value.(string); ok && !utf8.ValidString(text) {
		return []byte(text)
	}
	return value
}

func (m *Outgoing) forMQTT(to *Target) *paho.Publish {
	p := m.properties
	out := &paho.PublishProperties{ContentType: cmp.Or(to.ContentType, p.text(contentType)), ResponseTopic: p.text(responseTopic)}
	if id := p.text(correlationID); id != "" {
		out.CorrelationData = []byte(id)
	}
	if ttl := p.ttl(); ttl > 0 {
		out.MessageExpiry = new(uint32((ttl + time.Second - 1) / time.Second))
	}
	if p.number(payloadFormat) == 1 {
		out.PayloadFormat = new(byte(1))
	}

	more := append(m.keyHeaders(to), p.asHeaders(contentType, correlationID, responseTopic, priority)...)
	if n, ok := p[priority]; ok {
		more = append(more, fieldtable.Field{Name: kernel.HeaderPriorityAlias, Value: n})
	}
	for _, f := range m.headersFor(to, more...) {
		out.User.Add(f.Name, textOf(f.Value))
	}
	return &paho.Publish{Topic: m.nameIn(to), QoS: to.QoS, Retain: to.Retain, Payload: m.Payload, Properties: out}
}

func (m *Outgoing) forKafka(to *Target, topic string) *kgo.Record {
	r := &kgo.Record{Topic: topic, Value: m.Payload, Partition: anyPartition}
	if m.partition != nil && to.Key == "" {
		r.Partition = *m.partition
	}
	if m.isTombstone {
		r.Value = nil
	}
	if to.Key != "" {
		r.Key = []byte(to.Key)
	} else if m.key != nil {
		r.Key = []byte(*m.key)
	}

	more := m.properties.asHeaders(contentType)
	if kind := cmp.Or(to.ContentType, m.properties.text(contentType)); kind != "" {
		more = append(more, fieldtable.Field{Name: kernel.HeaderContentType, Value: kind})
	}
	for _, f := range m.headersFor(to, more...) {
		header := kgo.RecordHeader{Key: f.Name}
		if f.Value != nil {
			header.Value = []byte(textOf(f.Value))
		}
		r.Headers = append(r.Headers, header)
	}
	return r
}

func jsonText(value any) string {
	text, _ := json.Marshal(value) // fieldtable.JSONValue returns only JSON values
	return string(text)
}
