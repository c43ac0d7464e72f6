package predicate

import (
	"bytes"
	"encoding/hex"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// The header of W3C Trace Context, section 3.2, is "version-traceid-parentid-flags".
const (
	traceHeader   = "traceparent"
	traceIDDigits = 32
)

// parseTraceID returns the trace ID of a traceparent, or text itself if it is a trace ID.
func parseTraceID(text string) ([]byte, error) {
	id := text
	if parts := strings.Split(text, "-"); len(parts) >= 4 {
		id = parts[1]
	}
	if _, err := hex.DecodeString(id); err != nil || len(id) != traceIDDigits {
		return nil, invalid("a trace must be a traceparent or a trace ID of %d hexadecimal digits", traceIDDigits)
	}
	return []byte(id), nil
}

func hasTraceID(v *kernel.View, id []byte) bool {
	value, _ := v.Header(traceHeader)
	_, rest, _ := bytes.Cut(value, []byte("-"))
	found, _, _ := bytes.Cut(rest, []byte("-"))
	return bytes.EqualFold(found, id)
}
