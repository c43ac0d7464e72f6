package packettrace

import (
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"unicode"
)

const (
	// maxPairs is the length of a line at which Pairs stops taking values. maxValue is the length at which a value is
	// truncated. Both are in bytes.
	maxPairs = 2 << 10
	maxValue = 256
)

// Description is what an adapter says about a packet. No part of it may hold a credential.
type Description struct {
	Name string
	// Fields is for everything but the content of messages.
	Fields Pairs
	// Content is for payloads, keys, headers and properties, which need the permission to read.
	Content Pairs
}

// Pairs builds a line of name=value pairs of limited length. Values are copied, and quoted so that
// the line has no control characters. The zero value is empty.
type Pairs struct {
	b   []byte
	cut bool
}

// String returns the line.
func (p *Pairs) String() string {
	if p.cut {
		return string(p.b) + " ..."
	}
	return string(p.b)
}

// Full reports whether further values are dropped, and if so marks the line as incomplete.
func (p *Pairs) Full() bool {
	p.cut = p.cut || len(p.b) >= maxPairs
	return p.cut
}

// Value adds a number or a word that needs no quotes. An empty name adds only the value.
func (p *Pairs) Value(name string, value any) {
	if p.begin(name) {
		p.b = fmt.Append(p.b, value)
	}
}

// Flag adds a name without a value if set is true.
func (p *Pairs) Flag(name string, set bool) {
	if set {
		p.Value("", name)
	}
}

// Text adds a quoted string unless it is empty.
func (p *Pairs) Text(name, value string) {
	if value != "" && p.begin(name) {
		p.quote(value)
	}
}

// Bytes is Text for a byte slice.
func (p *Pairs) Bytes(name string, value []byte) {
	p.Text(name, string(value[:min(len(value), maxValue+1)]))
}

// Group adds the pairs that fill adds, in braces.
func (p *Pairs) Group(name string, fill func()) {
	if p.begin(name) {
		p.b = append(p.b, '{')
		fill()
		p.b = append(p.b, '}')
	}
}

// Override handles a field in place of Pairs.Struct if it returns true. name is in snake case.
type Override func(name string, value reflect.Value) bool

// Struct adds the exported fields of a struct or of a pointer to one, except those that are false,
// nil or empty. Of a byte slice it adds only the length. override may be nil.
func (p *Pairs) Struct(v any, override Override) {
	p.fields(reflect.Indirect(reflect.ValueOf(v)), override)
}

// Any adds a value of any type, as Struct adds a field. name may come from a client.
func (p *Pairs) Any(name string, v any, override Override) {
	if v == false {
		v = word("false")
	}
	p.any(name, reflect.ValueOf(v), override)
}

// word is a string without quotes.
type word string

func (p *Pairs) fields(v reflect.Value, override Override) {
	for i := range v.NumField() {
		field := v.Type().Field(i)
		if !field.IsExported() {
			continue
		}
		if name := snakeCase(field.Name); override == nil || !override(name, v.Field(i)) {
			p.any(name, v.Field(i), override)
		}
	}
}

func (p *Pairs) any(name string, v reflect.Value, override Override) {
	switch v.Kind() {
	case reflect.Invalid:
	case reflect.Pointer, reflect.Interface:
		p.any(name, v.Elem(), override)
	case reflect.Bool:
		if v.Bool() {
			p.Value(name, true)
		}
	case reflect.String:
		if v.Type() == reflect.TypeFor[word]() {
			p.Value(name, v.String())
		} else {
			p.Text(name, v.String())
		}
	case reflect.Struct:
		p.Group(name, func() { p.fields(v, override) })
	case reflect.Array: // an ID
		if !v.IsZero() {
			p.Value(name, fmt.Sprintf("%x", v.Interface()))
		}
	case reflect.Slice:
		p.slice(name, v, override)
	default:
		p.Value(name, v.Interface())
	}
}

func (p *Pairs) slice(name string, v reflect.Value, override Override) {
	switch {
	case v.Len() == 0:
	case v.Type().Elem().Kind() == reflect.Uint8:
		p.Value(name, fmt.Sprintf("(%d bytes)", v.Len()))
	case p.begin(name):
		p.b = append(p.b, '[')
		for i := 0; i < v.Len() && !p.Full(); i++ {
			p.any("", v.Index(i), override)
		}
		p.b = append(p.b, ']')
	}
}

// begin starts a pair and reports whether there is room for it.
func (p *Pairs) begin(name string) bool {
	if p.Full() {
		return false
	}

	if n := len(p.b); n > 0 && p.b[n-1] != '{' && p.b[n-1] != '[' {
		p.b = append(p.b, ' ')
	}
	if name == "" {
		return true
	}

	if len(name) > maxValue || strings.ContainsFunc(name, needsQuotes) {
		p.quote(name)
	} else {
		p.b = append(p.b, name...)
	}
	p.b = append(p.b, '=')
	return true
}

func needsQuotes(r rune) bool {
	return r > unicode.MaxASCII || (!unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("_-.", r))
}

func (p *Pairs) quote(s string) {
	p.b = strconv.AppendQuote(p.b, s[:min(len(s), maxValue)])
	if len(s) > maxValue {
		p.b = append(p.b, "..."...)
	}
}

// snakeCase converts a Go name such as "ProducerIDs" to "producer_ids".
func snakeCase(name string) string {
	var b strings.Builder
	for i, r := range name {
		if i > 0 && unicode.IsUpper(r) && !unicode.IsUpper(rune(name[i-1])) {
			b.WriteByte('_')
		}
		b.WriteRune(unicode.ToLower(r))
	}
	return b.String()
}
