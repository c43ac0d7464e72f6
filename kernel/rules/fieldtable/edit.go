package fieldtable

import "slices"

// Has reports whether an encoded table has an entry of that name.
func Has(table []byte, name string) bool {
	for w := WalkTable(table); w.Next(); {
		if string(w.Name) == name {
			return true
		}
	}
	return false
}

// Keep filters the entries of an encoded table in place.
func Keep(content []byte, keep func(name, entry []byte) bool) []byte {
	kept, rest := content[:0], content
	for w := WalkTable(content); w.Next(); {
		entry := rest[:len(rest)-len(w.Rest())]
		rest = w.Rest()
		if keep(w.Name, entry) {
			kept = append(kept, entry...)
		}
	}
	return kept
}

// WithInteger returns a copy of an encoded table in which a field, if present, has that value. Like
// RabbitMQ it writes a 32-bit integer, unless the value needs more.
func WithInteger(table []byte, name string, value int64) []byte {
	field := Field{Name: name, Value: value}
	if value == int64(int32(value)) {
		field.Value = int32(value)
	}
	out, rest := make([]byte, 0, len(table)+8), table
	for w := WalkTable(table); w.Next(); rest = w.Rest() {
		if string(w.Name) == name {
			out = append(out, Encode(Table{field})...)
		} else {
			out = append(out, rest[:len(rest)-len(w.Rest())]...)
		}
	}
	return out
}

// WithText returns a copy of a header table in which a header is set to a string.
func WithText(table []byte, name, value string) []byte {
	others := Keep(slices.Clone(table), func(field, _ []byte) bool { return string(field) != name })
	return AppendLongstrField(others, name, value)
}
