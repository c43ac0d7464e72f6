package wire

import (
	"encoding/binary"
	"fmt"
	"math"
)

// Append appends the encoding of a value that has one of the types that Value.Decode returns. A Value
// is copied, and []Symbol, []string and []Map become arrays. It panics for any other type.
func Append(b []byte, v any) []byte {
	switch v := v.(type) {
	case nil:
		return AppendNull(b)
	case Value:
		return AppendValue(b, v)
	case bool:
		return AppendBool(b, v)
	case uint8:
		return AppendUbyte(b, v)
	case uint16:
		return binary.BigEndian.AppendUint16(append(b, codeUshort), v)
	case uint32:
		return AppendUint(b, v)
	case uint64:
		return AppendUlong(b, v)
	case int8:
		return append(b, codeByte, byte(v))
	case int16:
		return binary.BigEndian.AppendUint16(append(b, codeShort), uint16(v))
	case int32:
		return binary.BigEndian.AppendUint32(append(b, codeInt), uint32(v))
	case int64:
		return AppendLong(b, v)
	case float32:
		return binary.BigEndian.AppendUint32(append(b, codeFloat), math.Float32bits(v))
	case float64:
		return binary.BigEndian.AppendUint64(append(b, codeDouble), math.Float64bits(v))
	case Char:
		return binary.BigEndian.AppendUint32(append(b, codeChar), uint32(v))
	case Timestamp:
		return AppendTimestamp(b, v)
	case UUID:
		return append(append(b, codeUUID), v[:]...)
	case []byte:
		return AppendBinary(b, v)
	case string:
		return AppendString(b, v)
	case Symbol:
		return AppendSymbol(b, string(v))
	case []string:
		return appendTexts(b, codeString32, v)
	case []Symbol:
		return appendTexts(b, codeSymbol32, v)
	case []Map:
		return appendMaps(b, v)
	case Described:
		return Append(Append(append(b, codeDescribed), v.Descriptor), v.Value)
	case List:
		b, start := Begin(b)
		for _, element := range v {
			b = Append(b, element)
		}
		return EndList(b, start, len(v))
	case Map:
		b, start := Begin(b)
		for _, p := range v {
			b = Append(Append(b, p.Key), p.Value)
		}
		return EndMap(b, start, len(v))
	}
	panic(fmt.Sprintf("wire: cannot encode a value of type %T", v))
}

// AppendNull appends null.
func AppendNull(b []byte) []byte { return append(b, codeNull) }

// AppendValue appends v, or null if it is absent.
func AppendValue(b []byte, v Value) []byte {
	if len(v) == 0 {
		return AppendNull(b)
	}
	return append(b, v...)
}

// AppendBool appends a boolean.
func AppendBool(b []byte, v bool) []byte {
	if v {
		return append(b, codeTrue)
	}
	return append(b, codeFalse)
}

// AppendUbyte appends a ubyte.
func AppendUbyte(b []byte, v uint8) []byte { return append(b, codeUbyte, v) }

// AppendUint appends a uint.
func AppendUint(b []byte, v uint32) []byte {
	if v <= math.MaxUint8 {
		return append(b, codeSmallUint, byte(v))
	}
	return binary.BigEndian.AppendUint32(append(b, codeUint), v)
}

// AppendUlong appends a ulong.
func AppendUlong(b []byte, v uint64) []byte {
	if v <= math.MaxUint8 {
		return append(b, codeSmallUlong, byte(v))
	}
	return binary.BigEndian.AppendUint64(append(b, codeUlong), v)
}

// AppendLong appends a long.
func AppendLong(b []byte, v int64) []byte {
	return binary.BigEndian.AppendUint64(append(b, codeLong), uint64(v))
}

// AppendTimestamp appends a timestamp.
func AppendTimestamp(b []byte, v Timestamp) []byte {
	return binary.BigEndian.AppendUint64(append(b, codeTimestamp), uint64(v))
}

// AppendBinary appends a binary.
func AppendBinary(b, v []byte) []byte { return append(appendSize(b, codeBinary8, len(v)), v...) }

// AppendString appends a string, which must be UTF-8.
func AppendString[T string | []byte](b []byte, v T) []byte {
	return append(appendSize(b, codeString8, len(v)), v...)
}

// AppendSymbol appends a symbol, which should be ASCII.
func AppendSymbol[T string | []byte](b []byte, v T) []byte {
	return append(appendSize(b, codeSymbol8, len(v)), v...)
}

func appendSize(b []byte, code byte, size int) []byte {
	if size <= math.MaxUint8 {
		return append(b, code, byte(size))
	}
	return binary.BigEndian.AppendUint32(append(b, code|wide), uint32(size))
}

func appendTexts[T ~string](b []byte, code byte, texts []T) []byte {
	b, start := Begin(b)
	b = append(b, code)
	for _, text := range texts {
		b = append(binary.BigEndian.AppendUint32(b, uint32(len(text))), text...)
	}
	return end(b, start, codeArray8, len(texts))
}

func appendMaps(b []byte, maps []Map) []byte {
	b, array := Begin(b)
	b = append(b, codeMap32)
	for _, m := range maps {
		start := len(b)
		b = binary.BigEndian.AppendUint32(append(b, 0, 0, 0, 0), uint32(2*len(m)))
		for _, p := range m {
			b = Append(Append(b, p.Key), p.Value)
		}
		binary.BigEndian.PutUint32(b[start:], uint32(len(b)-start-4))
	}
	return end(b, array, codeArray8, len(maps))
}

// wideHeader is the length of the format code, size and count of a large list, map or array.
const wideHeader = 9

// Begin starts a list or a map. The caller appends the elements and passes start to EndList or EndMap.
func Begin(b []byte) (_ []byte, start int) { return append(b, make([]byte, wideHeader)...), len(b) }

// EndList completes a list of count elements.
func EndList(b []byte, start, count int) []byte { return end(b, start, codeList8, count) }

// EndMap completes a map with that many pairs.
func EndMap(b []byte, start, pairs int) []byte { return end(b, start, codeMap8, 2*pairs) }

func end(b []byte, start int, code byte, count int) []byte {
	elements := b[start+wideHeader:]
	if len(elements) < math.MaxUint8 && count <= math.MaxUint8 {
		return append(append(b[:start], code, byte(len(elements)+1), byte(count)), elements...)
	}

	b[start] = code | wide
	binary.BigEndian.PutUint32(b[start+1:], uint32(len(elements)+4))
	binary.BigEndian.PutUint32(b[start+5:], uint32(count))
	return b
}
