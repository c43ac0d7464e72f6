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

// maxEmptyElements is the most elements of an array whose elements take no bytes, such as nulls.
const maxEmptyElements = 16

// Decode returns a copy of v as a Go value.
func (v Value) Decode() (any, error) { return decoder{build: true}.value(v) }

// Check reports whether v and all that it contains is well formed.
func (v Value) Check() error {
	_, err := decoder{}.value(v)
	return err
}

// decoder walks a value recursively. Unless build is set, it only checks.
type decoder struct {
	build bool
	depth int
}

func (d decoder) value(v Value) (any, error) {
	code, data := v.split()
	return d.data(code, data)
}

func (d decoder) data(code byte, data []byte) (any, error) {
	if d.depth > MaxDepth {
		return nil, malformed("values are nested deeper than %d", MaxDepth)
	}

	d.depth++
	switch code {
	case codeDescribed:
		return d.described(data)
	case codeList8, codeList32, codeMap8, codeMap32:
		return d.compound(code, data)
	case codeArray8, codeArray32:
		return d.array(code, data)
	}

	if !d.build {
		return nil, nil
	}
	return scalar(code, data), nil
}

func (d decoder) described(data []byte) (any, error) {
	first, second, err := Cut(data)
	if err != nil {
		return nil, err
	}
	descriptor, err := d.value(first)
	if err != nil {
		return nil, err
	}

	value, err := d.value(second)
	if err != nil || !d.build {
		return nil, err
	}
	return Described{descriptor, value}, nil
}

func (d decoder) compound(code byte, data []byte) (any, error) {
	list := List{}
	elements := elementsOf(code, data)
	for elements.More() {
		element, err := d.value(elements.Next())
		if err != nil {
			return nil, err
		}
		if d.build {
			list = append(list, element)
		}
	}

	if elements.err != nil || !d.build {
		return nil, elements.err
	}
	if code&^wide == codeList8 {
		return list, nil
	}

	pairs := make(Map, len(list)/2)
	for i := range pairs {
		pairs[i] = Pair{list[2*i], list[2*i+1]}
	}
	return pairs, nil
}

// array decodes elements that share one constructor. Their descriptor, if any, is dropped.
func (d decoder) array(code byte, data []byte) (any, error) {
	count, rest, err := cutNumber(code, data)
	for err == nil && len(rest) > 1 && rest[0] == codeDescribed {
		_, rest, err = cutData(rest[1], rest[2:])
	}

	list := List{}
	switch {
	case err != nil:
		return nil, err
	case count == 0:
		return list, nil
	case len(rest) == 0, count > max(uint64(len(rest)), maxEmptyElements):
		return nil, malformed("an array has more elements than bytes")
	}

	code, rest = rest[0], rest[1:]
	for range count {
		if data, rest, err = cutData(code, rest); err != nil {
			return nil, err
		}
		element, err := d.data(code, data)
		if err != nil {
			return nil, err
		}
		if d.build {
			list = append(list, element)
		}
	}
	return list, nil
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
		return append(Value{code}, data...)
	case codeList0:
		return List{}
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
