package pubsub

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/kernel/rules/mqttstring"
	"github.com/trivium-mq/trivium/protocols/amqpmessage"
)

// exported is a message as Message.WriteJSON or a search prints it.
type exported struct {
	Topic      string            `json:"topic"`
	Exchange   *string           `json:"exchange"`
	RoutingKey string            `json:"routing_key"`
	MQTTTopic  string            `json:"mqtt_topic"`
	Protocol   string            `json:"protocol"`
	Partition  *int32            `json:"partition"`
	Key        string            `json:"key"`
	Headers    fieldtable.Object `json:"headers"`
	Properties fieldtable.Object `json:"properties"`
	Exact      amqpmessage.Exact `json:"exact"`
	Tombstone  bool              `json:"tombstone"`
	Truncated  *bool             `json:"truncated"`
	Bytes      int               `json:"payload_bytes"`
	Payload    *string           `json:"payload"`
	Encoding   string            `json:"payload_encoding"`

	// A retained message has these in place of Properties.
	ContentType     string `json:"content_type"`
	ContentEncoding string `json:"content_encoding"`

	Others map[string]ignored `json:",embed"`
}

// ignored discards a JSON value.
type ignored struct{}

// UnmarshalJSON implements json.Unmarshaler.
func (*ignored) UnmarshalJSON([]byte) error { return nil }

// descriptiveFields are the other fields of Trivium's exports. They say where and how the original was stored.
var descriptiveFields = []string{
	"offset", "timestamp", "arrived", "state", "settled", "redelivered", "message_count", "qos", "expires_at",
	"kind", "name", "topic_kind", "due", "fingerprint", "dead_letter", "groups", "incomplete",
}

// outgoing converts the message for a publish to a target.
func (e *exported) outgoing(protocol string, to *Target) (m Outgoing, err error) {
	if m.Payload, err = e.payload(); err != nil {
		return m, err
	}
	if e.Truncated == nil && len(m.Payload) < e.Bytes { // RabbitMQ does not mark a payload that it has cut
		return m, fmt.Errorf("the payload has %d bytes, and payload_bytes is %d, so it was cut short when it was exported; "+
			"if you have shortened it yourself, remove the field payload_bytes", len(m.Payload), e.Bytes)
	}
	if err := cmp.Or(e.setProperties(&m), e.setKey(&m), e.setHeaders(&m)); err != nil {
		return m, err
	}
	if m.key == nil && e.Protocol == "" && valueOf(e.Exchange) == kernel.ExchangeTopic && e.MQTTTopic != "" {
		m.key = &e.MQTTTopic // a delivery over AMQP does not show a record key that is the topic
	}
	m.isTombstone = (m.isTombstone || e.Tombstone) && len(m.Payload) == 0
	m.partition = e.Partition
	if m.amqp10, err = e.Exact.AMQP10(); err != nil {
		return m, fmt.Errorf("exact.amqp10: %w", explainJSONError(err))
	}

	switch protocol {
	case MQTT:
		m.name = e.MQTTTopic
		if e.Exchange == nil && e.Partition == nil { // a retained message, or one that mosquitto_sub has printed
			m.name = cmp.Or(m.name, e.Topic)
		}
		return m, checkForMQTT(&m, to)
	case AMQP, AMQP10:
		m.name = cmp.Or(e.RoutingKey, e.Topic)
		if e.Exchange == nil && e.MQTTTopic != "" {
			m.name = kernel.KeyOfName(e.MQTTTopic)
		}
	}
	return m, nil
}

func (e *exported) payload() ([]byte, error) {
	switch {
	case e.Payload == nil:
		return nil, errors.New("the message has no payload")
	case valueOf(e.Truncated):
		return nil, errors.New("the payload was cut short when it was exported; export it with `trivium sub`, or replay it")
	case e.Encoding == "" || e.Encoding == "string":
		return []byte(*e.Payload), nil
	case e.Encoding != "base64":
		return nil, fmt.Errorf("payload_encoding must be string or base64, not %.40q", e.Encoding)
	}

	payload, err := base64.StdEncoding.DecodeString(*e.Payload)
	if err != nil {
		return nil, fmt.Errorf("the payload is not valid base64: %w", err)
	}
	return payload, nil
}

// original returns a value as it was before the export, unless it has been edited.
func (e *exported) original(key string, value any) (any, error) {
	originals, err := e.Exact.Originals(key, value)
	if len(originals) > 0 {
		value = originals[0]
	}
	return value, err
}

// setKey keeps the record key, unless that is only the name of the queue that the message was sent to.
func (e *exported) setKey(m *Outgoing) error {
	original, err := e.original(amqpmessage.ExactKey, e.Key)
	key := textOf(original)
	isQueueName := e.Protocol == AMQP && valueOf(e.Exchange) == "" && key == e.RoutingKey
	if key != "" && !isQueueName {
		m.key = &key
	}
	return err
}

func (e *exported) setProperties(m *Outgoing) error {
	m.properties = presentProperties(properties{contentType: e.ContentType, contentEncoding: e.ContentEncoding})
	for name, value := range e.Properties {
		if name == "headers" {
			continue
		}
		value, err := e.original(amqpmessage.ExactProperty+name, value)
		if err = cmp.Or(err, checkProperty(name, value)); err != nil {
			return err
		}
		if name == expiration {
			value = textOf(value)
		}
		m.properties[name] = value
	}

	// The export of an MQTT message has the time that was left. With none, the copy would be discarded at once.
	if e.Protocol == MQTT && m.properties[expiration] == "0" {
		delete(m.properties, expiration)
	}
	return nil
}

func checkProperty(name string, value any) error {
	_, isText := value.(string)
	switch {
	case name == payloadFormat:
		return nil
	case name == responseTopic && isText, name == correlationID && isText: // in MQTT, both may be longer than in AMQP
		return nil
	case name == expiration:
		if _, err := strconv.ParseUint(textOf(value), 10, 63); err != nil {
			return errors.New("property 'expiration' must be a number of milliseconds")
		}
	}
	return amqpmessage.SetProperty(new(amqpmessage.Properties), name, value)
}

func (e *exported) setHeaders(m *Outgoing) error {
	headers := e.Headers
	if len(headers) == 0 && e.Properties["headers"] == nil {
		return nil
	}

	if nested, ok := e.Properties["headers"].(map[string]any); ok {
		maps.Copy(nested, headers)
		headers = nested
	} else if err := checkProperty("headers", cmp.Or[any](e.Properties["headers"], map[string]any{})); err != nil {
		return err
	}
	if headers["x-headers-dropped"] == true {
		return errors.New("some headers were left out when the message was exported; replay it instead")
	}

	for _, name := range slices.Sorted(maps.Keys(headers)) {
		values, err := e.Exact.Originals(amqpmessage.ExactHeader+name, headers[name])
		if err != nil {
			return fmt.Errorf("header %.100q: %w", name, err)
		}
		if len(values) == 0 {
			table, err := fieldtable.Object{name: headers[name]}.Table()
			if err != nil {
				return err
			}
			values = []any{table[0].Value}
		}

		for _, value := range values {
			e.addHeader(m, name, value)
		}
	}
	return nil
}

// addHeader adds an exported header to m, or what the header stands for.
func (e *exported) addHeader(m *Outgoing, name string, value any) {
	isRecord := e.Partition != nil && e.Protocol == "" // as a Kafka consumer has read it
	if isRecord && takeProperty(m, name, value) {
		return
	}
	if own, isEscaped := strings.CutPrefix(name, kernel.HeaderUser); isRecord && isEscaped {
		name = own
	}

	switch {
	case name == kernel.HeaderKey:
		if m.key == nil {
			m.key = new(textOf(value))
		}
	case name == headerTombstone && value == true:
		m.isTombstone = true
	case name == headerCorrelation && e.Protocol == MQTT:
		m.properties[correlationID] = textOf(value)
	case name == kernel.HeaderReplyToTopic && e.Protocol == MQTT:
		m.properties[responseTopic] = textOf(value)
		delete(m.properties, replyTo) // the broker has derived it
	case name == kernel.HeaderDedup:
		m.headers = append(m.headers, fieldtable.Field{Name: kernel.HeaderOriginalDedup, Value: value})
	case !isLeftOut(name):
		m.headers = append(m.headers, fieldtable.Field{Name: name, Value: value})
	}
}

// takeProperty sets the text property that a header of a Kafka record stands for, and reports whether there is one.
func takeProperty(m *Outgoing, header string, value any) bool {
	for name, h := range propertyHeaders {
		if _, isSet := m.properties[name]; h == header && !isSet && checkProperty(name, value) == nil {
			m.properties[name] = value
			return true
		}
	}
	return false
}

// isLeftOut reports whether a header is the broker's note about the exported message, or would send the copy to
// somewhere that the user has not named.
func isLeftOut(header string) bool {
	switch header {
	case headerMQTTTopic, amqpmessage.HeaderRetain, amqpmessage.HeaderOriginalRetain, fieldtable.HeaderCC, "BCC",
		amqpmessage.HeaderAcquiredCount, amqpmessage.HeaderDeliveryCount, "x-stream-offset":
		return true
	}
	return kernel.IsDeathHeader(header) || strings.HasPrefix(header, kernel.HeaderReserved)
}

// checkForMQTT refuses a message for which the broker would close the connection.
func checkForMQTT(m *Outgoing, to *Target) error {
	if m.nameIn(to) == "" {
		return errors.New("the message has no mqtt_topic; give a topic as NAME")
	}
	for _, f := range m.headersFor(to, m.keyHeaders(to)...) {
		if !mqttstring.Valid([]byte(f.Name + textOf(f.Value))) {
			return fmt.Errorf("header %.100q is not text that MQTT can carry; use another protocol", f.Name)
		}
	}
	return nil
}
