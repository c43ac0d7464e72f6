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

// cursor reads values. After the first error, all reads return zero values.
type cursor struct {
	rest []byte
	err  error
}

func (c *cursor) fail(what string) {
	if c.err == nil {
		c.err = fmt.Errorf("%w: %s", ErrSyntax, what)
	}
	c.rest = nil
}

// take returns the next n bytes, nil when there are fewer.
func (c *cursor) take(n int) []byte {
	if n > len(c.rest) {
		c.fail("too short")
		return nil
	}
	b := c.rest[:n:n]
	c.rest = c.rest[n:]
	return b
}

func (c *cursor) octet() uint8 {
	if b := c.take(1); b != nil {
		return b[0]
	}
	return 0
}

func (c *cursor) short() uint16 {
	if b := c.take(2); b != nil {
		return binary.BigEndian.Uint16(b)
	}
	return 0
}

func (c *cursor) long() uint32 {
	if b := c.take(4); b != nil {
		return binary.BigEndian.Uint32(b)
	}
	return 0
}

func (c *cursor) longlong() uint64 {
	if b := c.take(8); b != nil {
		return binary.BigEndian.Uint64(b)
	}
	return 0
}

// shortBytes reads a short string of any bytes, aliased.
func (c *cursor) shortBytes() []byte { return c.take(int(c.octet())) }

// longBytes reads a long string, aliased.
func (c *cursor) longBytes() []byte {
	n := c.long()
	if uint64(n) > uint64(len(c.rest)) {
		c.fail("a length past the end")
		return nil
	}
	return c.take(int(n))
}

// appendShortstr appends a short string, truncated to 255 bytes at a character
// boundary.
func appendShortstr[T string | []byte](b []byte, s T) []byte {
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

func appendLongstr[T string | []byte](b []byte, s T) []byte {
	return append(binary.BigEndian.AppendUint32(b, uint32(len(s))), s...)
}
