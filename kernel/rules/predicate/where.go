package predicate

import (
	"bytes"

	"github.com/tidwall/gjson"
)

// truth is one of SQL's three values. In their order, "and" is the minimum and "or" the maximum.
type truth uint8

const (
	no truth = iota
	unknown
	yes
)

func truthOf(b bool) truth {
	if b {
		return yes
	}
	return no
}

// node is a compiled part of Spec.Where.
type node interface {
	evaluate(m *candidate) truth
}

// allOf is "and".
type allOf []node

func (nodes allOf) evaluate(m *candidate) truth {
	result := yes
	for i := 0; i < len(nodes) && result != no; i++ {
		result = min(result, nodes[i].evaluate(m))
	}
	return result
}

// anyOf is "or".
type anyOf []node

func (nodes anyOf) evaluate(m *candidate) truth {
	result := no
	for i := 0; i < len(nodes) && result != yes; i++ {
		result = max(result, nodes[i].evaluate(m))
	}
	return result
}

// negation is "not".
type negation struct{ operand node }

func (n negation) evaluate(m *candidate) truth { return yes - n.operand.evaluate(m) }

// validJSON is "payload is json".
type validJSON struct{}

func (validJSON) evaluate(m *candidate) truth { return truthOf(m.validJSON() != nil) }

// subject is the part of a message that a name stands for.
type subject uint8

const (
	subjectField subject = iota
	subjectHeader
	subjectKey
	subjectTopic
	subjectPayload
)

// test applies a check to the values of a name, and is true if one of them passes. There can be several, as with a
// repeated header or a path with "*".
type test struct {
	subject subject
	path    path   // of a field
	header  string // the name of a header
	check   check
}

func (t *test) evaluate(m *candidate) truth {
	hasValue := false
	passesText := func(text string) bool {
		hasValue = true
		return t.check.passesText(text)
	}

	var passes bool
	switch t.subject {
	case subjectField:
		passes = t.path.any(m.validJSON(), func(field gjson.Result) bool {
			hasValue = hasValue || field.Type != gjson.Null
			return t.check.passesField(field)
		})
	case subjectHeader:
		passes = anyHeader(m.view, t.header, passesText)
	case subjectKey:
		passes = anyKey(m.view, passesText)
	case subjectTopic:
		passes = anyTopic(m.view, passesText)
	case subjectPayload:
		payload, isWhole := m.payload()
		passes = isWhole && payload != nil && passesText(stringOf(bytes.TrimSpace(payload)))
	}

	if !hasValue && t.check.needsValue() {
		return unknown
	}
	return truthOf(passes)
}

// checkKind is what a check asks of a value.
type checkKind uint8

const (
	checkCompares      checkKind = iota
	checkMatchesFilter           // comparison.text is the MQTT filter
	checkExists                  // a JSON null passes
	checkHasValue                // it does not
	checkIsNumber
)

// check examines one value.
type check struct {
	kind       checkKind
	comparison comparison
	byValue    bool // a text that spells a number compares as that number
}

// needsValue reports whether the result is unknown for a name that is missing or null.
func (c *check) needsValue() bool { return c.kind == checkCompares || c.kind == checkMatchesFilter }

func (c *check) passesText(text string) bool {
	switch c.kind {
	case checkCompares:
		if c.byValue {
			return c.comparison.matchNumber(text)
		}
		return c.comparison.matchText(text)
	case checkMatchesFilter:
		return matchesFilter(c.comparison.text, text)
	case checkIsNumber:
		_, isNumber := parseDecimal(text)
		return isNumber
	}
	return true
}

func (c *check) passesField(field gjson.Result) bool {
	switch c.kind {
	case checkExists:
		return true
	case checkHasValue:
		return field.Type != gjson.Null
	case checkIsNumber:
		return field.Type == gjson.Number
	}
	return field.Type != gjson.Null && c.comparison.matchField(field)
}
