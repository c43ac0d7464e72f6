package amqpmessage

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/binaryheader"
	"github.com/trivium-mq/trivium/protocols/amqp10/wire"
)

// AMQP10Form holds what a record needs beside its value to reproduce a message that was published over AMQP 1.0. The
// message consists of Annotations, Sections, BodyPrefix, the record's value and Footer, in that order. An AMQP10Form is
// encoded as an AMQP 1.0 list, which is the data of the header binaryheader.AMQP10.
type AMQP10Form struct {
	Annotations wire.Value // a map, or null
	Sections    []byte     // the properties and application properties
	BodyPrefix  []byte     // the start of a plain body's section; empty if the value has whole sections
	ValueSize   uint64     // the size that BodyPrefix announces
	Footer      []byte

	Buffer []byte // reused by Read
}

// Append appends the encoding of f.
func (f *AMQP10Form) Append(b []byte) []byte {
	b, list := wire.Begin(b)
	b = wire.AppendUlong(b, f.ValueSize)
	b = wire.AppendBinary(b, f.BodyPrefix)
	b = wire.AppendBinary(b, f.Sections)
	b = wire.AppendValue(b, f.Annotations)
	b = wire.AppendBinary(b, f.Footer)
	return wire.EndList(b, list, 5)
}

// Read decodes the stored form of a record into f. It reports false if the record has none, or if the stored size
// differs from the size of the record's value. The fields of f are valid until the next call.
func (f *AMQP10Form) Read(v *kernel.View) bool {
	var ok bool
	f.Buffer, ok = binaryheader.Read(f.Buffer, v, binaryheader.AMQP10)
	if !ok {
		return false
	}

	fields := wire.Value(f.Buffer).List()
	f.ValueSize, ok = fields.Next().Uint()
	f.BodyPrefix, _ = fields.Next().Binary()
	f.Sections, _ = fields.Next().Binary()
	f.Annotations = fields.Next()
	f.Footer, _ = fields.Next().Binary()
	return ok && fields.Err() == nil && f.ValueSize == uint64(len(v.Value))
}

// message returns the properties of the form, and the kind of a plain body.
func (f *AMQP10Form) message() (m wire.Message) {
	_ = m.ParseTrusted(f.Sections) // they were checked when they were published
	m.BodyKind, _ = wire.Value(f.BodyPrefix).Kind()
	return m
}

// AMQP10Parts are the parts of an AMQP 1.0 message that AMQP 0-9-1 has no place for.
type AMQP10Parts struct {
	IsString       bool    `json:"string_body,omitempty"` // the payload is a string, and not a data section
	To             *string `json:"to,omitempty"`
	Subject        *string `json:"subject,omitempty"`
	ExpiresAt      *int64  `json:"absolute_expiry_time,omitempty"` // Unix milliseconds
	GroupSequence  *uint32 `json:"group_sequence,omitempty"`
	ReplyToGroupID *string `json:"reply_to_group_id,omitempty"`
}

// amqp10PartsOf returns the zero value unless a record was published over AMQP 1.0.
func amqp10PartsOf(v *kernel.View) (parts AMQP10Parts) {
	var form AMQP10Form
	form.Read(v) // a search may have cut the value, which leaves the other parts valid
	m := form.message()
	text := func(field int) *string {
		if value, ok := m.Properties[field].Text(); ok {
			return new(string(value))
		}
		return nil
	}

	parts.IsString = m.BodyKind == wire.KindValue
	parts.To, parts.Subject, parts.ReplyToGroupID = text(wire.To), text(wire.Subject), text(wire.ReplyToGroupID)
	if at, ok := m.Properties[wire.AbsoluteExpiryTime].Timestamp(); ok && at > 0 {
		parts.ExpiresAt = new(int64(at))
	}
	if n, ok := m.Properties[wire.GroupSequence].Uint(); ok && n > 0 {
		parts.GroupSequence = new(uint32(n))
	}
	return parts
}

// WithoutUserID returns the record of v, which the broker must have encoded, without the property user-id in either
// version of AMQP. The result aliases v.
func WithoutUserID(v *kernel.View) kernel.Record {
	r := v.Record()
	r.Headers = slices.DeleteFunc(r.Headers, func(h kernel.Header) bool {
		return h.Key == kernel.HeaderUserID || h.Key == binaryheader.AMQP10
	})

	var form AMQP10Form
	if form.Read(v) {
		m := form.message()
		m.Properties[wire.UserID] = nil
		form.Sections = append(m.Properties.Append(nil), m.ApplicationSection...)
		r.Headers = append(r.Headers, kernel.Header{Key: binaryheader.AMQP10, Value: binaryheader.Encode(nil, form.Append(nil))})
	}
	return r
}

// HeaderOriginalUser holds the user-id of a message that was sent on by somebody who may not speak as that user. Nothing
// validates it.
const HeaderOriginalUser = "x-original-user-id"
