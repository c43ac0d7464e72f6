package predicate

import (
	"strings"
	"unsafe"

	"github.com/tidwall/gjson"
)

// maxPathElements bounds how often a payload is parsed for one field.
const maxPathElements = 16

// anyElement is the step of a path that stands for every member or array element.
const anyElement = "*"

// path leads to values in a JSON payload. Each step is anyElement, or a gjson path of literal names.
type path []string

// withName appends a name. It escapes the name, because gjson's queries and modifiers have no bound on their cost.
func (p path) withName(name string) path {
	last := len(p) - 1
	if last >= 0 && p[last] != anyElement {
		p[last] += "." + gjson.Escape(name)
		return p
	}
	return append(p, gjson.Escape(name))
}

// field is a condition on a JSON payload.
type field struct {
	path path
	comparison
}

// compileField compiles a condition on a JSON path.
func compileField(c Condition) (field, error) {
	f := field{comparison: compileComparison(c)}
	elements := splitPath(strings.TrimPrefix(c.Name, "$."))
	if len(elements) > maxPathElements {
		return f, invalid("the JSON path %q has more than %d elements", c.Name, maxPathElements)
	}

	for _, element := range elements {
		switch element {
		case "":
			return f, invalid("the JSON path %q has an empty element", c.Name)
		case anyElement:
			f.path = append(f.path, anyElement)
		default:
			f.path = f.path.withName(unescape(element))
		}
	}
	return f, nil
}

// splitPath splits a path at the dots that are not escaped.
func splitPath(path string) []string {
	var elements []string
	start := 0
	for i := 0; i < len(path); i++ {
		switch path[i] {
		case '\\':
			i++
		case '.':
			elements = append(elements, path[start:i])
			start = i + 1
		}
	}
	return append(elements, path[start:])
}

func unescape(element string) string {
	var name []byte
	for i := 0; i < len(element); i++ {
		if element[i] == '\\' && i+1 < len(element) {
			i++
		}
		name = append(name, element[i])
	}
	return string(name)
}

// stringOf converts without copying. The string must not outlive a call of Match; a stored record never changes.
func stringOf(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

// any reports whether the path leads to a value that matches. A payload that is no object or array has no values.
func (p path) any(payload []byte, matches func(gjson.Result) bool) bool {
	document := asJSON(payload)
	return document != nil && p.anyBelow(gjson.Result{Type: gjson.JSON, Raw: stringOf(document)}, matches)
}

func (p path) anyBelow(node gjson.Result, matches func(gjson.Result) bool) bool {
	switch {
	case len(p) == 0:
		return node.Exists() && matches(node)
	case node.Type != gjson.JSON:
		return false
	case p[0] != anyElement:
		return p[1:].anyBelow(gjson.Get(node.Raw, p[0]), matches)
	}

	found := false
	node.ForEach(func(_, child gjson.Result) bool {
		found = p[1:].anyBelow(child, matches)
		return !found
	})
	return found
}

// matchField compares a JSON value.
func (c *comparison) matchField(node gjson.Result) bool {
	switch node.Type {
	case gjson.String:
		return c.matchText(node.Str)
	case gjson.Number:
		return c.matchNumber(node.Raw)
	}
	return c.matchUnordered(node.Raw)
}
