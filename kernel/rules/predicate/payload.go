package predicate

import (
	"bytes"
	"compress/gzip"
	"io"
	"unicode/utf8"

	"github.com/tidwall/gjson"

	"github.com/trivium-mq/trivium/kernel"
)

// maxInflatedBytes is how much of a gzip payload is examined. It is the default size limit of a message.
const maxInflatedBytes = 16 << 20

var (
	gzipMagic     = []byte{0x1f, 0x8b, 0x08}
	byteOrderMark = []byte("\uFEFF")
)

// candidate is the message that a Predicate examines. It decompresses and validates the payload when a condition first
// needs that, and only once.
type candidate struct {
	view *kernel.View
	gzip *gzip.Reader // kept from one message to the next

	content     []byte
	isRead      bool // content and isWhole are set
	isWhole     bool
	isValidated bool // isJSON is set
	isJSON      bool
	inflated    int64 // the bytes that were decompressed
}

// reset begins another message, which may be nil.
func (m *candidate) reset(v *kernel.View) { *m = candidate{view: v, gzip: m.gzip} }

// payload returns the content of a gzip payload, and any other payload as it is. isWhole is false if the content is
// damaged or too large. The result then has the part that could be read.
func (m *candidate) payload() (content []byte, isWhole bool) {
	if !m.isRead {
		m.isRead = true
		m.content, m.isWhole = m.inflate(m.view.Value)
	}
	return m.content, m.isWhole
}

func (m *candidate) inflate(payload []byte) (content []byte, isWhole bool) {
	if !bytes.HasPrefix(payload, gzipMagic) {
		return payload, true
	}

	if m.gzip == nil {
		m.gzip = new(gzip.Reader)
	}
	if m.gzip.Reset(bytes.NewReader(payload)) != nil {
		return payload, false
	}
	content, err := io.ReadAll(io.LimitReader(m.gzip, maxInflatedBytes+1))
	m.inflated = int64(len(content))
	return content, err == nil && len(content) <= maxInflatedBytes
}

// validJSON returns the payload if all of it is one JSON value in UTF-8, and otherwise nil.
func (m *candidate) validJSON() []byte {
	content, isWhole := m.payload()
	if !m.isValidated {
		m.isValidated = true
		m.isJSON = isWhole && gjson.ValidBytes(bytes.TrimPrefix(content, byteOrderMark)) && utf8.Valid(content)
	}

	if !m.isJSON {
		return nil
	}
	return content
}

// isUndecoded reports whether a condition has needed the payload, and could not read it.
func (m *candidate) isUndecoded() bool {
	return (m.isRead && !m.isWhole) || (m.isValidated && !m.isJSON)
}

// asJSON returns a payload from its first bracket on, or nil if it does not begin like a JSON object or array.
func asJSON(payload []byte) []byte {
	payload = bytes.TrimLeft(bytes.TrimPrefix(payload, byteOrderMark), " \t\r\n")
	if len(payload) == 0 || (payload[0] != '{' && payload[0] != '[') {
		return nil
	}
	return payload
}

// hasEscapedText reports whether the text occurs in a string of a JSON payload once its escape sequences are resolved.
func (p *Predicate) hasEscapedText(payload []byte) bool {
	if bytes.IndexByte(payload, '\\') < 0 {
		return false
	}

	start, hasEscape := -1, false // of the string that is open
	for i := 0; i < len(payload); i++ {
		switch c := payload[i]; {
		case c == '\\':
			hasEscape = true
			i++
		case c != '"':
		case start < 0:
			start, hasEscape = i, false
		case hasEscape && p.contains([]byte(gjson.Parse(stringOf(payload[start:i+1])).Str)):
			return true
		default:
			start = -1
		}
	}
	return false
}
