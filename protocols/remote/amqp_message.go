package remote

import (
	"fmt"
	"maps"
	"slices"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/shovel"
	"github.com/trivium-mq/trivium/protocols/amqp"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

// textProperty is a text property in the forms of the client library and of the adapter.
type textProperty struct {
	name   string // in dest-publish-properties
	flag   uint16
	client *string
	wire   *[]byte
}

func textProperties(m *amqp091.Publishing, p *wire.Properties) []textProperty {
	return []textProperty{
		{"content_type", wire.HasContentType, &m.ContentType, &p.ContentType},
		{"content_encoding", wire.HasContentEncoding, &m.ContentEncoding, &p.ContentEncoding},
		{"correlation_id", wire.HasCorrelationID, &m.CorrelationId, &p.CorrelationID},
		{"reply_to", wire.HasReplyTo, &m.ReplyTo, &p.ReplyTo},
		{"expiration", wire.HasExpiration, &m.Expiration, &p.Expiration},
		{"message_id", wire.HasMessageID, &m.MessageId, &p.MessageID},
		{"type", wire.HasType, &m.Type, &p.Type},
		{"user_id", wire.HasUserID, &m.UserId, &p.UserID},
		{"app_id", wire.HasAppID, &m.AppId, &p.AppID},
	}
}

// viewOfAMQP converts a message to a stored record.
func viewOfAMQP(exchange, key string, m *amqp091.Publishing) (*kernel.View, error) {
	p := wire.Properties{DeliveryMode: m.DeliveryMode, Priority: m.Priority}
	for _, t := range textProperties(m, &p) {
		if *t.client != "" {
			p.Flags |= t.flag
			*t.wire = []byte(*t.client)
		}
	}
	if m.DeliveryMode != 0 {
		p.Flags |= wire.HasDeliveryMode
	}
	if m.Priority != 0 {
		p.Flags |= wire.HasPriority
	}
	if !m.Timestamp.IsZero() {
		p.Flags |= wire.HasTimestamp
		p.Timestamp = uint64(m.Timestamp.Unix())
	}
	if len(m.Headers) > 0 {
		p.Flags |= wire.HasHeaders
		p.Headers = wire.AppendTable(nil, wireValue(m.Headers).(wire.Table))[4:] // without its length
		if _, err := wire.ReadTable(p.Headers); err != nil {
			return nil, fmt.Errorf("invalid headers: %w", err)
		}
	}
	r, err := amqp.Mapper{}.Decode(exchange, key, &p, m.Body)
	if err != nil {
		return nil, err
	}
	return shovel.NewView(r, true)
}

// amqpOf converts a record to a message, and returns where it was published.
func amqpOf(from *shovel.Message) (exchange, key string, m amqp091.Publishing, err error) {
	exchange, key, p := amqp.Mapper{}.Encode(from.View, from.Topic)
	m = amqp091.Publishing{Body: from.View.Value, Priority: p.Priority}
	for _, t := range textProperties(&m, &p) {
		*t.client = string(*t.wire)
	}
	if p.Has(wire.HasDeliveryMode) {
		m.DeliveryMode = p.DeliveryMode
	}
	if p.Has(wire.HasTimestamp) {
		m.Timestamp = time.Unix(int64(p.Timestamp), 0)
	}
	table, err := wire.ReadTable(p.Headers)
	m.Headers = clientValue(table).(amqp091.Table)
	return exchange, key, m, err
}

// wireValue converts a field value of the client library to one of the adapter.
func wireValue(v any) any {
	switch v := v.(type) {
	case amqp091.Table:
		table := make(wire.Table, 0, len(v))
		for _, name := range slices.Sorted(maps.Keys(v)) {
			table = append(table, wire.Field{Name: name, Value: wireValue(v[name])})
		}
		return table
	case []any:
		array := make(wire.Array, len(v))
		for i := range v {
			array[i] = wireValue(v[i])
		}
		return array
	case amqp091.Decimal:
		return wire.Decimal{Scale: v.Scale, Value: uint32(v.Value)}
	case time.Time:
		return wire.Timestamp(v.Unix())
	}
	return v
}

// clientValue converts a field value of the adapter, or a JSON value, to one of the client library.
func clientValue(v any) any {
	switch v := v.(type) {
	case wire.Table:
		table := make(amqp091.Table, len(v))
		for _, f := range slices.Backward(v) { // the first of a name counts
			table[f.Name] = clientValue(f.Value)
		}
		return table
	case map[string]any:
		table := make(amqp091.Table, len(v))
		for name, value := range v {
			table[name] = clientValue(value)
		}
		return table
	case wire.Array:
		return clientValue([]any(v))
	case []any:
		array := make([]any, len(v))
		for i := range v {
			array[i] = clientValue(v[i])
		}
		return array
	case wire.Decimal:
		return amqp091.Decimal{Scale: v.Scale, Value: int32(v.Value)}
	case wire.Timestamp:
		return time.Unix(int64(v), 0)
	}
	return v
}

// Annotate implements shovel.Protocols. The headers are those of RabbitMQ's shovel.
func (Protocols) Annotate(spec *shovel.Spec, cluster string, from *shovel.Message) error {
	exchange, key, m, err := amqpOf(from)
	if err != nil {
		return err
	}
	if err := setProperties(&m, spec); err != nil {
		return err
	}
	if spec.TimestampHeader {
		m.Headers["x-shovelled-timestamp"] = kernel.Now().Unix()
	}
	if spec.ForwardHeaders {
		entry := amqp091.Table{"shovelled-by": cluster, "shovel-type": "dynamic", "shovel-name": spec.Name, "shovel-vhost": spec.Tenant}
		for side, e := range map[string]*shovel.Endpoint{"src": &spec.Source, "dest": &spec.Target} {
			if e.Queue != "" {
				entry[side+"-queue"] = e.Queue
			} else if e.Exchange != nil {
				entry[side+"-exchange"] = *e.Exchange
			}
		}
		earlier, _ := m.Headers["x-shovelled"].([]any)
		m.Headers["x-shovelled"] = append([]any{entry}, earlier...)
	}
	from.View, err = viewOfAMQP(exchange, key, &m)
	return err
}

// setProperties applies dest-publish-properties. A shovel must not pose as another user.
func setProperties(m *amqp091.Publishing, spec *shovel.Spec) error {
	values, err := decodeObject(spec.Properties)
	if err != nil {
		return err
	}
	for _, t := range textProperties(m, new(wire.Properties)) {
		if value, ok := values[t.name]; ok {
			*t.client = fmt.Sprint(value)
		}
	}
	if _, ok := values["user_id"]; ok && spec.User != "" && m.UserId != spec.User && !spec.Target.Remote() {
		return fmt.Errorf("user_id is set to '%s', but the shovel's user is '%s'", m.UserId, spec.User)
	}
	if n, ok := values["delivery_mode"].(int64); ok {
		m.DeliveryMode = uint8(n)
	}
	if n, ok := values["priority"].(int64); ok {
		m.Priority = uint8(n)
	}
	if n, ok := values["timestamp"].(int64); ok {
		m.Timestamp = time.Unix(n, 0)
	}
	return nil
}
