package pubsub

import (
	"encoding/base64"
	"encoding/json"
	"io"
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

// WriteJSON writes a message as one line, which ReadJSON can read. A payload that is not UTF-8 is base64-encoded.
func (m *Message) WriteJSON(w io.Writer) error {
	payload := m.Payload
	if m.encodedBody != nil {
		payload = m.encodedBody
	}

	line := struct {
		Topic      string            `json:"topic"`
		Exchange   *string           `json:"exchange,omitempty"`
		MQTTTopic  string            `json:"mqtt_topic,omitempty"`
		Partition  *int32            `json:"partition,omitempty"`
		Offset     *int64            `json:"offset,omitempty"`
		Timestamp  int64             `json:"timestamp,omitempty"`
		Key        string            `json:"key,omitempty"`
		Headers    map[string]any    `json:"headers,omitempty"`
		Properties map[string]any    `json:"properties,omitempty"`
		Exact      amqpmessage.Exact `json:"exact,omitempty"`
		Tombstone  bool              `json:"tombstone,omitempty"`
		Payload    string            `json:"payload"`
		Encoding   string            `json:"payload_encoding,omitempty"`
	}{
		Topic:      m.Topic,
		Exchange:   m.exchange,
		MQTTTopic:  m.mqttTopic,
		Partition:  m.Partition,
		Offset:     m.Offset,
		Timestamp:  m.timestamp,
		Key:        m.Key,
		Headers:    m.Headers,
		Properties: map[string]any{},
		Exact:      amqpmessage.Exact{},
		Tombstone:  m.isTombstone,
		Payload:    string(payload),
	}

	if !utf8.Valid(payload) || m.encodedBody != nil {
		line.Payload, line.Encoding = base64.StdEncoding.EncodeToString(payload), "base64"
	}
	line.Exact.AddAMQP10(m.amqp10)
	line.Exact.Add(amqpmessage.ExactKey, m.Key, m.Key)
	line.Exact.AddHeaders(m.Headers, m.fields)
	for name, value := range m.properties {
		line.Properties[name] = value
		if text, ok := value.(string); ok {
			line.Properties[name] = fieldtable.JSONValue([]byte(text))
			line.Exact.Add(amqpmessage.ExactProperty+name, line.Properties[name], text)
		}
	}

	encoder := json.NewEncoder(w)
	encoder.SetEscapeHTML(false)
	return encoder.Encode(line)
}

func messageOfAMQP(d *amqp.Delivery) *Message {
	m := &Message{Topic: d.RoutingKey, Headers: d.Headers, Payload: d.Body, fields: fieldsOf(d.Headers)}
	m.setExchange(d.Exchange)
	m.properties = presentProperties(properties{
		contentType:     d.ContentType,
		contentEncoding: d.ContentEncoding,
		correlationID:   d.CorrelationId,
		replyTo:         d.ReplyTo,
		messageID:       d.MessageId,
		messageType:     d.Type,
		userID:          d.UserId,
		appID:           d.AppId,
		expiration:      d.Expiration,
		deliveryMode:    int64(d.DeliveryMode),
		priority:        int64(d.Priority),
		timestamp:       unixSeconds(d.Timestamp),
	})
	return m
}

func messageOfAMQP10(from *amqp10.Message) *Message {
	key, _ := from.Annotations["x-routing-key"].(string)
	m := &Message{Topic: key, Headers: from.ApplicationProperties, Payload: bodyOf(from), fields: fieldsOf(from.ApplicationProperties)}
	m.Key, _ = from.Annotations[kernel.HeaderKey].(string)
	if exchange, ok := from.Annotations["x-exchange"].(string); ok {
		m.setExchange(exchange)
	}
	if topic, ok := from.Annotations[headerMQTTTopic].(string); ok {
		m.mqttTopic = topic
	}

	found := properties{}
	found[messageType], _ = from.Annotations[annotationType].(string)
	if h := from.Header; h != nil {
		found[expiration] = expirationOf(h.TTL)
		if h.Priority != defaultAMQP10Priority {
			found[priority] = int64(h.Priority)
		}
	}
	if p := from.Properties; p != nil {
		found[contentType] = valueOf(p.ContentType)
		found[contentEncoding] = valueOf(p.ContentEncoding)
		found[correlationID] = textOf(p.CorrelationID)
		found[replyTo] = queueOfAddress(valueOf(p.ReplyTo))
		found[messageID] = textOf(p.MessageID)
		found[userID] = string(p.UserID)
		found[appID] = valueOf(p.GroupID)
		found[timestamp] = unixSeconds(valueOf(p.CreationTime))
	}
	m.properties = presentProperties(found)
	return m
}

func messageOfMQTT(from *paho.Publish) *Message {
	m := &Message{Topic: from.Topic, Payload: from.Payload, Headers: map[string]any{}, mqttTopic: from.Topic}
	p := from.Properties
	if p == nil {
		return m
	}

	for _, u := range p.User {
		m.Headers[u.Key] = u.Value
		m.fields = append(m.fields, fieldtable.Field{Name: u.Key, Value: u.Value})
	}
	m.properties = presentProperties(properties{
		contentType:   p.ContentType,
		correlationID: string(p.CorrelationData),
		responseTopic: p.ResponseTopic,
		expiration:    expirationOf(time.Duration(valueOf(p.MessageExpiry)) * time.Second),
		payloadFormat: int64(valueOf(p.PayloadFormat)),
	})
	return m
}

func messageOfKafka(r *kgo.Record) *Message {
	m := &Message{
		Topic:       r.Topic,
		Key:         string(r.Key),
		Payload:     r.Value,
		Partition:   &r.Partition,
		Offset:      &r.Offset,
		Headers:     map[string]any{},
		timestamp:   r.Timestamp.UnixMilli(),
		isTombstone: r.Value == nil,
	}
	for _, h := range r.Headers {
		m.Headers[h.Key] = string(h.Value)
		m.fields = append(m.fields, fieldtable.Field{Name: h.Key, Value: amqpmessage.OriginalOf(h.Value)})
	}
	return m
}

// setExchange sets the exchange of an AMQP delivery, and the MQTT topic that follows from it.
func (m *Message) setExchange(exchange string) {
	m.exchange = &exchange
	if topic, ok := m.Headers[headerMQTTTopic].(string); ok {
		m.mqttTopic = topic
	} else if exchange == kernel.ExchangeTopic {
		m.mqttTopic = kernel.NameOfKey(m.Topic)
	}
}

// valueOf returns what p points to, or the zero value.
func valueOf[T any](p *T) (value T) {
	if p != nil {
		value = *p
	}
	return value
}
