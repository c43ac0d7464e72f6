package fieldtable

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"unicode/utf8"
)

// ErrSyntax is wrapped by the error for a wrong length, an unknown type tag or excessive nesting.
var ErrSyntax = errors.New("malformed payload")

// Cursor reads the big-endian integers and strings of AMQP 0-9-1 (section 4.2.5). After the first
// error, all reads return zero values. Returned slices alias the input.
type Cursor struct {
	Rest []byte // the unread input
	Err  error  // the first error
}

// Fail records a syntax error, unless an error is recorded already, and discards the input.
func (c *Cursor) Fail(what string) {
	if c.Err == nil {
		c.Err = fmt.Errorf("%w: %s", ErrSyntax, what)
	}
	c.Rest = nil
}

// Take returns the next n bytes, nil when there are fewer.
func (c *Cursor) Take(n int) []byte {
	if n > len(c.Rest) {
		c.Fail("too short")
		return nil
	}
	b := c.Rest[:n:n]
	c.Rest = c.Rest[n:]
	return b
}

// Octet reads an unsigned integer of 8 bits.
func (c *Cursor) Octet() uint8 {
	if b := c.Take(1); b != nil {
		return b[0]
	}
	return 0
}

// Short reads an unsigned integer of 16 bits.
func (c *Cursor) Short() uint16 {
	if b := c.Take(2); b != nil {
		return binary.BigEndian.Uint16(b)
	}
	return 0
}

// Long reads an unsigned integer of 32 bits.
func (c *Cursor) Long() uint32 {
	if b := c.Take(4); b != nil {
		return binary.BigEndian.Uint32(b)
	}
	return 0
}

// Longlong reads an unsigned integer of 64 bits.
func (c *Cursor) Longlong() uint64 {
	if b := c.Take(8); b != nil {
		return binary.BigEndian.Uint64(b)
	}
	return 0
}

// ShortBytes reads a short string of any bytes, aliased.
func (c *Cursor) ShortBytes() []byte { return c.Take(int(c.Octet())) }

// LongBytes reads a long string, aliased.
func (c *Cursor) LongBytes() []byte {
	n := c.Long()
	if uint64(n) > uint64(len(c.Rest)) {
		c.Fail("a length past the end")
		return nil
	}
	return c.Take(int(n))
}

// AppendShortstr appends a short string, truncated to 255 bytes at a character
// boundary.
func AppendShortstr[T string | []byte](b []byte, s T) []byte {
	n := len(s)
	if n > math.MaxUint8 {
		n = math.MaxUint8
		for n > 0 && !utf8.RuneStart(s[n]) {
			n--
		}
	}
	b = append(b, byte(n))
	return append(b, s[:n]...)
}

// AppendLongstr appends a long string: a 32-bit length and the bytes.
func AppendLongstr[T string | []byte](b []byte, s T) []byte {
	return append(binary.BigEndian.AppendUint32(b, uint32(len(s))), s...)
}
