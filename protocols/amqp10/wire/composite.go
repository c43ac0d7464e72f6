package wire

import "math"

// Kind is the numeric descriptor of a type that the standard defines.
type Kind uint8

// The kinds of performatives, delivery states, termini, SASL frames and message sections.
const (
	Unknown Kind = 0

	KindOpen        Kind = 0x10
	KindBegin       Kind = 0x11
	KindAttach      Kind = 0x12
	KindFlow        Kind = 0x13
	KindTransfer    Kind = 0x14
	KindDisposition Kind = 0x15
	KindDetach      Kind = 0x16
	KindEnd         Kind = 0x17
	KindClose       Kind = 0x18
	KindError       Kind = 0x1d

	KindReceived Kind = 0x23
	KindAccepted Kind = 0x24
	KindRejected Kind = 0x25
	KindReleased Kind = 0x26
	KindModified Kind = 0x27

	KindSource           Kind = 0x28
	KindTarget           Kind = 0x29
	KindCoordinator      Kind = 0x30
	KindTransactionState Kind = 0x34

	KindSASLMechanisms Kind = 0x40
	KindSASLInit       Kind = 0x41
	KindSASLOutcome    Kind = 0x44

	KindHeader                Kind = 0x70
	KindDeliveryAnnotations   Kind = 0x71
	KindMessageAnnotations    Kind = 0x72
	KindProperties            Kind = 0x73
	KindApplicationProperties Kind = 0x74
	KindData                  Kind = 0x75
	KindSequence              Kind = 0x76
	KindValue                 Kind = 0x77
	KindFooter                Kind = 0x78
)

// symbols are the symbolic descriptors, which a peer may send instead of the numeric ones.
var symbols = map[string]Kind{
	"amqp:open:list": KindOpen, "amqp:begin:list": KindBegin, "amqp:attach:list": KindAttach, "amqp:flow:list": KindFlow,
	"amqp:transfer:list": KindTransfer, "amqp:disposition:list": KindDisposition, "amqp:detach:list": KindDetach,
	"amqp:end:list": KindEnd, "amqp:close:list": KindClose, "amqp:error:list": KindError,

	"amqp:received:list": KindReceived, "amqp:accepted:list": KindAccepted, "amqp:rejected:list": KindRejected,
	"amqp:released:list": KindReleased, "amqp:modified:list": KindModified,

	"amqp:source:list": KindSource, "amqp:target:list": KindTarget, "amqp:coordinator:list": KindCoordinator,
	"amqp:transactional-state:list": KindTransactionState,

	"amqp:sasl-mechanisms:list": KindSASLMechanisms, "amqp:sasl-init:list": KindSASLInit, "amqp:sasl-outcome:list": KindSASLOutcome,

	"amqp:header:list": KindHeader, "amqp:delivery-annotations:map": KindDeliveryAnnotations,
	"amqp:message-annotations:map": KindMessageAnnotations, "amqp:properties:list": KindProperties,
	"amqp:application-properties:map": KindApplicationProperties, "amqp:data:binary": KindData,
	"amqp:amqp-sequence:list": KindSequence, "amqp:amqp-value:*": KindValue, "amqp:footer:map": KindFooter,
}

// String returns the symbolic descriptor.
func (k Kind) String() string {
	for symbol, kind := range symbols {
		if kind == k {
			return symbol
		}
	}
	return "an unknown type"
}

// Kind returns the kind of a described value and what it describes, or Unknown.
func (v Value) Kind() (Kind, Value) {
	descriptor, value, ok := v.Described()
	if !ok {
		return Unknown, nil
	}
	if n, ok := descriptor.Uint(); ok && n <= math.MaxUint8 {
		return Kind(n), value
	}
	symbol, _ := descriptor.Text()
	return symbols[string(symbol)], value
}

// AppendKind appends a descriptor. The described value must follow.
func AppendKind(b []byte, k Kind) []byte { return append(b, codeDescribed, codeSmallUlong, byte(k)) }

// Composite returns the encoding of a composite type. Each field must have a type that Append accepts.
func Composite(k Kind, fields ...any) Value { return Append(AppendKind(nil, k), List(fields)) }

// Optional is a uint field that may be null.
type Optional struct {
	Value uint32
	Set   bool
}

// fields reads the fields of a composite type in order. A null or absent field gives its default, and
// a field of the wrong type sets the error.
type fields struct{ Elements }

func (f *fields) check(v Value, ok bool, want string) {
	if !ok && !v.IsNull() && f.err == nil {
		f.err = malformed("a field has format code 0x%02x, want %s", v[0], want)
	}
}

func (f *fields) skip(n int) {
	for range n {
		f.Next()
	}
}

func (f *fields) bool() bool {
	v := f.Next()
	b, ok := v.Bool()
	f.check(v, ok, "a boolean")
	return b
}

func (f *fields) ulong() uint64 {
	v := f.Next()
	n, ok := v.Uint()
	f.check(v, ok, "a ulong")
	return n
}

func (f *fields) optional() Optional {
	v := f.Next()
	n, ok := v.Uint()
	f.check(v, ok && n <= math.MaxUint32, "a uint")
	return Optional{uint32(n), ok}
}

func (f *fields) uint(absent uint32) uint32 {
	if o := f.optional(); o.Set {
		return o.Value
	}
	return absent
}

func (f *fields) mandatory(name string) uint32 {
	o := f.optional()
	if !o.Set && f.err == nil {
		f.err = malformed("the mandatory field %s is missing", name)
	}
	return o.Value
}

func (f *fields) text() []byte {
	v := f.Next()
	text, ok := v.Text()
	f.check(v, ok, "a string or symbol")
	return text
}

func (f *fields) binary() []byte {
	v := f.Next()
	b, ok := v.Binary()
	f.check(v, ok, "a binary")
	return b
}

// checked returns a field of any type, after checking all that it contains.
func (f *fields) checked() Value {
	v := f.Next()
	if f.err == nil && !v.IsNull() {
		f.err = v.Check()
	}
	return v
}

// table returns a field that is a map.
func (f *fields) table() Value {
	v := f.checked()
	f.check(v, v.Map().err == nil, "a map")
	return v
}

// maxSymbols is the most symbols of a field that are kept.
const maxSymbols = 32

// symbols returns a field with multiple="true" (section 1.4).
func (f *fields) symbols() (list []Symbol) {
	n := f.checked().Node()
	if text, ok := n.Text(); ok {
		return []Symbol{Symbol(text)}
	}

	elements := n.Children()
	for range min(elements.Len(), maxSymbols) {
		if text, ok := elements.Next().Text(); ok {
			list = append(list, Symbol(text))
		}
	}
	return list
}
