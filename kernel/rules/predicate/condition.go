package predicate

import (
	"cmp"
	"encoding/json"
	"regexp"
	"slices"
	"strings"
)

// Operator compares a header or a JSON field with the value of a Condition.
type Operator string

// The operators.
const (
	Equal          Operator = "="
	NotEqual       Operator = "!="
	Less           Operator = "<"
	LessOrEqual    Operator = "<="
	Greater        Operator = ">"
	GreaterOrEqual Operator = ">="
)

// operators is in the order of parsing: "<=" must be tried before "<".
var operators = []Operator{NotEqual, LessOrEqual, GreaterOrEqual, Equal, Less, Greater}

// operatorCharacters need a backslash in a name.
const operatorCharacters = "=!<>"

// Condition requires that a header or JSON field exists and, unless Value is nil, compares with
// Value as Operator says.
//
// Equal and NotEqual compare a JSON number by its exact value, and everything else as text. The other
// operators compare numbers if Value is one, including those in strings and headers. Otherwise they
// compare strings and headers bytewise, which orders ISO 8601 times.
type Condition struct {
	Name     string   `json:"name"`
	Operator Operator `json:"operator,omitempty"` // one of = != < <= > >=; the default is =
	Value    *string  `json:"value,omitempty"`
}

// ParseConditions parses each text as a name, which an operator and a value may follow, as in "temp>30"
// or "temp > 30". "==" is the same as "=", and a value may be written as a JSON string. It returns CodeInvalid for a
// text that seems to hold several conditions. Compile reports what else is invalid.
func ParseConditions(texts []string) ([]Condition, error) {
	var conditions []Condition
	for _, text := range texts {
		c := parseCondition(text)
		isQuoted := c.Value != nil && unquote(c.Value)
		if plainConnective.MatchString(c.Name) || (!isQuoted && c.HidesSecond()) {
			return nil, invalid("%.100q looks like several conditions, but a field or header takes one; "+
				"use --where (in the API: where) for and, or and not, or put a value that is meant literally in double quotes", text)
		}
		conditions = append(conditions, c)
	}
	return conditions, nil
}

// parseCondition leaves the quotes of a value in place.
func parseCondition(text string) Condition {
	at := indexOperator(text)
	if at < 0 {
		return Condition{Name: text}
	}

	for _, operator := range operators {
		value, found := strings.CutPrefix(text[at:], string(operator))
		if !found {
			continue
		}

		c := Condition{Name: strings.TrimRight(text[:at], " "), Value: &value}
		if operator != Equal {
			c.Operator = operator
		} else {
			value = strings.TrimPrefix(value, "=")
		}
		if len(c.Name) < at || operator.Orders() {
			value = strings.TrimLeft(value, " ")
		}
		return c
	}
	return Condition{Name: text}
}

var (
	// plainConnective matches what joins two conditions, and is rare in ordinary text.
	plainConnective = regexp.MustCompile(`\s(AND|OR)[\s(]|&&|\|\|`)
	// wordConnective also occurs in ordinary text, such as "Tom and Jerry".
	wordConnective = regexp.MustCompile(`(?i)\s(and|or)[\s(]`)
	// secondTest matches a wordConnective that a test follows, or that follows a number, a truth value or a quoted text.
	secondTest = regexp.MustCompile(
		`(?is)\s(and|or)[\s(].*([=<>]|\sis\s+(not\s+)?(null|number|json))|^([-+]?[\d.]+|true|false|".*"|'.*')\s+(and|or)[\s(]`)
)

// HidesSecond reports whether the value looks like a value and a second condition, as in "80 or kind=vibration".
func (c Condition) HidesSecond() bool {
	switch {
	case c.Value == nil:
		return false
	case c.Operator.Orders() && (wordConnective.MatchString(*c.Value) || indexOperator(*c.Value) > 0):
		return true
	}
	return plainConnective.MatchString(*c.Value) || secondTest.MatchString(*c.Value)
}

// unquote replaces a text that is a JSON string by its contents, and reports whether it is one.
func unquote(text *string) bool {
	return strings.HasPrefix(*text, `"`) && json.Unmarshal([]byte(*text), text) == nil
}

// indexOperator returns the index of the first operator character that is not escaped, or -1.
func indexOperator(text string) int {
	for i := 0; i < len(text); i++ {
		if text[i] == '\\' {
			i++
		} else if strings.IndexByte(operatorCharacters, text[i]) >= 0 {
			return i
		}
	}
	return -1
}

// Orders reports whether o is one of <, <=, > and >=.
func (o Operator) Orders() bool { return o != "" && o != Equal && o != NotEqual }

// holds reports whether o is true of two operands whose order is that of cmp.Compare.
func (o Operator) holds(order int) bool {
	switch o {
	case NotEqual:
		return order != 0
	case Less:
		return order < 0
	case LessOrEqual:
		return order <= 0
	case Greater:
		return order > 0
	case GreaterOrEqual:
		return order >= 0
	}
	return order == 0
}

// validate refuses the conditions that are probably mistyped, because they would match nothing.
func (c Condition) validate() error {
	switch {
	case c.Name == "":
		return invalid("a header or JSON field of the filter has no name")
	case indexOperator(c.Name) >= 0:
		return invalid("the name %.100q in the filter needs a backslash before each =, !, < and >", c.Name)
	case c.Operator != "" && !slices.Contains(operators, c.Operator):
		return invalid("the operator of %.100q in the filter must be =, !=, <, <=, > or >=", c.Name)
	case c.Operator != "" && c.Value == nil:
		return invalid("the operator of %.100q in the filter needs a value", c.Name)
	case c.Operator.Orders() && (*c.Value == "" || indexOperator(*c.Value) == 0):
		return invalid("the operator %s of %.100q in the filter needs a number or a text after it", c.Operator, c.Name)
	}
	return nil
}

// comparison is the compiled operator and value of a Condition.
type comparison struct {
	operator Operator // empty if the condition has no value
	text     string
	number   decimal
	isNumber bool
}

func compileComparison(c Condition) comparison {
	if c.Value == nil {
		return comparison{}
	}
	compiled := comparison{operator: cmp.Or(c.Operator, Equal), text: *c.Value}
	compiled.number, compiled.isNumber = parseDecimal(*c.Value)
	return compiled
}

// matchText compares a header or a JSON string.
func (c *comparison) matchText(text string) bool {
	switch {
	case c.operator == "":
		return true
	case c.operator.Orders() && c.isNumber:
		return c.matchNumber(text)
	}
	return c.operator.holds(strings.Compare(text, c.text))
}

// matchNumber compares the text of a number.
func (c *comparison) matchNumber(text string) bool {
	number, ok := parseDecimal(text)
	if !ok || !c.isNumber {
		return c.matchUnordered(text)
	}
	return c.operator.holds(number.compare(c.number))
}

// matchUnordered compares a value that is neither less nor greater than that of the condition.
func (c *comparison) matchUnordered(text string) bool {
	return !c.operator.Orders() && c.matchText(text)
}
