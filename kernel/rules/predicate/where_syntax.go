package predicate

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/alecthomas/participle/v2"
	"github.com/alecthomas/participle/v2/lexer"
)

// This file has the grammar of Spec.Where, which is a subset of SQL's WHERE.

type expression struct {
	Terms []*term `parser:"@@ ('or' @@)*"`
}

type term struct {
	Conditions []*condition `parser:"@@ ('and' @@)*"`
}

type condition struct {
	Pos lexer.Position

	Not    *condition  `parser:"  'not' @@"`
	Group  *expression `parser:"| '(' @@ ')'"`
	Exists *name       `parser:"| 'exists' '(' @@ ')'"`
	Name   *name       `parser:"| @@"`
	Test   *operator   `parser:"  @@"`
}

// operator is what follows the name in a condition.
type operator struct {
	Symbol string `parser:"  @Symbol"`
	Value  *value `parser:"  @@"`

	IsNot bool   `parser:"| 'is' @'not'?"`
	Is    string `parser:"  @('null' | 'number' | 'json')"`

	Not     bool     `parser:"| @'not'?"`
	In      []*value `parser:"  ( 'in' '(' @@ (',' @@)* ')'"`
	Between []*value `parser:"  | 'between' @@ 'and' @@"`
	Matches *value   `parser:"  | 'matches' @@ )"`
}

type name struct {
	Pos  lexer.Position
	Text string `parser:"@Name"`
}

type value struct {
	Pos    lexer.Position
	Number string `parser:"  @Number"`
	Quoted string `parser:"| @Text"`
	// Word is a Name token. Only true, false and a text in double quotes are valid, but the others get a better error
	// than the parser's.
	Word string `parser:"| @Name"`
}

// The parts of a name. Its first element cannot begin like a number.
const (
	quotedElement = `"(?:[^"]|"")*"`
	firstElement  = `(?:[\pL_@$][\pL\pM\pN_@$-]*|\*|` + quotedElement + `)`
	laterElement  = `(?:[\pL\pM\pN_@$-]+|\*|` + quotedElement + `)`
)

var (
	nameElement = regexp.MustCompile(laterElement)
	quotedWord  = regexp.MustCompile(`^` + quotedElement + `$`)
)

// whereParser is built on first use, because every command of the program links this package.
var whereParser = sync.OnceValue(func() *participle.Parser[expression] {
	tokens := lexer.MustSimple([]lexer.SimpleRule{
		{Name: "space", Pattern: `[\s\p{Zs}]+`},
		{Name: "Number", Pattern: `[-+]?(?:\d+\.?\d*|\.\d+)(?:[eE][-+]?\d+)?`},
		{Name: "Name", Pattern: firstElement + `(?:\.` + laterElement + `)*`},
		{Name: "Text", Pattern: `'(?:[^']|'')*'`},
		{Name: "Symbol", Pattern: `<>|[<>=!]=|[<>=]`},
		{Name: "Other", Pattern: `&&|\|\||.`},
	})

	// Without lookahead the parser never backtracks, so its time is linear and an error names the first wrong token.
	return participle.MustBuild[expression](participle.Lexer(tokens), participle.CaseInsensitive("Name"), participle.UseLookahead(0))
})

// plainWords rewrites the parts of the grammar that the parser quotes in its errors.
var plainWords = strings.NewReplacer(
	`token "<EOF>"`, "end",
	`(("in" "(" Value ("," Value)* ")") | ("between" Value "and" Value) | ("matches" Value))`,
	"=, <>, <, <=, >, >=, is, in, between or matches",
	`("null" | "number" | "json")`, "null, number or json",
	"expected Value", "expected a value",
	"expected Term", "expected a condition",
	"expected Condition", "expected a condition",
	"expected Expression", "expected a condition",
)

// parseWhere parses the text of Spec.Where. Errors: CodeInvalid.
func parseWhere(text string) (*expression, error) {
	if len(text) > maxWhereBytes || !utf8.ValidString(text) {
		return nil, invalid("the condition must be UTF-8 of at most %d bytes", maxWhereBytes)
	}

	parsed, err := whereParser().ParseString("", text)
	if syntax, ok := errors.AsType[participle.Error](err); ok {
		problem := plainWords.Replace(syntax.Message())
		return nil, errorAt(text, syntax.Position(), "%s; a valid condition is: value > 80 or not (kind = 'test')", problem)
	}
	return parsed, err
}

// errorAt returns CodeInvalid for a place in a condition. It counts characters from 1.
func errorAt(text string, at lexer.Position, format string, args ...any) error {
	position := utf8.RuneCountInString(text[:min(at.Offset, len(text))]) + 1
	return invalid("the condition has an error at position %d: %s", position, fmt.Sprintf(format, args...))
}

// unquoteSQL returns the contents of a token that begins and ends with a quote, in which a doubled quote stands for one.
func unquoteSQL(token string) string {
	quote := token[:1]
	return strings.ReplaceAll(token[1:len(token)-1], quote+quote, quote)
}
