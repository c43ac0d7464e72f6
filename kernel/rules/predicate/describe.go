package predicate

import (
	"cmp"
	"encoding/json"
	"strconv"
	"strings"
	"time"
)

// String returns the conditions for people to read. A Spec that has only Where gives exactly that text.
func (s Spec) String() string {
	var parts []string
	for _, text := range [][2]string{{"text", s.Text}, {"key", s.Key}, {"topic", s.Topic}, {"trace", s.Trace}} {
		if text[1] != "" {
			parts = append(parts, text[0]+" "+strconv.Quote(text[1]))
		}
	}
	for _, c := range s.Headers {
		parts = append(parts, "header "+c.String())
	}
	for _, c := range s.Fields {
		parts = append(parts, c.String())
	}
	if s.Since != 0 {
		parts = append(parts, "since "+time.UnixMilli(s.Since).UTC().Format(time.RFC3339Nano))
	}
	if s.Until != 0 {
		parts = append(parts, "until "+time.UnixMilli(s.Until).UTC().Format(time.RFC3339Nano))
	}

	switch {
	case len(parts) == 0:
		return s.Where
	case s.Where != "":
		parts = append(parts, "("+s.Where+")")
	}
	return strings.Join(parts, " and ")
}

// String returns a text that ParseConditions accepts.
func (c Condition) String() string {
	if c.Value == nil {
		return c.Name
	}

	value := *c.Value
	if _, isNumber := parseDecimal(value); !isNumber {
		quoted, _ := json.Marshal(value) // a string
		value = string(quoted)
	}
	return c.Name + string(cmp.Or(c.Operator, Equal)) + value
}
