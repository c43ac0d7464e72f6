// Package fieldtable encodes and decodes the field tables of AMQP 0-9-1 (section 4.2.5.5), with
// RabbitMQ's type tags (https://www.rabbitmq.com/amqp-0-9-1-errata). The kernel needs them because
// they hold the arguments of declarations and the typed headers of stored messages.
//
// A function that takes an encoded table takes its content, without the length. No input causes a
// panic, and every length is checked before anything is allocated.
package fieldtable

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/trivium-mq/trivium/kernel"
)

// MaxDepth is the maximum nesting depth of tables and arrays.
const MaxDepth = 64

// MaxName is the most bytes of a field name.
const MaxName = math.MaxUint8

// Table is a field table with its order and duplicates kept.
type Table []Field

// Field is one entry of a table. Value is one of: nil, bool, int8, uint8,
// int16, uint16, int32, uint32, int64, float32, float64, Decimal, string,
// []byte, Timestamp, Array, Table. Arguments converts it to the fewer types that the catalog stores.
type Field = kernel.Argument

// Array is a field array; its elements are what Field.Value may be.
type Array []any

// Timestamp is seconds since 1970.
type Timestamp uint64

// Decimal is Value / 10^Scale.
type Decimal struct {
	Scale uint8
	Value uint32
}

// Get returns the first value of that name.
func (t Table) Get(name string) (any, bool) {
	for i := range t {
		if t[i].Name == name {
			return t[i].Value, true
		}
	}
	return nil, false
}

// Read decodes the content of a table (what follows its length). Names
// and strings are copied.
func Read(content []byte) (Table, error) {
	c := Cursor{Rest: content}
	t := c.fields(1)
	return t, c.Err
}

func (c *Cursor) tableAt(depth int) Table {
	if depth > MaxDepth {
		c.Fail("a table nested too deep")
		return nil
	}
	inner := Cursor{Rest: c.LongBytes()}
	t := inner.fields(depth)
	if inner.Err != nil && c.Err == nil {
		c.Err, c.Rest = inner.Err, nil
	}
	return t
}

func (c *Cursor) fields(depth int) Table {
	var t Table
	for len(c.Rest) > 0 && c.Err == nil {
		name := string(c.ShortBytes())
		t = append(t, Field{Name: name, Value: c.value(depth)})
	}
	return t
}

func (c *Cursor) array(depth int) Array {
	if depth > MaxDepth {
		c.Fail("an array nested too deep")
		return nil
	}
	inner := Cursor{Rest: c.LongBytes()}
	a := Array{}
	for len(inner.Rest) > 0 && inner.Err == nil {
		a = append(a, inner.value(depth))
	}
	if inner.Err != nil && c.Err == nil {
		c.Err, c.Rest = inner.Err, nil
	}
	return a
}

// value reads a tag and its value.
func (c *Cursor) value(depth int) any { return c.tagged(c.Octet(), depth) }

// tagged reads the value of a tag. The tags are RabbitMQ's: where they differ from
// the specification, clients follow RabbitMQ ('s' is a short, 'l' and 'L' are
// the same signed 64 bits).
func (c *Cursor) tagged(tag byte, depth int) any {
	switch tag {
	case 't':
		return c.Octet() != 0
	case 'b':
		return int8(c.Octet())
	case 'B':
		return c.Octet()
	case 's':
		return int16(c.Short())
	case 'u':
		return c.Short()
	case 'I':
		return int32(c.Long())
	case 'i':
		return c.Long()
	case 'l', 'L':
		return int64(c.Longlong())
	case 'f':
		return math.Float32frombits(c.Long())
	case 'd':
		return math.Float64frombits(c.Longlong())
	case 'D':
		return Decimal{Scale: c.Octet(), Value: c.Long()}
	case 'S':
		return string(c.LongBytes())
	case 'x':
		return append([]byte{}, c.LongBytes()...)
	case 'T':
		return Timestamp(c.Longlong())
	case 'A':
		return c.array(depth + 1)
	case 'F':
		return c.tableAt(depth + 1)
	case 'V':
		return nil
	default:
		c.Fail(fmt.Sprintf("type tag %q", tag))
		return nil
	}
}

// Append appends a table with its length prefix. A value of a type not listed for
// Field is written as void.
func Append(b []byte, t Table) []byte {
	start := len(b)
	b = append(b, 0, 0, 0, 0)
	for i := range t {
		b = AppendShortstr(b, t[i].Name)
		b = AppendValue(b, t[i].Value)
	}
	binary.BigEndian.PutUint32(b[start:], uint32(len(b)-start-4))
	return b
}

// AppendValue appends the tag and the bytes of a value, as Append does for each field.
func AppendValue(b []byte, v any) []byte {
	switch v := v.(type) {
	case bool:
		return appendBool(b, v)
	case int8:
		return append(b, 'b', byte(v))
	case uint8:
		return append(b, 'B', v)
	case int16:
		return binary.BigEndian.AppendUint16(append(b, 's'), uint16(v))
	case uint16:
		return binary.BigEndian.AppendUint16(append(b, 'u'), v)
	case int32:
		return binary.BigEndian.AppendUint32(append(b, 'I'), uint32(v))
	case uint32:
		return binary.BigEndian.AppendUint32(append(b, 'i'), v)
	case int64:
		return binary.BigEndian.AppendUint64(append(b, 'l'), uint64(v))
	case float32:
		return binary.BigEndian.AppendUint32(append(b, 'f'), math.Float32bits(v))
	case float64:
		return binary.BigEndian.AppendUint64(append(b, 'd'), math.Float64bits(v))
	case Decimal:
		return binary.BigEndian.AppendUint32(append(b, 'D', v.Scale), v.Value)
	case string:
		return AppendLongstr(append(b, 'S'), v)
	case []byte:
		return AppendLongstr(append(b, 'x'), v)
	case Timestamp:
		return binary.BigEndian.AppendUint64(append(b, 'T'), uint64(v))
	case Array:
		b = append(b, 'A', 0, 0, 0, 0)
		start := len(b)
		for _, e := range v {
			b = AppendValue(b, e)
		}
		binary.BigEndian.PutUint32(b[start-4:], uint32(len(b)-start))
		return b
	case Table:
		return Append(append(b, 'F'), v)
	default:
		return append(b, 'V')
	}
}

func appendBool(b []byte, v bool) []byte {
	if v {
		return append(b, 't', 1)
	}
	return append(b, 't', 0)
}

// Encode returns the content of a table.
func Encode(t Table) []byte { return Append(nil, t)[4:] }
