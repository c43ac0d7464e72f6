package amqp10

import (
	"math"
	"unicode/utf8"

	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/protocols/amqp10/wire"
)

// This file converts header values between the AMQP 1.0 encoding and AMQP 0-9-1 field tables. It builds no Go values
// for lists and maps, because those could take a hundred times the encoded size. The conversion is therefore safe to
// run on every message.

// freeElements is part of the limit on converted list and map elements: a message may have one element for each byte of
// its headers, plus freeElements. Only arrays of a type without bytes, such as null, can have more elements than bytes.
const freeElements = 1024

// headerWriter appends the headers of one message to a field table.
type headerWriter struct {
	elements uint64 // number of elements that may still be converted
}

func newHeaderWriter(m *wire.Message) headerWriter {
	return headerWriter{elements: uint64(len(m.Annotations) + len(m.Application) + freeElements)}
}

// appendHeader appends a table entry for a value that has passed wire.Value.Check. A value with too many elements is
// stored as its encoded bytes. As in RabbitMQ, an infinity or NaN is left out, because some clients disconnect on it.
func (w *headerWriter) appendHeader(table []byte, name string, value wire.Value) []byte {
	n := value.Node().Plain()
	if !isFinite(n.Scalar()) {
		return table
	}

	converted, ok := w.appendValue(fieldtable.AppendName(table, name), n)
	if !ok {
		return fieldtable.AppendBytesField(converted[:len(table)], name, value)
	}
	return converted
}

// appendValue appends n as a field table value. It converts as toField does, but builds no Go values for lists and
// maps. It reports false if n has too many elements.
func (w *headerWriter) appendValue(b []byte, n wire.Node) (_ []byte, ok bool) {
	if !n.IsList() && !n.IsMap() {
		scalar := n.Scalar()
		if !isFinite(scalar) {
			scalar = nil
		}
		return fieldtable.AppendValue(b, toField(scalar)), true
	}

	children := n.Children()
	if children.Len() > w.elements {
		return b, false
	}
	w.elements -= children.Len()

	tag := byte('A')
	if n.IsMap() {
		tag = 'F'
	}
	b, start := fieldtable.Begin(b, tag)
	for children.More() {
		if n.IsMap() {
			name, isText := children.Next().Plain().Text()
			if !isText || len(name) > fieldtable.MaxName {
				children.Next()
				continue
			}
			b = fieldtable.AppendName(b, name)
		}

		if b, ok = w.appendValue(b, children.Next().Plain()); !ok {
			return b, false
		}
	}
	return fieldtable.End(b, start), true
}

// isFinite reports whether v is anything but an infinity or a NaN.
func isFinite(v any) bool {
	f, _ := v.(float64)
	if short, ok := v.(float32); ok {
		f = float64(short)
	}
	return !math.IsNaN(f) && !math.IsInf(f, 0)
}

// appendField appends the AMQP 1.0 encoding of the current value of entry, which walks a valid table. It converts as
// fromField does, but builds no Go values for arrays and tables.
func appendField(b []byte, entry *fieldtable.Walk) []byte {
	switch entry.Tag {
	case 'S':
		return appendText(b, alias(entry.Value))
	case 'A':
		return appendArray(b, entry.Value)
	case 'F':
		return appendTable(b, entry.Value)
	}
	return wire.Append(b, fromField(entry.Scalar()))
}

func appendArray(b, content []byte) []byte {
	b, start := wire.Begin(b)
	count := 0
	w := fieldtable.WalkArray(content)
	for w.Next() {
		b = appendField(b, &w)
		count++
	}
	return wire.EndList(b, start, count)
}

func appendTable(b, content []byte) []byte {
	b, start := wire.Begin(b)
	count := 0
	w := fieldtable.WalkTable(content)
	for w.Next() {
		if utf8.Valid(w.Name) {
			b = appendField(wire.AppendString(b, w.Name), &w)
			count++
		}
	}
	return wire.EndMap(b, start, count)
}
