// Package codec is the binary encoding of replicated state: varints, length-prefixed
// strings and single bytes. Appending never fails. Reading checks every length against the
// remaining input before allocating, and the first error is sticky.
package codec

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// ErrCorrupt matches every error of a Reader.
var ErrCorrupt = errors.New("malformed encoding")

// AppendUint appends v as a varint.
func AppendUint(b []byte, v uint64) []byte { return binary.AppendUvarint(b, v) }

// AppendInt appends v as a zigzag varint.
func AppendInt(b []byte, v int64) []byte { return binary.AppendVarint(b, v) }

// AppendString appends the length of s, followed by s.
func AppendString(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// AppendBytes appends the length of p, followed by p.
func AppendBytes(b, p []byte) []byte {
	return append(binary.AppendUvarint(b, uint64(len(p))), p...)
}

// AppendFlags appends up to eight booleans as one byte. The first boolean is the lowest bit.
func AppendFlags(b []byte, flags ...bool) []byte {
	var v byte
	for i, f := range flags {
		if f {
			v |= 1 << i
		}
	}
	return append(b, v)
}

// Reader decodes what the Append functions wrote. To use it, set B to the input; each read consumes the front of B.
type Reader struct {
	B   []byte
	err error
}

// Err returns the first error.
func (r *Reader) Err() error { return r.err }

// Done returns the first error, or a new error if bytes are left over.
func (r *Reader) Done() error {
	if r.err == nil && len(r.B) > 0 {
		r.Fail("bytes left over")
	}
	return r.err
}

// Fail records an error, unless there is one already. Later reads return zero values.
func (r *Reader) Fail(what string) {
	if r.err == nil {
		r.err = fmt.Errorf("%w: %s", ErrCorrupt, what)
	}
	r.B = nil
}

// Byte reads one byte.
func (r *Reader) Byte() byte {
	if len(r.B) == 0 {
		r.Fail("unexpected end of data")
		return 0
	}
	v := r.B[0]
	r.B = r.B[1:]
	return v
}

// Uint reads a varint.
func (r *Reader) Uint() uint64 {
	v, n := binary.Uvarint(r.B)
	if n <= 0 {
		r.Fail("bad varint")
		return 0
	}
	r.B = r.B[n:]
	return v
}

// Int reads a zigzag varint.
func (r *Reader) Int() int64 {
	v, n := binary.Varint(r.B)
	if n <= 0 {
		r.Fail("bad varint")
		return 0
	}
	r.B = r.B[n:]
	return v
}

// Count reads the length of a list whose items take at least one byte each. It fails if the remaining input is too
// short for that many items.
func (r *Reader) Count() int {
	n := r.Uint()
	if n > uint64(len(r.B)) {
		r.Fail("count exceeds the remaining data")
		return 0
	}
	return int(n)
}

// CountOf reads the length of a list whose items take at least size bytes each. It fails if the remaining input is too
// short for that many items.
func (r *Reader) CountOf(size int) int { return r.UpTo(len(r.B) / size) }

// UpTo reads a varint between 0 and limit.
func (r *Reader) UpTo(limit int) int {
	v := r.Uint()
	if v > uint64(limit) {
		r.Fail(fmt.Sprintf("%d exceeds %d", v, limit))
		return 0
	}
	return int(v)
}

// Prefixed reads a length and that many bytes; they alias the input.
func (r *Reader) Prefixed() []byte {
	n := r.Uint()
	if n > uint64(len(r.B)) {
		r.Fail("unexpected end of data")
		return nil
	}
	v := r.B[:n:n]
	r.B = r.B[n:]
	return v
}

// Bytes reads n bytes; they alias the input.
func (r *Reader) Bytes(n int) []byte {
	if n < 0 || n > len(r.B) {
		r.Fail("unexpected end of data")
		return nil
	}
	v := r.B[:n:n]
	r.B = r.B[n:]
	return v
}

// String reads a string.
func (r *Reader) String() string { return string(r.Prefixed()) }

// Flags reads one byte of booleans into the given variables.
func (r *Reader) Flags(to ...*bool) {
	v := r.Byte()
	for i, p := range to {
		*p = v&(1<<i) != 0
	}
}
