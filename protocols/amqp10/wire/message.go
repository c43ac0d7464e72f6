package wire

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

	// BodyValue is what the body's section describes, if there is exactly one, and BodyKind is the kind
	// of the body's sections.
	BodyValue Value
	BodyKind  Kind
}

// Parse checks a whole message and its order of sections. A message without a body is accepted, because
// several clients send one. Delivery annotations are for the next hop and are dropped.
func (m *Message) Parse(payload []byte) error {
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
		isBody := kind >= KindData && kind <= KindValue
		continuesBody := kind == previous && (kind == KindData || kind == KindSequence)
		inOrder := kind > previous && (!isBody || m.Body == nil)
		if kind < KindHeader || kind > KindFooter || (!inOrder && !continuesBody) {
			return malformed("a message has %v in the wrong place", kind)
		}
		previous = kind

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

func (m *Message) section(kind Kind, section []byte, value Value) error {
	if err := value.Check(); err != nil {
		return err
	}

	switch kind {
	case KindHeader:
		f := fields{value.List()}
		m.Header = Header{Durable: f.bool(), Priority: f.optional(), TTL: f.optional(), FirstAcquirer: f.bool(), DeliveryCount: f.uint(0)}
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
	case KindData:
		if _, ok := value.Binary(); !ok {
			return malformed("a data section is not a binary")
		}
	case KindSequence:
		return value.List().err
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
