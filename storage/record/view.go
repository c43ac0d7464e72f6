package record

import (
	"bytes"
	"fmt"
)

// View is a stored record, decoded in place: Key, Value and the headers alias the batch
// or its decompressed form and must not be modified. Copy the struct to keep it beyond
// the next step of its iterator.
type View struct {
	Offset     int64
	Timestamp  int64 // ms since the Unix epoch
	Key, Value []byte
	Size       int   // encoded size of the record in bytes
	Attributes int16 // Attr bits of the batch
	ProducerID int64 // producer ID of the batch, or -1

	headerCount int32
	headers     []byte // encoded, after the count
}

// IsControl reports whether the record is a transaction marker.
func (v *View) IsControl() bool { return v.Attributes&AttrControl != 0 }

// IsBrokerEncoded reports whether the broker encoded the record, so that its reserved
// headers can be trusted.
func (v *View) IsBrokerEncoded() bool { return v.Attributes&AttrBrokerEncoded != 0 }

// HeaderCount returns the number of headers.
func (v *View) HeaderCount() int { return int(v.headerCount) }

// Headers returns an iterator over the headers.
func (v *View) Headers() HeaderIter { return HeaderIter{rest: v.headers, left: v.headerCount} }

// Header returns the value of the first header with the given name. For a null value it returns nil and true.
func (v *View) Header(name string) (value []byte, ok bool) {
	it := v.Headers()
	for {
		k, val, more := it.Next()
		if !more {
			return nil, false
		}
		if string(k) == name {
			return val, true
		}
	}
}

// Record converts the view to a Record. Key, Value and header values alias the view's
// bytes; header names are copied.
func (v *View) Record() Record {
	r := Record{Key: v.Key, Value: v.Value, Timestamp: v.Timestamp}
	if v.headerCount > 0 {
		r.Headers = make([]Header, 0, v.headerCount)
		it := v.Headers()
		for k, val, ok := it.Next(); ok; k, val, ok = it.Next() {
			r.Headers = append(r.Headers, Header{Key: string(k), Value: val})
		}
	}
	return r
}

// Clone returns a view that shares no memory with v, so that a small record does not
// retain a large batch.
func (v *View) Clone() *View {
	c := *v
	c.Key, c.Value = bytes.Clone(v.Key), bytes.Clone(v.Value)
	c.headers = bytes.Clone(v.headers)
	return &c
}

// HeaderIter walks the headers of one record without allocating.
type HeaderIter struct {
	rest []byte
	left int32
	bad  bool
}

// Next returns the next name and value, aliasing the record's bytes, and
// false after the last one or at a malformed one (then Err says so). A null
// value is nil, an empty one is not.
func (it *HeaderIter) Next() (key, value []byte, ok bool) {
	if it.left <= 0 {
		return nil, nil, false
	}

	key, pos := field(it.rest, 0)
	if pos < 0 || key == nil {
		return it.fail()
	}

	value, pos = field(it.rest, pos)
	if pos < 0 {
		return it.fail()
	}

	it.rest = it.rest[pos:]
	it.left--
	return key, value, true
}

func (it *HeaderIter) fail() (key, value []byte, ok bool) {
	it.left, it.bad = 0, true
	return nil, nil, false
}

// Err returns an error matching ErrInvalid if the iteration stopped at a malformed
// header. A batch whose records were validated has none.
func (it *HeaderIter) Err() error {
	if it.bad {
		return fmt.Errorf("%w: malformed header", ErrInvalid)
	}
	return nil
}

// check verifies all headers and that no bytes follow them.
func (it HeaderIter) check() error {
	for {
		if _, _, ok := it.Next(); !ok {
			break
		}
	}
	if it.bad || len(it.rest) != 0 {
		return fmt.Errorf("%w: malformed headers", ErrInvalid)
	}
	return nil
}

// field decodes a length-prefixed byte string at pos; null is nil. It returns the
// position after the string, or -1 if it is malformed.
func field(b []byte, pos int) ([]byte, int) {
	n, pos := varint(b, pos)
	if pos < 0 || n < 0 {
		if n == -1 {
			return nil, pos
		}
		return nil, -1
	}
	if n > int64(len(b)-pos) {
		return nil, -1
	}
	end := pos + int(n)
	return b[pos:end:end], end
}
