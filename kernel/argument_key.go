package kernel

import (
	"encoding/binary"
	"math"
)

// The tags of argument values.
const (
	tagNil = iota
	tagFalse
	tagTrue
	tagInt
	tagFloat
	tagString
	tagBytes
	tagRaw
)

// AppendArguments appends a binary encoding of declaration arguments to b, for use as a key. Values of a type that
// Argument does not allow are written as nil.
func AppendArguments(b []byte, args []Argument) []byte {
	b = binary.AppendUvarint(b, uint64(len(args)))
	for _, a := range args {
		b = appendString(b, a.Name)
		switch v := a.Value.(type) {
		case bool:
			if v {
				b = append(b, tagTrue)
			} else {
				b = append(b, tagFalse)
			}
		case int64:
			b = binary.AppendVarint(append(b, tagInt), v)
		case float64:
			b = binary.LittleEndian.AppendUint64(append(b, tagFloat), math.Float64bits(v))
		case string:
			b = appendString(append(b, tagString), v)
		case []byte:
			b = appendString(append(b, tagBytes), string(v))
		case Raw:
			b = appendString(append(b, tagRaw), string(v))
		default:
			b = append(b, tagNil)
		}
	}
	return b
}

func appendString(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// ArgumentBytes estimates the memory of arguments.
func ArgumentBytes(args []Argument) int64 {
	n := 0
	for _, a := range args {
		n += 48 + len(a.Name)
		switch v := a.Value.(type) {
		case string:
			n += len(v)
		case []byte:
			n += len(v)
		case Raw:
			n += len(v)
		}
	}
	return int64(n)
}
