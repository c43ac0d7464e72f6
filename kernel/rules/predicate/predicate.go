// Package predicate selects stored messages by text, key, topic, trace, header, JSON field and time, or by an
// expression over those. Searches, moves, replays and shovels share it. It does no I/O.
package predicate

import (
	"bytes"
	"encoding/binary"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/binaryheader"
)

// Limits of a Spec, which bound the work for one record.
const (
	maxConditions = 8    // of headers, and of JSON fields
	maxTextBytes  = 1024 // of each string
)

// keptBufferBytes limits the buffer that a Predicate keeps between messages.
const keptBufferBytes = 1 << 20

// Spec is the serializable form of a predicate. A message matches if all conditions that are set
// hold, so the zero Spec matches every message.
type Spec struct {
	// Text occurs in the payload, the record key, the routing key or the value of a header.
	Text string `json:"text,omitempty"`
	// IgnoreCase compares Text in lower case.
	IgnoreCase bool `json:"ignore_case,omitempty"`
	// Key equals the record key or the routing key.
	Key string `json:"key,omitempty"`
	// Topic is an MQTT filter that matches the topic to which the message was published. Unlike the key, a
	// publisher cannot forge that.
	Topic string `json:"topic,omitempty"`
	// Trace is a W3C traceparent or its trace ID. The traceparent header has the same trace ID.
	Trace string `json:"trace,omitempty"`
	// Headers name headers, or properties by their stored names, such as "message-id".
	Headers []Condition `json:"headers,omitempty"`
	// Fields name values in a JSON payload by paths such as "order.items.0.sku". The element "*"
	// stands for any member or array element, and a backslash escapes the next character.
	Fields []Condition `json:"fields,omitempty"`
	// Where is an expression in the spelling of SQL's WHERE, such as "value > 80 or kind = 'vibration'". It must be
	// true, and not unknown.
	Where string `json:"where,omitempty"`
	// Since and Until bound the record's timestamp in Unix milliseconds. Since is inclusive, Until
	// is exclusive, and 0 is no bound.
	Since int64 `json:"since,omitempty"`
	Until int64 `json:"until,omitempty"`
}

// IsZero reports whether s has no condition.
func (s Spec) IsZero() bool {
	return s.Text == "" && s.Key == "" && s.Topic == "" && s.Trace == "" && s.Where == "" &&
		len(s.Headers) == 0 && len(s.Fields) == 0 && s.Since == 0 && s.Until == 0
}

func invalid(format string, args ...any) error {
	return kernel.NewError(kernel.CodeInvalid, format, args...)
}

func (s Spec) validate() error {
	if s.Until != 0 && s.Until <= s.Since {
		return invalid("the time range is empty: until must be later than since")
	}

	if s.Topic != "" && kernel.CheckFilter(s.Topic) != nil {
		return invalid("the topic must be an MQTT filter, in which + fills a whole level and # the last one")
	}

	texts := []string{s.Text, s.Key, s.Topic, s.Trace}
	for _, conditions := range [][]Condition{s.Headers, s.Fields} {
		if len(conditions) > maxConditions {
			return invalid("a filter can have at most %d headers and %d JSON fields", maxConditions, maxConditions)
		}
		for _, c := range conditions {
			if err := c.validate(); err != nil {
				return err
			}
			texts = append(texts, c.Name)
			if c.Value != nil {
				texts = append(texts, *c.Value)
			}
		}
	}

	for _, text := range texts {
		if len(text) > maxTextBytes || !utf8.ValidString(text) {
			return invalid("each text of a filter must be UTF-8 of at most %d bytes", maxTextBytes)
		}
	}
	return nil
}

// Predicate is a compiled Spec. It is not safe for concurrent use.
type Predicate struct {
	// Undecoded counts the messages that met all other conditions, but whose payload could not be examined: it was no
	// JSON for a condition on a field, or damaged or oversized gzip.
	Undecoded int64
	// Inflated counts the bytes that Match has decompressed.
	Inflated int64

	spec    Spec
	text    []byte
	trace   []byte
	headers []header
	fields  []field
	where   node // nil without Spec.Where
	current candidate
	lower   []byte // buffer for IgnoreCase
	decoded []byte // buffer for the data of a binary header
}

// Compile checks and compiles s, which must not change afterwards. Errors: CodeInvalid.
func Compile(s Spec) (*Predicate, error) {
	if err := s.validate(); err != nil {
		return nil, err
	}

	p := &Predicate{spec: s, text: []byte(s.Text)}
	if s.IgnoreCase {
		p.text = appendLower(nil, p.text)
	}
	if s.Trace != "" {
		var err error
		if p.trace, err = parseTraceID(s.Trace); err != nil {
			return nil, err
		}
	}

	for _, c := range s.Headers {
		p.headers = append(p.headers, header{name: unescapeOperators.Replace(c.Name), comparison: compileComparison(c)})
	}
	for _, c := range s.Fields {
		f, err := compileField(c)
		if err != nil {
			return nil, err
		}
		p.fields = append(p.fields, f)
	}

	if s.Where != "" {
		var err error
		if p.where, err = compileWhere(s.Where); err != nil {
			return nil, err
		}
	}
	return p, nil
}

// Match reports whether v satisfies the predicate. It does not retain v, and allocates only to
// resolve escape sequences in JSON, to decompress a payload, and for dead letters.
func (p *Predicate) Match(v *kernel.View) bool {
	s := &p.spec
	if (s.Since != 0 && v.Timestamp < s.Since) || (s.Until != 0 && v.Timestamp >= s.Until) {
		return false
	}
	if s.Key != "" && !anyKey(v, func(key string) bool { return key == s.Key }) {
		return false
	}
	if s.Topic != "" && !anyTopic(v, func(topic string) bool { return matchesFilter(s.Topic, topic) }) {
		return false
	}
	if p.trace != nil && !hasTraceID(v, p.trace) {
		return false
	}

	for i := range p.headers {
		if !anyHeader(v, p.headers[i].name, p.headers[i].matchText) {
			return false
		}
	}

	p.current.reset(v)
	matches := p.hasTextAndFields(&p.current) && p.meetsWhere(&p.current)
	p.Inflated += p.current.inflated
	p.current.reset(nil)
	return matches
}

func (p *Predicate) hasTextAndFields(m *candidate) bool {
	if len(p.text) == 0 && len(p.fields) == 0 {
		return true
	}

	payload, isWhole := m.payload()
	document := asJSON(payload)
	hasText := len(p.text) == 0 || p.contains(payload) || p.hasEscapedText(document) || p.hasTextBesidePayload(m.view)
	if hasText && p.hasFields(document) {
		return true
	}
	if !isWhole || (hasText && document == nil) {
		p.Undecoded++
	}
	return false
}

func (p *Predicate) hasFields(document []byte) bool {
	for i := range p.fields {
		f := &p.fields[i]
		if !f.path.any(document, f.matchField) {
			return false
		}
	}
	return true
}

func (p *Predicate) meetsWhere(m *candidate) bool {
	if p.where == nil {
		return true
	}

	result := p.where.evaluate(m)
	if result == unknown && m.isUndecoded() {
		p.Undecoded++
	}
	return result == yes
}

// anyKey reports whether the record key or a routing key of a message matches, now or before it died.
func anyKey(v *kernel.View, matches func(key string) bool) bool {
	if v.Key != nil && matches(stringOf(v.Key)) {
		return true
	}
	if !v.IsBrokerEncoded() {
		return false
	}
	if route, ok := v.Header(kernel.HeaderRoute); ok && matches(stringOf(route)) {
		return true
	}
	return diedWith(v, func(_, routingKey string) bool { return matches(routingKey) })
}

// header is a condition on a header.
type header struct {
	name string
	comparison
}

var unescapeOperators = strings.NewReplacer(`\=`, "=", `\!`, "!", `\<`, "<", `\>`, ">")

// anyHeader reports whether a header with the name that users know has a value that matches.
func anyHeader(v *kernel.View, wanted string, matches func(value string) bool) bool {
	// Consumers get the broker's note under this name, in place of what the publisher has sent.
	if wanted == kernel.HeaderStatedTopic && v.IsBrokerEncoded() {
		if topic, ok := v.Header(kernel.HeaderMQTTTopic); ok {
			return matches(stringOf(topic))
		}
	}

	for headers := v.Headers(); ; {
		name, value, ok := headers.Next()
		if !ok {
			return false
		}
		if v.IsBrokerEncoded() {
			name = bytes.TrimPrefix(name, []byte(kernel.HeaderUser))
		}
		if kernel.HeaderHasName(stringOf(name), wanted) && matches(stringOf(value)) {
			return true
		}
	}
}

func (p *Predicate) hasTextBesidePayload(v *kernel.View) bool {
	if p.contains(v.Key) {
		return true
	}
	for headers := v.Headers(); ; {
		name, value, ok := headers.Next()
		if !ok {
			return false
		}
		if v.IsBrokerEncoded() && binaryheader.Is(stringOf(name)) {
			p.decoded = binaryheader.Decode(p.decoded, value)
			value = p.decoded
		}
		if p.contains(value) && (!v.IsBrokerEncoded() || isPublishersText(name)) {
			return true
		}
	}
}

// isPublishersText reports whether a header of a broker-encoded record holds text that the
// publisher sent, rather than the broker's own notes, such as an expiry time.
func isPublishersText(name []byte) bool {
	return !bytes.HasPrefix(name, []byte(kernel.HeaderReserved)) || bytes.HasPrefix(name, []byte(kernel.HeaderUser)) ||
		string(name) == kernel.HeaderRoute || string(name) == kernel.HeaderMQTTTopic || binaryheader.Is(stringOf(name))
}

func (p *Predicate) contains(b []byte) bool {
	if p.spec.IgnoreCase {
		p.lower = appendLower(p.lower[:0], b)
		b = p.lower
		if cap(p.lower) > keptBufferBytes { // a shovel's filter lives long
			p.lower = nil
		}
	}
	return bytes.Contains(b, p.text)
}

// appendLower appends b in lower case. It copies bytes that are not UTF-8.
func appendLower(dst, b []byte) []byte {
	for i := 0; i < len(b); {
		if len(b)-i >= 8 {
			if word := binary.LittleEndian.Uint64(b[i:]); word&highBits == 0 {
				dst = binary.LittleEndian.AppendUint64(dst, lowerASCII(word))
				i += 8
				continue
			}
		}

		c := b[i]
		if c >= utf8.RuneSelf {
			if r, n := utf8.DecodeRune(b[i:]); n > 1 {
				dst = utf8.AppendRune(dst, unicode.ToLower(r))
				i += n
				continue
			}
		} else if 'A' <= c && c <= 'Z' {
			c += 'a' - 'A'
		}
		dst = append(dst, c)
		i++
	}
	return dst
}

// The lowest and the highest bit of each byte of a word.
const (
	lowBits  = 0x0101010101010101
	highBits = 0x80 * lowBits
)

// lowerASCII converts eight ASCII characters to lower case at once.
func lowerASCII(word uint64) uint64 {
	// Each sum sets the high bit of a byte if the condition holds for it.
	atLeastA := word + (0x80-'A')*lowBits
	aboveZ := word + (0x7f-'Z')*lowBits
	upper := atLeastA &^ aboveZ & highBits
	return word | upper>>2 // 0x20 is the difference between the cases
}
