package fieldtable

import (
	"encoding/binary"
	"math"
	"unsafe"

	"github.com/trivium-mq/trivium/kernel"
)

// Encoded is the content of a table. It gives routing the typed headers of a message.
type Encoded []byte

// FieldsOf returns the fields of an encoded table, which they alias.
func FieldsOf(table []byte) kernel.Fields { return new(Encoded(table)) }

// AppendFields implements kernel.Fields. Names and texts alias the table.
func (e *Encoded) AppendFields(dst []kernel.Field) []kernel.Field {
	for w := WalkTable(*e); w.Next(); {
		f := kernel.Field{Name: alias(w.Name)}
		switch w.Tag {
		case 'V':
		case 'S', 'x':
			f.Kind, f.Text = kernel.FieldText, alias(w.Value)
		case 't':
			f.Kind = kernel.FieldBool
			if w.Value[0] != 0 {
				f.Bits = 1
			}
		case 'f':
			f.Kind, f.Bits = kernel.FieldFloat, math.Float64bits(float64(math.Float32frombits(binary.BigEndian.Uint32(w.Value))))
		case 'd':
			f.Kind, f.Bits = kernel.FieldFloat, binary.BigEndian.Uint64(w.Value)
		case 'b', 'B', 's', 'u', 'I', 'i', 'l', 'L':
			f.Kind, f.Bits = kernel.FieldInt, uint64(integer(w.Tag, w.Value))
		default:
			f.Kind, f.Text = kernel.FieldOther, opaque(w.Tag, w.Value)
		}
		dst = append(dst, f)
	}
	return dst
}

// integer decodes an integer field.
func integer(tag byte, v []byte) int64 {
	var u uint64
	for _, octet := range v {
		u = u<<8 | uint64(octet)
	}
	switch tag {
	case 'b':
		return int64(int8(u))
	case 's':
		return int64(int16(u))
	case 'I':
		return int64(int32(u))
	}
	return int64(u)
}

// opaque encodes a field as Argument encodes a kernel.Raw, so that headers and binding
// arguments can be compared.
func opaque(tag byte, v []byte) string {
	entry := []byte{0, tag}
	if tag == 'A' || tag == 'F' {
		entry = binary.BigEndian.AppendUint32(entry, uint32(len(v)))
	}
	t, err := Read(append(entry, v...))
	if err != nil || len(t) != 1 {
		return "" // unreachable: validated on arrival
	}
	raw, _ := Argument(t[0].Value).(kernel.Raw)
	return string(raw)
}

// alias returns b as a string without copying.
func alias(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }
