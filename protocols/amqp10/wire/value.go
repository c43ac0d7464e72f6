// Package wire encodes and decodes AMQP 1.0: its types (part 1 of the OASIS standard), frames and
// performatives (part 2), message sections (part 3) and SASL frames (part 5).
//
// Decoding is lazy. A Value is the encoding of one value and aliases the input, so that transfers and
// dispositions need no allocation. No input causes a panic, nesting is limited to MaxDepth, and both time and
// memory are proportional to the input.
package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// Format codes (section 1.6).
const (
	codeDescribed  = 0x00
	codeNull       = 0x40
	codeTrue       = 0x41
	codeFalse      = 0x42
	codeUint0      = 0x43
	codeUlong0     = 0x44
	codeList0      = 0x45
	codeUbyte      = 0x50
	codeByte       = 0x51
	codeSmallUint  = 0x52
	codeSmallUlong = 0x53
	codeSmallInt   = 0x54
	codeSmallLong  = 0x55
	codeBool       = 0x56
	codeUshort     = 0x60
	codeShort      = 0x61
	codeUint       = 0x70
	codeInt        = 0x71
	codeFloat      = 0x72
	codeChar       = 0x73
	codeDecimal32  = 0x74
	codeUlong      = 0x80
	codeLong       = 0x81
	codeDouble     = 0x82
	codeTimestamp  = 0x83
	codeDecimal64  = 0x84
	codeDecimal128 = 0x94
	codeUUID       = 0x98
	codeBinary8    = 0xa0
	codeString8    = 0xa1
	codeSymbol8    = 0xa3
	codeBinary32   = 0xb0
	codeString32   = 0xb1
	codeSymbol32   = 0xb3
	codeList8      = 0xc0
	codeMap8       = 0xc1
	codeList32     = 0xd0
	codeMap32      = 0xd1
	codeArray8     = 0xe0
	codeArray32    = 0xf0

	// wide is the bit that turns the code of a type with a one-byte size into the code with a four-byte size, for
	// example codeList8 into codeList32.
	wide = 0x10
)

// MaxDepth is the deepest nesting of lists, maps, arrays and described values.
const MaxDepth = 32

// ErrDecode is wrapped by every error for malformed input.
var ErrDecode = errors.New("malformed AMQP 1.0 data")

var (
	errTruncated = malformed("a value is truncated")
	errTooDeep   = malformed("values are nested deeper than %d", MaxDepth)
	errExcess    = malformed("a list, map or array has bytes after its last element")

	errArrayDescriptor = malformed("the descriptor of an array's elements is a list, map or array")
)

func malformed(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrDecode, fmt.Sprintf(format, args...))
}

// Value is the encoding of one value, with its constructor. It is empty for a field that is absent.
type Value []byte

// Cut splits the first value off b. It checks that the value is complete, but not what a list, map or
// array contains; see Value.Check.
func Cut(b []byte) (v Value, rest []byte, err error) {
	rest = b
	for descriptors := 0; len(rest) > 0 && rest[0] == codeDescribed; descriptors++ {
		if descriptors == MaxDepth || len(rest) < 2 {
			return nil, nil, malformed("a descriptor is truncated or nested too deep")
		}
		if _, rest, err = cutData(rest[1], rest[2:]); err != nil {
			return nil, nil, err
		}
	}

	if len(rest) == 0 {
		return nil, nil, errTruncated
	}
	if _, rest, err = cutData(rest[0], rest[1:]); err != nil {
		return nil, nil, err
	}
	n := len(b) - len(rest)
	return b[:n:n], rest, nil
}

// cutData splits off the data that follows a format code, without its size.
func cutData(code byte, b []byte) (data, rest []byte, err error) {
	size, b, err := dataSize(code, b)
	if err != nil {
		return nil, nil, err
	}
	if size > uint64(len(b)) {
		return nil, nil, errTruncated
	}
	return b[:size:size], b[size:], nil
}

// dataSize returns the size of the data that follows a format code, and the input from the data on.
func dataSize(code byte, b []byte) (size uint64, rest []byte, err error) {
	switch code {
	case codeNull, codeTrue, codeFalse, codeUint0, codeUlong0, codeList0:
		return 0, b, nil
	case codeUbyte, codeByte, codeSmallUint, codeSmallUlong, codeSmallInt, codeSmallLong, codeBool:
		return 1, b, nil
	case codeUshort, codeShort:
		return 2, b, nil
	case codeUint, codeInt, codeFloat, codeChar, codeDecimal32:
		return 4, b, nil
	case codeUlong, codeLong, codeDouble, codeTimestamp, codeDecimal64:
		return 8, b, nil
	case codeDecimal128, codeUUID:
		return 16, b, nil
	case codeBinary8, codeString8, codeSymbol8, codeList8, codeMap8, codeArray8,
		codeBinary32, codeString32, codeSymbol32, codeList32, codeMap32, codeArray32:
		return cutNumber(code, b)
	}
	return 0, nil, malformed("unknown format code 0x%02x", code)
}

// cutNumber splits off a size or a count, whose width depends on the format code.
func cutNumber(code byte, b []byte) (n uint64, rest []byte, err error) {
	switch {
	case code&wide == 0 && len(b) >= 1:
		return uint64(b[0]), b[1:], nil
	case code&wide != 0 && len(b) >= 4:
		return uint64(binary.BigEndian.Uint32(b)), b[4:], nil
	}
	return 0, nil, errTruncated
}

// split returns the format code and the data. An absent value is null.
func (v Value) split() (code byte, data []byte) {
	if len(v) == 0 {
		return codeNull, nil
	}
	if v[0] == codeDescribed {
		return codeDescribed, v[1:]
	}
	data, _, err := cutData(v[0], v[1:])
	if err != nil {
		return codeNull, nil // unreachable for the results of Cut
	}
	return v[0], data
}

// IsNull reports whether v is null or absent.
func (v Value) IsNull() bool { return len(v) == 0 || v[0] == codeNull }

// Bool returns a boolean.
func (v Value) Bool() (b, ok bool) {
	switch code, data := v.split(); code {
	case codeTrue, codeFalse:
		return code == codeTrue, true
	case codeBool:
		return data[0] != 0, true
	}
	return false, false
}

// Uint returns an unsigned integer of any width.
func (v Value) Uint() (n uint64, ok bool) {
	switch code, data := v.split(); code {
	case codeUint0, codeUlong0, codeUbyte, codeSmallUint, codeSmallUlong, codeUshort, codeUint, codeUlong:
		return bigEndian(data), true
	}
	return 0, false
}

// Timestamp returns a timestamp.
func (v Value) Timestamp() (t Timestamp, ok bool) {
	code, data := v.split()
	if code != codeTimestamp {
		return 0, false
	}
	return Timestamp(bigEndian(data)), true
}

func bigEndian(data []byte) (n uint64) {
	for _, octet := range data {
		n = n<<8 | uint64(octet)
	}
	return n
}

// Text returns a string or a symbol, which aliases v.
func (v Value) Text() (text []byte, ok bool) { return v.Node().Text() }

// Binary returns a binary, which aliases v.
func (v Value) Binary() (b []byte, ok bool) {
	code, data := v.split()
	if code&^wide != codeBinary8 {
		return nil, false
	}
	return data, true
}

// Described returns the two parts of a described value.
func (v Value) Described() (descriptor, value Value, ok bool) {
	code, data := v.split()
	if code != codeDescribed {
		return nil, nil, false
	}
	descriptor, value, err := Cut(data)
	return descriptor, value, err == nil
}

// Elements walks a list, or the keys and values of a map in turn.
type Elements struct {
	left uint64
	rest []byte
	err  error
}

// List returns the elements of a list. Null has none, and any other type gives an error.
func (v Value) List() Elements { return v.elements(codeList8) }

// Map returns the keys and values of a map. Null has none, and any other type gives an error.
func (v Value) Map() Elements { return v.elements(codeMap8) }

func (v Value) elements(want byte) Elements {
	code, data := v.split()
	if code == codeNull || (code == codeList0 && want == codeList8) {
		return Elements{}
	}
	if code&^wide != want {
		return Elements{err: malformed("got format code 0x%02x, want 0x%02x", code, want)}
	}
	return elementsOf(code, data)
}

func elementsOf(code byte, data []byte) Elements {
	count, rest, err := cutNumber(code, data)
	switch {
	case err != nil:
		return Elements{err: err}
	case count > uint64(len(rest)):
		return Elements{err: errTruncated}
	case code&^wide == codeMap8 && count%2 != 0:
		return Elements{err: malformed("a map has a key without a value")}
	}
	return Elements{left: count, rest: rest}
}

// More reports whether an element is left.
func (e *Elements) More() bool { return e.left > 0 && e.err == nil }

// Next returns the next element, or an absent value after the last one or an error.
func (e *Elements) Next() (v Value) {
	if e.More() {
		e.left--
		v, e.rest, e.err = Cut(e.rest)
	}
	return v
}

// Err returns the first error.
func (e *Elements) Err() error { return e.err }

// Get returns the value that a map has for a string or symbol, or an absent value.
func (v Value) Get(key string) Value {
	for pairs := v.Map(); pairs.More(); {
		name, ok := pairs.Next().Text()
		value := pairs.Next()
		if ok && string(name) == key {
			return value
		}
	}
	return nil
}
