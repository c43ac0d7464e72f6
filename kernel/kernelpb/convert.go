// Package kernelpb holds the protobuf forms of the kernel types that several services share.
//
// Names that clients choose are bytes, because protobuf rejects strings that are not UTF-8.
// Conversions do not copy byte slices.
package kernelpb

import (
	"errors"

	"github.com/trivium-mq/trivium/kernel"
)

// NewError converts err, which may be nil. Errors without a code get kernel.CodeInternal.
func NewError(err error) *Error {
	if err == nil {
		return nil
	}
	if e, ok := errors.AsType[*kernel.Error](err); ok {
		return &Error{Code: uint32(e.Code), Cause: uint32(e.Cause), Object: e.Object, Name: []byte(e.Name), Detail: []byte(e.Detail)}
	}
	return &Error{Detail: []byte(err.Error())}
}

// Err returns the error, or nil if e is nil.
func (e *Error) Err() error {
	if e == nil {
		return nil
	}
	return &kernel.Error{
		Code:   kernel.Code(e.Code),
		Cause:  kernel.Cause(e.Cause),
		Object: e.Object,
		Name:   string(e.Name),
		Detail: string(e.Detail),
	}
}

// NewGroupAddress converts a.
func NewGroupAddress(a kernel.ShareGroupAddress) *ShareGroupAddress {
	return &ShareGroupAddress{Tenant: []byte(a.Tenant), Kind: uint32(a.Kind), Group: []byte(a.Group), Topic: []byte(a.Topic)}
}

// Kernel converts a, which may be nil.
func (a *ShareGroupAddress) Kernel() kernel.ShareGroupAddress {
	return kernel.ShareGroupAddress{
		Tenant: string(a.GetTenant()),
		Kind:   kernel.TopicKind(a.GetKind()),
		Group:  string(a.GetGroup()),
		Topic:  string(a.GetTopic()),
	}
}

// NewPosition converts p.
func NewPosition(p kernel.Position) *Position { return &Position{Kind: uint32(p.Kind), Value: p.Value} }

// Kernel converts p, which may be nil.
func (p *Position) Kernel() kernel.Position {
	return kernel.Position{Kind: kernel.PositionKind(p.GetKind()), Value: p.GetValue()}
}

// NewRecord converts r.
func NewRecord(r *kernel.Record) *Record {
	out := &Record{Key: r.Key, Value: r.Value, Timestamp: r.Timestamp, Headers: make([]*Header, len(r.Headers))}
	for i, h := range r.Headers {
		out.Headers[i] = &Header{Key: []byte(h.Key), Value: h.Value}
	}
	return out
}

// Kernel converts r, which may be nil.
func (r *Record) Kernel() kernel.Record {
	out := kernel.Record{Key: r.GetKey(), Value: r.GetValue(), Timestamp: r.GetTimestamp()}
	for _, h := range r.GetHeaders() {
		out.Headers = append(out.Headers, kernel.Header{Key: string(h.Key), Value: h.Value})
	}
	return out
}

// TopicID converts a topic's UUID. Input of another length gives the zero ID, which no topic has.
func TopicID(b []byte) (id kernel.TopicID) {
	if len(b) == len(id) {
		copy(id[:], b)
	}
	return id
}
