package predicate

import (
	"encoding/json"
	"fmt"
	"math/big"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/trivium-mq/trivium/kernel"
)

// sample is a message as a plain evaluator sees it.
type sample struct {
	fields  map[string]any // nil unless the payload is a valid object; numbers are json.Number
	isValid bool
	texts   map[string]string // the topic, the key and the headers, by their names in a condition
}

// formula is a random condition with its value for one sample, which follows SQL's truth tables. nil is unknown.
type formula struct {
	text       string
	value      *bool
	precedence int // 1 for or, 2 for and, 3 for the rest
}

func (f formula) operand(precedence int) string {
	if f.precedence < precedence {
		return "(" + f.text + ")"
	}
	return f.text
}

func (f formula) is(b bool) bool { return f.value != nil && *f.value == b }

// lookUp returns the value of a name, which may be nil for a JSON null.
func (s sample) lookUp(name string) (value any, exists bool) {
	if name == "topic" || name == "key" || strings.HasPrefix(name, "header.") {
		value, exists = s.texts[name]
		return value, exists
	}

	value = s.fields
	for element := range strings.SplitSeq(name, ".") {
		object, _ := value.(map[string]any)
		value, exists = object[element]
		if !exists {
			return nil, false
		}
	}
	return value, true
}

// plainCompare follows the table "Comparisons" of the reference.
func plainCompare(value any, symbol, literal string) bool {
	text := fmt.Sprint(value)
	_, isString := value.(string)
	_, isNumber := value.(json.Number)
	a, textIsNumber := new(big.Rat).SetString(text)
	b, literalIsNumber := new(big.Rat).SetString(literal)
	orders := symbol != "=" && symbol != "<>"

	order := strings.Compare(text, literal)
	switch {
	case literalIsNumber && (isNumber || (isString && orders && textIsNumber)):
		order = a.Cmp(b)
	case orders && (!isString || literalIsNumber):
		return false
	}
	return map[string]bool{"=": order == 0, "<>": order != 0, "<": order < 0, "<=": order <= 0, ">": order > 0, ">=": order >= 0}[symbol]
}

func drawTest(t *rapid.T, s sample) formula {
	name := rapid.SampledFrom([]string{"a", "b", "o.a", "header.h", "key", "topic"}).Draw(t, "name")
	value, exists := s.lookUp(name)
	hasValue := exists && value != nil

	switch rapid.IntRange(0, 8).Draw(t, "test") {
	case 0:
		return formula{"exists(" + name + ")", &exists, 3}
	case 1:
		return formula{name + " is not null", &hasValue, 3}
	case 2:
		_, isNumber := value.(json.Number)
		_, isNumericText := new(big.Rat).SetString(s.texts[name])
		return formula{name + " is number", new(isNumber || isNumericText), 3}
	case 3:
		return formula{"payload is json", &s.isValid, 3}
	}

	symbol := rapid.SampledFrom([]string{"=", "<>", "<", "<=", ">", ">="}).Draw(t, "symbol")
	literal := rapid.SampledFrom([]string{"1", "2.0", "-3", "10", "'x'", "'y'", "'2'", "true"}).Draw(t, "literal")
	f := formula{text: name + " " + symbol + " " + literal, precedence: 3}
	if hasValue {
		f.value = new(plainCompare(value, symbol, strings.Trim(literal, "'")))
	}
	return f
}

func drawFormula(t *rapid.T, s sample, depth int) formula {
	kind := rapid.IntRange(0, 4).Draw(t, "kind")
	if depth == 0 || kind == 0 {
		return drawTest(t, s)
	}

	left := drawFormula(t, s, depth-1)
	if kind == 1 {
		f := formula{text: "not " + left.operand(3), precedence: 3}
		if left.value != nil {
			f.value = new(!*left.value)
		}
		return f
	}

	// One true operand decides an or, and one false operand an and.
	word, precedence, decisive := " or ", 1, true
	if kind == 2 {
		word, precedence, decisive = " AND ", 2, false
	}
	right := drawFormula(t, s, depth-1)
	f := formula{text: left.operand(precedence) + word + right.operand(precedence), precedence: precedence}
	switch {
	case left.is(decisive) || right.is(decisive):
		f.value = &decisive
	case left.value != nil && right.value != nil:
		f.value = new(!decisive)
	}
	return f
}

func drawPayload(t *rapid.T) string {
	values := rapid.SampledFrom([]string{"1", "2", "2e0", "-3.5", "10", `"x"`, `"\u0079"`, `"2"`, `"2.0"`, "true", "null"})
	var members []string
	for _, format := range []string{`"a":%s`, `"b": %s`, `"o":{"a":%s}`} {
		if rapid.IntRange(0, 3).Draw(t, "absent") > 0 {
			members = append(members, fmt.Sprintf(format, values.Draw(t, "value")))
		}
	}

	payload := "{" + strings.Join(members, ",") + "}"
	switch rapid.IntRange(0, 7).Draw(t, "damage") {
	case 6:
		return payload[:rapid.IntRange(0, len(payload)-1).Draw(t, "length")]
	case 7:
		return payload + "}"
	}
	return payload
}

func TestWhereAgreesWithAPlainEvaluator(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		payload, topic := drawPayload(t), rapid.SampledFrom([]string{"x", "y", "z"}).Draw(t, "topic")
		s := sample{isValid: json.Valid([]byte(payload)), texts: map[string]string{"topic": topic, "key": topic}}
		decoder := json.NewDecoder(strings.NewReader(payload))
		decoder.UseNumber()
		if s.isValid && decoder.Decode(&s.fields) != nil {
			t.Fatalf("failed to decode %s", payload)
		}
		var headers []kernel.Header
		value := rapid.SampledFrom([]string{"", "x", "2", "10"}).Draw(t, "header")
		if value != "" {
			s.texts["header.h"] = value
			headers = append(headers, kernel.Header{Key: "h", Value: []byte(value)})
		}

		for range 10 {
			f := drawFormula(t, s, 4)
			want := unknown
			if f.value != nil {
				want = truthOf(*f.value)
			}

			got := truthOfWhere(t, f.text, publish(t, topic, payload, headers...))
			if got != want {
				t.Fatalf("%s on %s with %v: got %s, want %s", f.text, payload, s.texts, truthNames[got], truthNames[want])
			}
		}
	})
}
