package wire

import "math"

// These are the types of decoded values, beside nil, bool, the sized integers and floats, string and
// []byte. A decimal stays a Value.
type (
	// Symbol is a name from a constrained domain.
	Symbol string
	// Timestamp is milliseconds since 1970.
	Timestamp int64
	// Char is a Unicode character.
	Char rune
	// UUID is defined by RFC 4122.
	UUID [16]byte
	// List is a list. An array is decoded to a List too.
	List []any
	// Map is a map with its order kept.
	Map []Pair
	// Pair is an entry of a Map.
	Pair struct{ Key, Value any }
	// Described is a value with a descriptor.
	Described struct{ Descriptor, Value any }
)

const (
	// MaxValues is the most values that Decode builds, because a Go value takes many times the bytes of
	// its encoding.
	MaxValues = 8192
	// freeValues is how many values Decode builds beyond one for each byte.
	freeValues = 256
)

var errTooManyValues = malformed("a value contains more than %d others, or more than it has bytes", MaxValues)

// Decode returns a copy of v as a Go value. It returns an error if v contains more than MaxValues values, or far more
// values than it has bytes.
func (v Value) Decode() (any, error) {
	if err := v.Check(); err != nil {
		return nil, err
	}
	d := decoder{left: uint64(min(len(v)+freeValues, MaxValues))}
	return d.decode(v.Node())
}

// decoder builds Go values from encodings that have passed Value.Check.
type decoder struct {
	left uint64 // values that it may still build
}

func (d *decoder) decode(n Node) (any, error) {
	if !n.IsList() && !n.IsMap() && n.code != codeDescribed {
		return n.Scalar(), nil
	}

	children := n.Children()
	if children.Len() > d.left {
		return nil, errTooManyValues
	}
	d.left -= children.Len()

	list := make(List, children.Len())
	for i := range list {
		element, err := d.decode(children.Next())
		if err != nil {
			return nil, err
		}
		list[i] = element
	}

	switch {
	case n.IsList():
		return list, nil
	case n.code == codeDescribed:
		return Described{list[0], list[1]}, nil
	}
	pairs := make(Map, len(list)/2)
	for i := range pairs {
		pairs[i] = Pair{list[2*i], list[2*i+1]}
	}
	return pairs, nil
}

// Scalar returns a copy of n as a Go value, or nil if n can contain other values.
func (n Node) Scalar() any {
	if n.IsList() || n.IsMap() || n.code == codeDescribed {
		return nil
	}
	return scalar(n.code, n.data)
}

func scalar(code byte, data []byte) any {
	switch code {
	case codeBinary8, codeBinary32:
		return append([]byte{}, data...)
	case codeString8, codeString32:
		return string(data)
	case codeSymbol8, codeSymbol32:
		return Symbol(data)
	case codeUUID:
		return UUID(data)
	case codeDecimal32, codeDecimal64, codeDecimal128:
		// Go has no decimal type, so these values stay encoded.
		return append(Value{code}, data...)
	}

	switch n := bigEndian(data); code {
	case codeTrue, codeFalse, codeBool:
		return code == codeTrue || n != 0
	case codeUbyte:
		return uint8(n)
	case codeUshort:
		return uint16(n)
	case codeUint0, codeSmallUint, codeUint:
		return uint32(n)
	case codeUlong0, codeSmallUlong, codeUlong:
		return n
	case codeByte:
		return int8(n)
	case codeShort:
		return int16(n)
	case codeSmallInt:
		return int32(int8(n))
	case codeInt:
		return int32(n)
	case codeSmallLong:
		return int64(int8(n))
	case codeLong:
		return int64(n)
	case codeFloat:
		return math.Float32frombits(uint32(n))
	case codeDouble:
		return math.Float64frombits(n)
	case codeChar:
		return Char(n)
	case codeTimestamp:
		return Timestamp(n)
	}
	return nil
}
