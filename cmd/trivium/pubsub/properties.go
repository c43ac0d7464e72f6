package pubsub

import (
	"fmt"
	"maps"
	"math"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
)

// properties are those of a message in any protocol. A value is a string, which need not be UTF-8, or an int64.
type properties map[string]any

// The names of the properties. They are those of the HTTP API, apart from the last two, which only MQTT has.
const (
	contentType     = "content_type"
	contentEncoding = "content_encoding"
	correlationID   = "correlation_id"
	replyTo         = "reply_to"
	messageID       = "message_id"
	messageType     = "type"
	userID          = "user_id"
	appID           = "app_id"
	expiration      = "expiration" // milliseconds, as text
	deliveryMode    = "delivery_mode"
	priority        = "priority"
	timestamp       = "timestamp" // Unix seconds
	responseTopic   = "response_topic"
	payloadFormat   = "payload_format"
)

const (
	headerMQTTTopic       = "x-mqtt-topic"
	headerCorrelation     = "x-correlation-id" // Correlation Data that is no valid AMQP property
	headerTombstone       = "x-tombstone"
	annotationType        = "x-basic-type"
	defaultAMQP10Priority = 4
)

// propertyHeaders has the header for each property that a protocol may lack, as in docs/reference/properties.md.
var propertyHeaders = map[string]string{
	contentType:     kernel.HeaderContentType,
	contentEncoding: kernel.HeaderContentEncoding,
	correlationID:   kernel.HeaderCorrelationID,
	replyTo:         kernel.HeaderReplyTo,
	messageID:       kernel.HeaderMessageID,
	messageType:     kernel.HeaderType,
	appID:           kernel.HeaderAppID,
	priority:        kernel.HeaderPriority,
	timestamp:       kernel.HeaderTimestamp,
	responseTopic:   kernel.HeaderReplyToTopic,
}

// presentProperties removes the zero values from p, which is how the client libraries say that a property is absent.
func presentProperties(p properties) properties {
	maps.DeleteFunc(p, func(_ string, value any) bool { return value == "" || value == int64(0) })
	return p
}

func (p properties) text(name string) string {
	text, _ := p[name].(string)
	return text
}

// optional returns nil if a text property is absent.
func (p properties) optional(name string) *string {
	if text, ok := p[name].(string); ok {
		return &text
	}
	return nil
}

func (p properties) number(name string) int64 {
	n, _ := p[name].(int64)
	return n
}

// ttl returns the expiration, or 0.
func (p properties) ttl() time.Duration {
	millis, _ := strconv.ParseInt(p.text(expiration), 10, 64)
	return time.Duration(millis) * time.Millisecond
}

// asHeaders returns the properties that have a header, except for those that the protocol has itself.
func (p properties) asHeaders(except ...string) (headers fieldtable.Table) {
	if len(p) == 0 {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(p)) {
		if header, ok := propertyHeaders[name]; ok && !slices.Contains(except, name) {
			headers = append(headers, fieldtable.Field{Name: header, Value: textOf(p[name])})
		}
	}
	return headers
}

func expirationOf(ttl time.Duration) string {
	if ttl == 0 {
		return ""
	}
	return strconv.FormatInt(ttl.Milliseconds(), 10)
}

func unixSeconds(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.Unix()
}

// queueOfAddress reverses amqp10Address for a queue, and returns any other address as it is.
func queueOfAddress(address string) string {
	escaped, isQueue := strings.CutPrefix(address, "/queues/")
	if name, err := url.PathUnescape(escaped); isQueue && err == nil {
		return name
	}
	return address
}

// textOf returns a value as the bytes of a header without a type. Tables and arrays become JSON.
func textOf(value any) string {
	switch value := value.(type) {
	case nil:
		return ""
	case []byte:
		return string(value)
	case fieldtable.Table, fieldtable.Array, fieldtable.Decimal:
		return jsonText(fieldtable.JSONValue(value))
	}
	return fmt.Sprint(value)
}

// fieldsOf converts the headers of an AMQP client library, and sorts them by name.
func fieldsOf(headers map[string]any) fieldtable.Table {
	table := make(fieldtable.Table, 0, len(headers))
	for _, name := range slices.Sorted(maps.Keys(headers)) {
		table = append(table, fieldtable.Field{Name: name, Value: fieldOf(headers[name])})
	}
	return table
}

func fieldOf(value any) any {
	switch value := value.(type) {
	case nil, bool, int8, uint8, int16, uint16, int32, uint32, int64, float32, float64, string, []byte:
		return value
	case uint64:
		if value <= math.MaxInt64 {
			return int64(value)
		}
	case time.Time:
		return fieldtable.Timestamp(value.Unix())
	case amqp.Decimal:
		return fieldtable.Decimal{Scale: value.Scale, Value: uint32(value.Value)}
	case amqp.Table:
		return fieldsOf(value)
	case []any:
		array := make(fieldtable.Array, len(value))
		for i := range value {
			array[i] = fieldOf(value[i])
		}
		return array
	}
	return fmt.Sprint(value) // a type of AMQP 1.0, such as a UUID
}

// amqpTable reverses fieldsOf. Of several fields with one name, the last wins.
func amqpTable(fields fieldtable.Table) amqp.Table {
	table := make(amqp.Table, len(fields))
	for _, f := range slices.Backward(fields) { // of a repeated header, AMQP consumers get the first
		table[f.Name] = amqpValue(f.Value)
	}
	return table
}

func amqpValue(value any) any {
	switch value := value.(type) {
	case fieldtable.Timestamp:
		return time.Unix(int64(value), 0)
	case fieldtable.Decimal:
		return amqp.Decimal{Scale: value.Scale, Value: int32(value.Value)}
	case fieldtable.Table:
		return amqpTable(value)
	case fieldtable.Array:
		array := make([]any, len(value))
		for i := range value {
			array[i] = amqpValue(value[i])
		}
		return array
	}
	return value
}
