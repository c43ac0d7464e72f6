package wire

import "cmp"

// Header is the header section of a message (section 3.2.1).
type Header struct {
	Durable       bool
	Priority      Optional
	TTL           Optional // milliseconds
	FirstAcquirer bool
	DeliveryCount uint32
}

// Append appends the section.
func (h *Header) Append(b []byte) []byte {
	b, list := Begin(AppendKind(b, KindHeader))
	b = AppendBool(b, h.Durable)
	if h.Priority.Set {
		b = AppendUbyte(b, uint8(h.Priority.Value))
	} else {
		b = AppendNull(b)
	}
	b = appendOptional(b, h.TTL)
	b = AppendBool(b, h.FirstAcquirer)
	b = AppendUint(b, h.DeliveryCount)
	return EndList(b, list, 5)
}

// The indexes of Properties.
const (
	MessageID = iota
	UserID
	To
	Subject
	ReplyTo
	CorrelationID
	ContentType
	ContentEncoding
	AbsoluteExpiryTime
	CreationTime
	GroupID
	GroupSequence
	ReplyToGroupID
)

// Properties is the properties section of a message (section 3.2.4).
type Properties [ReplyToGroupID + 1]Value

// PropertyNames are the names that the standard gives the fields of Properties.
var PropertyNames = [len(Properties{})]string{
	"message-id", "user-id", "to", "subject", "reply-to", "correlation-id", "content-type", "content-encoding",
	"absolute-expiry-time", "creation-time", "group-id", "group-sequence", "reply-to-group-id",
}

// Append appends the section, or nothing if all fields are absent.
func (p *Properties) Append(b []byte) []byte {
	count := len(p)
	for count > 0 && p[count-1].IsNull() {
		count--
	}
	if count == 0 {
		return b
	}

	b, list := Begin(AppendKind(b, KindProperties))
	for _, v := range p[:count] {
		b = AppendValue(b, v)
	}
	return EndList(b, list, count)
}

// Message is a parsed message (section 3.2). All slices alias the payload.
type Message struct {
	Header      Header
	Annotations Value // the map of message annotations
	Properties  Properties
	Application Value // the map of application properties

	// These are whole sections as they were received.
	PropertiesSection, ApplicationSection, Body, Footer []byte

	// BodyValue is the value inside the body's section if the body has exactly one section. BodyKind is the kind of the
	// body's sections.
	BodyValue Value
	BodyKind  Kind
}

// Parse parses a message into m, and checks its sections and their order. The broker does not read the body, so only
// the kinds and boundaries of body sections are checked, unless the body may hide another section (see hidden.go). A
// message without a body is accepted, because several clients send such messages. Delivery annotations are for the next
// hop and are dropped.
func (m *Message) Parse(payload []byte) error {
	if err := m.parse(payload, true); err != nil {
		return err
	}
	return checkHiddenSections(m.Body, fullEffort)
}

// ParseTrusted parses sections that Parse has accepted before. It does not check their values again.
func (m *Message) ParseTrusted(payload []byte) error { return m.parse(payload, false) }

// ParseRequest parses a management request. RabbitMQ's Python client sends the body first, so, as in RabbitMQ, the
// sections may have any order. The last section of each kind counts, and only an amqp-value is a body.
func (m *Message) ParseRequest(payload []byte) error {
	*m = Message{}
	for len(payload) > 0 {
		section, rest, err := Cut(payload)
		if err != nil {
			return err
		}
		payload = rest

		kind, value := section.Kind()
		if err := cmp.Or(checkSection(kind, value), m.section(kind, section, value)); err != nil {
			return err
		}
		if kind == KindValue {
			m.Body, m.BodyValue, m.BodyKind = section, value, kind
		}
	}
	return nil
}

// IsBody reports whether body consists only of body sections, and has at most the given number of them. Its cost is
// bounded, so it also reports false for a body that is too large to rule out a hidden section.
func IsBody(body []byte, sections int) bool {
	b, first := body, Unknown
	for ; len(b) > 0 && sections > 0; sections-- {
		section, rest, err := Cut(b)
		if err != nil {
			return false
		}
		b = rest

		kind, value := section.Kind()
		follows := first == Unknown || (kind == first && kind != KindValue)
		if !kind.isBody() || !follows || checkBody(kind, value) != nil {
			return false
		}
		first = kind
	}
	return len(b) == 0 && first != Unknown && checkHiddenSections(body, boundedEffort) == nil
}

func (k Kind) isBody() bool { return k >= KindData && k <= KindValue }

func (m *Message) parse(payload []byte, check bool) error {
	*m = Message{}
	previous := Unknown
	bodyStart := 0

	for rest := payload; len(rest) > 0; {
		start := len(payload) - len(rest)
		section, after, err := Cut(rest)
		if err != nil {
			return err
		}
		rest = after

		kind, value := section.Kind()
		isBody := kind.isBody()
		continuesBody := kind == previous && (kind == KindData || kind == KindSequence)
		inOrder := kind > previous && (!isBody || m.Body == nil)
		if kind < KindHeader || kind > KindFooter || (!inOrder && !continuesBody) {
			return malformed("a message has %v in the wrong place", kind)
		}
		previous = kind

		if check {
			if err := checkSection(kind, value); err != nil {
				return err
			}
		}
		if err := m.section(kind, section, value); err != nil {
			return err
		}
		if continuesBody {
			m.Body, m.BodyValue = payload[bodyStart:start+len(section)], nil
		} else if isBody {
			m.Body, m.BodyValue, m.BodyKind, bodyStart = section, value, kind, start
		}
	}
	return nil
}

// checkSection checks the value inside a section.
func checkSection(kind Kind, value Value) error {
	if kind.isBody() {
		return checkBody(kind, value)
	}
	if err := value.Check(); err != nil {
		return err
	}
	if kind == KindMessageAnnotations || kind == KindFooter {
		return checkAnnotationKeys(value)
	}
	return nil
}

func checkBody(kind Kind, value Value) error {
	if _, isBinary := value.Binary(); kind == KindData && !isBinary {
		return malformed("a data section is not a binary")
	}
	if kind == KindSequence {
		return value.List().err
	}
	return nil
}

// checkAnnotationKeys allows the symbols and ulongs of section 3.2.10, and the strings that some clients
// send. Other keys crash receivers that put annotations into a hash table.
func checkAnnotationKeys(annotations Value) error {
	for pairs := annotations.Map(); pairs.More(); pairs.Next() {
		key := pairs.Next().Node()
		_, isText := key.Text()
		isUlong := key.code == codeUlong0 || key.code == codeSmallUlong || key.code == codeUlong
		if !isText && !isUlong {
			return malformed("the key of an annotation has format code 0x%02x, want a symbol, a string or a ulong", key.code)
		}
	}
	return nil
}

// section keeps a section that is not a part of the body.
func (m *Message) section(kind Kind, section []byte, value Value) error {
	switch kind {
	case KindHeader:
		f := fields{value.List()}
		m.Header = Header{
			Durable:       f.bool(),
			Priority:      f.optional(),
			TTL:           f.optional(),
			FirstAcquirer: f.bool(),
			DeliveryCount: f.uint(0),
		}
		return f.err
	case KindMessageAnnotations:
		m.Annotations = value
		return value.Map().err
	case KindProperties:
		m.PropertiesSection = section
		list := value.List()
		for i := range m.Properties {
			m.Properties[i] = list.Next()
		}
		return list.err
	case KindApplicationProperties:
		m.Application, m.ApplicationSection = value, section
		return value.Map().err
	case KindFooter:
		m.Footer = section
		return value.Map().err
	}
	return nil
}

// PlainBody returns the content of a body that is a single data section or a single string. It is the
// end of m.Body.
func (m *Message) PlainBody() (content []byte, ok bool) {
	code, data := m.BodyValue.split()
	isData := m.BodyKind == KindData && code&^wide == codeBinary8
	isString := m.BodyKind == KindValue && code&^wide == codeString8
	return data, isData || isString
}

// AppendDataHeader appends the start of a data section with size bytes of content.
func AppendDataHeader(b []byte, size int) []byte {
	return appendSize(AppendKind(b, KindData), codeBinary8, size)
}

// SizeAtLeast returns the least size in bytes of a message that begins with prefix. A message with one
// body section and no footer has exactly that size, once prefix includes the start of the body.
func SizeAtLeast(prefix []byte) uint64 {
	rest := prefix
	for {
		_, after, err := Cut(rest)
		if err != nil {
			break
		}
		rest = after
	}

	const numericDescriptor = 3 // bytes
	if len(rest) > numericDescriptor && rest[0] == codeDescribed && rest[1] == codeSmallUlong {
		if size, data, err := dataSize(rest[numericDescriptor], rest[numericDescriptor+1:]); err == nil {
			return uint64(len(prefix)-len(data)) + size
		}
	}
	return uint64(len(prefix))
}
