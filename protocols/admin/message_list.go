package admin

import (
	"bufio"
	"encoding/json"
	"fmt"
	"unicode/utf8"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/amqpmessage"
)

const (
	// messagesMemory is reserved before messages are read, for them and for the read buffer.
	messagesMemory = 32 << 20
	// messageBytes is the memory of a listed message without its payload, keys and properties.
	messageBytes = 256
	// payloadChunk is how much of a payload is encoded at once. JSON escapes may make it six
	// times as long.
	payloadChunk = 16 << 10
)

// listedMessage is a message in a response. Its JSON form lacks the payload.
type listedMessage interface {
	payloadText() string
	memory() int
}

// describeRecord returns a record as an AMQP consumer would get it. It encodes the properties at
// once, because a decoded header table may be sixty times as large as its text.
func (s *Server) describeRecord(v *kernel.View, topic string) (exchange, key string, properties json.RawMessage) {
	exchange, key, values := amqpmessage.ToJSON(v, topic)
	properties, _ = json.Marshal(values) // ToJSON returns only JSON values
	return exchange, key, properties
}

// writeMessages responds with an array of messages. If others is not nil, the response is that
// object with the array as its member "messages". It encodes one piece at a time, so an unread
// response holds little more than the payloads.
func writeMessages[M listedMessage](c *call, messages []M, others fields) error {
	size := 0
	for _, m := range messages {
		size += m.memory()
	}

	c.keep(int64(size))
	setJSONHeaders(c.w)
	w := bufio.NewWriterSize(c.w, 32<<10)
	if others != nil {
		if err := openMember(w, others, "messages"); err != nil {
			return err
		}
	}

	w.WriteByte('[')
	for i, m := range messages {
		if i > 0 {
			w.WriteByte(',')
		}
		if err := openMember(w, m, "payload"); err != nil {
			return err
		}
		if writeString(w, m.payloadText()) != nil {
			return nil // the client has disconnected
		}
		w.WriteByte('}')
	}

	w.WriteByte(']')
	if others != nil {
		w.WriteByte('}')
	}
	_ = w.Flush() // the client has disconnected
	return nil
}

// openMember writes the members of a non-empty object and the name of one more. The caller writes
// its value and the closing brace.
func openMember(w *bufio.Writer, object any, name string) error {
	b, err := json.Marshal(object)
	if err != nil {
		return fmt.Errorf("encode message: %w", err)
	}
	w.Write(b[:len(b)-1])
	fmt.Fprintf(w, ",%q:", name)
	return nil
}

// writeString writes valid UTF-8 as a JSON string.
func writeString(w *bufio.Writer, s string) error {
	w.WriteByte('"')
	for s != "" {
		n := min(len(s), payloadChunk)
		for n < len(s) && !utf8.RuneStart(s[n]) {
			n++
		}
		quoted, _ := json.Marshal(s[:n]) // a string is always encoded
		if _, err := w.Write(quoted[1 : len(quoted)-1]); err != nil {
			return err
		}
		s = s[n:]
	}
	return w.WriteByte('"')
}
