package predicate

import (
	"strings"

	"github.com/alecthomas/participle/v2/lexer"

	"github.com/trivium-mq/trivium/kernel"
)

// Limits of Spec.Where, which bound the work for one record.
const (
	maxWhereBytes = 4096
	maxWhereDepth = 32 // of parentheses and not
	maxWhereTests = 64 // each value of in and between counts
)

// whereCompiler turns the syntax tree of a condition into nodes. It keeps the first error, and its results are
// meaningless after one.
type whereCompiler struct {
	text  string
	tests int
	err   error
}

// compileWhere compiles the text of Spec.Where. Errors: CodeInvalid.
func compileWhere(text string) (node, error) {
	parsed, err := parseWhere(text)
	if err != nil {
		return nil, err
	}

	c := &whereCompiler{text: text}
	root := c.expression(parsed, 0)
	return root, c.err
}

func (c *whereCompiler) fail(at lexer.Position, format string, args ...any) {
	if c.err == nil {
		c.err = errorAt(c.text, at, format, args...)
	}
}

func (c *whereCompiler) expression(e *expression, depth int) node {
	var terms anyOf
	for _, t := range e.Terms {
		var conditions allOf
		for _, condition := range t.Conditions {
			conditions = append(conditions, c.condition(condition, depth))
		}
		terms = append(terms, conditions)
	}
	return terms
}

func (c *whereCompiler) condition(syntax *condition, depth int) node {
	switch {
	case depth > maxWhereDepth:
		c.fail(syntax.Pos, "parentheses and not may be nested at most %d deep", maxWhereDepth)
		return nil
	case syntax.Not != nil:
		return negation{c.condition(syntax.Not, depth+1)}
	case syntax.Group != nil:
		return c.expression(syntax.Group, depth+1)
	case syntax.Exists != nil:
		return c.test(syntax.Exists, check{kind: checkExists})
	}

	n := c.operator(syntax.Name, syntax.Test)
	if syntax.Test.Not || syntax.Test.IsNot {
		return negation{n}
	}
	return n
}

// operator compiles a name with what follows it, apart from a not.
func (c *whereCompiler) operator(n *name, o *operator) node {
	switch is := strings.ToLower(o.Is); {
	case o.Value != nil:
		return c.comparison(n, operatorOf(o.Symbol), o.Value)
	case o.Between != nil:
		return allOf{c.comparison(n, GreaterOrEqual, o.Between[0]), c.comparison(n, LessOrEqual, o.Between[1])}
	case o.In != nil:
		var alternatives anyOf
		for _, v := range o.In {
			alternatives = append(alternatives, c.comparison(n, Equal, v))
		}
		return alternatives
	case o.Matches != nil:
		return c.topicFilter(n, o.Matches)
	case is == "null":
		return negation{c.test(n, check{kind: checkHasValue})}
	case is == "number":
		return c.test(n, check{kind: checkIsNumber})
	}

	if n.Text != namePayload {
		c.fail(n.Pos, "only the whole payload can be tested for JSON, as in: payload is json")
	}
	c.count(n)
	return validJSON{}
}

func operatorOf(symbol string) Operator {
	switch symbol {
	case "==":
		return Equal
	case "<>":
		return NotEqual
	}
	return Operator(symbol)
}

func (c *whereCompiler) comparison(n *name, o Operator, v *value) node {
	text := c.value(v)
	if n.Text == nameTopic && kernel.HasWildcard(text) {
		c.fail(v.Pos, "no topic has + or # in its name; for a filter, write: topic matches 'a/+/#'")
	}

	// A message can have two keys or topics, and differs only if both do.
	if o == NotEqual && (n.Text == nameKey || n.Text == nameTopic) {
		return negation{c.comparison(n, Equal, v)}
	}
	return c.test(n, check{
		kind:       checkCompares,
		comparison: compileComparison(Condition{Operator: o, Value: &text}),
		byValue:    n.Text == namePayload && v.Number != "",
	})
}

func (c *whereCompiler) topicFilter(n *name, v *value) node {
	filter := c.value(v)
	if n.Text != nameTopic {
		c.fail(n.Pos, "only the topic can match a filter, as in: topic matches 'a/+/#'")
	}
	if kernel.CheckFilter(filter) != nil {
		c.fail(v.Pos, "in an MQTT filter, + must fill a whole level, and # the last one")
	}
	return c.test(n, check{kind: checkMatchesFilter, comparison: comparison{text: filter}})
}

// value returns the text of a literal.
func (c *whereCompiler) value(v *value) string {
	switch word := strings.ToLower(v.Word); {
	case v.Number != "":
		return v.Number
	case v.Quoted != "":
		return unquoteSQL(v.Quoted)
	case quotedWord.MatchString(v.Word):
		return unquoteSQL(v.Word)
	case word == "true" || word == "false":
		return word
	case word == "null":
		c.fail(v.Pos, "a comparison with null is never true; write: is null, or: is not null")
	default:
		c.fail(v.Pos, "a value must be a number, true, false or a text in quotes, such as '%.40s'", v.Word)
	}
	return ""
}

func (c *whereCompiler) count(n *name) {
	c.tests++
	if c.tests > maxWhereTests {
		c.fail(n.Pos, "a condition may have at most %d comparisons", maxWhereTests)
	}
}

// The names that are no JSON fields, unless they are quoted or follow "payload.".
const (
	nameKey      = "key"
	nameTopic    = "topic"
	namePayload  = "payload"
	headerPrefix = "header."
)

// test returns the node that applies a check to the values of a name.
func (c *whereCompiler) test(n *name, check check) node {
	c.count(n)
	t := &test{check: check}
	switch header, isHeader := strings.CutPrefix(n.Text, headerPrefix); {
	case n.Text == nameKey:
		t.subject = subjectKey
	case n.Text == nameTopic:
		t.subject = subjectTopic
	case n.Text == namePayload:
		t.subject = subjectPayload
	case isHeader:
		t.subject = subjectHeader
		t.header = nameElement.ReplaceAllStringFunc(header, unquoteElement)
	default:
		c.refuseMisspelling(n)
		t.subject = subjectField
		t.path = c.path(n)
	}
	return t
}

// refuseMisspelling refuses a field that is probably meant as one of the other names, because it would match nothing.
func (c *whereCompiler) refuseMisspelling(n *name) {
	first, _, hasPath := strings.Cut(n.Text, ".")
	meant := strings.ToLower(first)
	if hasPath && (meant == "header" || meant == "headers") {
		meant = headerPrefix + "NAME"
	} else if isOther := meant == namePayload || (!hasPath && (meant == nameKey || meant == nameTopic)); !isOther {
		return
	}

	if first != meant {
		c.fail(n.Pos, "write %s, or payload.%.40s for a JSON field of that name", meant, n.Text)
	}
}

// path compiles the name of a JSON field.
func (c *whereCompiler) path(n *name) (p path) {
	elements := nameElement.FindAllString(n.Text, -1)
	if len(elements) > 1 && (elements[0] == namePayload || elements[0] == "$") {
		elements = elements[1:]
	}
	if len(elements) > maxPathElements {
		c.fail(n.Pos, "a JSON path may have at most %d elements", maxPathElements)
	}

	for _, element := range elements {
		switch element {
		case anyElement:
			p = append(p, anyElement)
		case `""`:
			c.fail(n.Pos, "the JSON path has an empty element")
		default:
			p = p.withName(unquoteElement(element))
		}
	}
	return p
}

func unquoteElement(element string) string {
	if element[0] == '"' {
		return unquoteSQL(element)
	}
	return element
}
