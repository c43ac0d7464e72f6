package objects

import (
	"encoding/json"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
	"github.com/trivium-mq/trivium/protocols/amqpmessage"
)

const (
	// messagesMemory is reserved before messages are read. It covers the messages and the read buffer.
	messagesMemory = 32 << 20
	// messageBytes is the memory of a listed message without its payload, keys and properties.
	messageBytes = 256
)

// describeRecord returns a record as an AMQP consumer would get it. It encodes the properties at
// once, because a decoded header table may be sixty times as large as its text.
func describeRecord(s *request.Backend, v *kernel.View, topic string) (exchange, key string, properties json.RawMessage) {
	exchange, key, values := amqpmessage.ToJSON(v, topic)
	properties, _ = json.Marshal(values) // ToJSON returns only JSON values
	return exchange, key, properties
}

// writeMessages responds with messages through rest.WriteMessages. memory estimates the bytes of one message, and the
// request keeps the sum reserved while it writes.
func writeMessages[M any](c *request.HTTPCaller, page any, messages []M, memory func(*M) int, payload func(*M) *string) error {
	size := 0
	for i := range messages {
		size += memory(&messages[i])
	}
	return rest.WriteMessages(c.Request, page, messages, size, payload)
}
