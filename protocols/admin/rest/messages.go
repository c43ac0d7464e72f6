package rest

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"unicode/utf8"
)

// payloadChunk is how much of a payload is encoded at once. JSON escapes may make it six times as long.
const payloadChunk = 16 << 10

// WriteMessages responds with messages. It encodes one piece at a time, so an unread response holds little more than
// the payloads, and the request keeps only size bytes of its memory.
//
// page is nil if the response is an array. Otherwise it is a struct whose last field is a nil slice, which stands for
// the messages. payload returns the last field of a message, which must be valid UTF-8.
func WriteMessages[M any](q *Request, page any, messages []M, size int, payload func(*M) *string) error {
	q.Keep(int64(size))
	SetJSONHeaders(q.w)
	w := bufio.NewWriterSize(q.w, 32<<10)
	if page != nil {
		if err := writeUpToLastValue(w, page, "null"); err != nil {
			return err
		}
	}

	w.WriteByte('[')
	for i, m := range messages {
		if i > 0 {
			w.WriteByte(',')
		}

		text := *payload(&m)
		*payload(&m) = ""
		if err := writeUpToLastValue(w, &m, `""`); err != nil {
			return err
		}
		if writeString(w, text) != nil {
			return nil // the client has disconnected
		}
		w.WriteByte('}')
	}

	w.WriteByte(']')
	if page != nil {
		w.WriteByte('}')
	}
	_ = w.Flush() // the client has disconnected
	return nil
}

// writeUpToLastValue writes an object whose last value is empty. The caller writes that value and the closing brace.
func writeUpToLastValue(w *bufio.Writer, object any, empty string) error {
	text, err := json.Marshal(object)
	if err != nil {
		return fmt.Errorf("encode message: %w", err)
	}

	text, ok := bytes.CutSuffix(text, []byte(empty+"}"))
	if !ok {
		return fmt.Errorf("encode message: the last field of %T is not %s", object, empty)
	}
	w.Write(text)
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
