package routing

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/mqttstring"
)

// Template computes an MQTT topic name or a routing key from a record's key and headers.
// It is immutable.
type Template struct {
	parts      []templatePart
	wildcards  string // never allowed in a value
	separators string // allowed only in a multi-level value
	maxLength  int
	// dotted is set for a routing key whose literal text has dots but no "/". A "/" in a
	// value would make the key an MQTT topic name, in which those dots separate nothing.
	dotted bool
}

// templatePart is literal text, or a placeholder if field is set.
type templatePart struct {
	text       string // the literal, or the header name; empty for the key
	field      string // the placeholder as written, for errors
	multiLevel bool
}

// maxTemplate is the length limit of a template in bytes.
const maxTemplate = 1024

// ParseTemplate parses text with the placeholders {key} and {header.NAME}. The value of a
// placeholder must stay within one level, unless the placeholder ends in "...", as in
// {key...}. mqtt selects topic names rather than routing keys.
func ParseTemplate(text string, mqtt bool) (*Template, error) {
	// Any exchange may be bound to amq.topic, so routing keys obey both syntaxes.
	t := &Template{wildcards: "*#+", separators: "./", maxLength: kernel.MaxName}
	if mqtt {
		t = &Template{wildcards: "+#", separators: "/", maxLength: math.MaxUint16}
	}
	switch {
	case len(text) > maxTemplate:
		return nil, fmt.Errorf("the template is longer than %d bytes", maxTemplate)
	case !mqttstring.Valid([]byte(text)):
		return nil, errors.New("the template is not UTF-8 text without control characters")
	case mqtt && text == "":
		return nil, errors.New("the template is empty")
	}

	literals := ""
	for rest, more := text, true; more; {
		var literal, field string
		literal, rest, more = strings.Cut(rest, "{")
		if mqtt && kernel.HasWildcard(literal) {
			return nil, errors.New("the template contains a wildcard")
		}

		closed := !strings.Contains(literal, "}")
		if more && closed {
			field, rest, closed = strings.Cut(rest, "}")
		}
		if !closed {
			return nil, errors.New("the template has an unmatched brace")
		}

		t.parts = append(t.parts, templatePart{text: literal})
		literals += literal
		if more {
			name, multiLevel := strings.CutSuffix(field, "...")
			header, isHeader := strings.CutPrefix(name, "header.")
			if name == "key" {
				header = ""
			} else if !isHeader || header == "" {
				return nil, fmt.Errorf("unknown placeholder {%s}; use {key} or {header.NAME}", field)
			}
			t.parts = append(t.parts, templatePart{text: header, field: "{" + field + "}", multiLevel: multiLevel})
		}
	}
	t.dotted = !mqtt && strings.Contains(literals, ".") && !kernel.KeyIsName(literals)
	if mqtt && text[0] == '$' {
		if err := t.checkDollarName(); err != nil {
			return nil, err
		}
	}
	return t, nil
}

// checkDollarName checks that a client may publish to the topics of a template that begins with $.
func (t *Template) checkDollarName() error {
	hasValues := len(t.parts) > 1
	if hasValues && !strings.Contains(t.parts[0].text, "/") {
		return errors.New("a first level that begins with $ cannot have a placeholder")
	}

	example := t.fill("1", "1")
	if kernel.IsSystem(example) || kernel.IsShare(example) {
		return errors.New("the template names MQTT topics that are reserved for the broker")
	}
	_, _, err := kernel.CutDelay(example, false)
	return err
}

// fill returns the template with a text in place of each placeholder.
func (t *Template) fill(oneLevel, manyLevels string) string {
	var address strings.Builder
	for _, p := range t.parts {
		switch {
		case p.field == "":
			address.WriteString(p.text)
		case p.multiLevel:
			address.WriteString(manyLevels)
		default:
			address.WriteString(oneLevel)
		}
	}
	return address.String()
}

// Expand appends the address of r to dst. It fails if a value is missing or would take the
// address outside the template. Of repeated headers the last one counts, as in Kafka.
func (t *Template) Expand(dst []byte, r *kernel.Record) ([]byte, error) {
	start := len(dst)
	for _, p := range t.parts {
		if p.field == "" {
			dst = append(dst, p.text...)
			continue
		}

		value := p.valueIn(r)
		switch {
		case len(value) == 0:
			return dst, fmt.Errorf("the record has no value for %s", p.field)
		case len(value) > t.maxLength:
			return dst, fmt.Errorf("the value of %s is longer than %d bytes", p.field, t.maxLength)
		case !mqttstring.Valid(value):
			return dst, fmt.Errorf("the value of %s is not text: %.64q", p.field, value)
		case bytes.ContainsAny(value, t.wildcards):
			return dst, fmt.Errorf("the value of %s contains a wildcard: %.64q", p.field, value)
		case !p.multiLevel && bytes.ContainsAny(value, t.separators), t.dotted && bytes.IndexByte(value, '/') >= 0:
			return dst, fmt.Errorf("the value of %s contains a separator: %.64q", p.field, value)
		case len(dst) == start && value[0] == '$':
			return dst, fmt.Errorf("the value of %s begins a reserved name: %.64q", p.field, value)
		}
		dst = append(dst, value...)
	}

	if len(dst)-start > t.maxLength {
		return dst, fmt.Errorf("the address is longer than %d bytes", t.maxLength)
	}
	return dst, nil
}

// Filter returns an MQTT filter that matches the topic of every address of the template.
func (t *Template) Filter() string {
	const oneLevel, manyLevels = "\x00", "\x01" // a template has no control characters
	name := t.fill(oneLevel, manyLevels)
	if t.dotted {
		name = kernel.NameOfKey(name)
	}
	if delayed, ok := strings.CutPrefix(name, kernel.DelayedPrefix); ok {
		_, name, _ = strings.Cut(delayed, "/")
	}

	levels := strings.Split(name, "/")
	for i, level := range levels {
		if strings.Contains(level, manyLevels) {
			return strings.Join(append(levels[:i], "#"), "/")
		}
		if strings.Contains(level, oneLevel) || kernel.HasWildcard(level) {
			levels[i] = "+"
		}
	}
	return strings.Join(levels, "/")
}

func (p *templatePart) valueIn(r *kernel.Record) (value []byte) {
	if p.text == "" {
		return r.Key
	}
	for _, h := range r.Headers {
		if kernel.HeaderHasName(h.Key, p.text) {
			value = h.Value
		}
	}
	return value
}
