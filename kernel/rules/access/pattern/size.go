package pattern

import (
	"errors"
	"fmt"
	"regexp/syntax"
	"strings"
	"unicode/utf8"

	"github.com/dustin/go-humanize"
)

// MaxSize is the largest Size of a pattern. It allows about 8,000 characters once counted
// repetitions are written out.
const MaxSize = 512 << 10

// ErrTooLarge is the error for an expression whose compiled form would exceed MaxSize.
var ErrTooLarge = fmt.Errorf("the compiled expression would exceed %s; use lower repetition counts or fewer Unicode classes",
	humanize.IBytes(MaxSize))

// Estimates of memory, in bytes.
const (
	baseBytes        = 1 << 10
	instructionBytes = 64  // of a linear program
	nodeBytes        = 192 // of a linear program's character class or literal
	runeBytes        = 8   // of a bound of a character class, with spare capacity

	backtrackingBaseBytes = 4 << 10
	backtrackingTextBytes = 96      // per byte of the expression
	prefixTableBytes      = 2 << 10 // per character outside ASCII, for the prefix search
)

// linearSize returns the Size of an expression in RE2 syntax without compiling it.
func linearSize(expr string) (int, error) {
	if len(expr) > MaxSize/instructionBytes {
		return 0, ErrTooLarge
	}

	re, err := syntax.Parse(expr, syntax.Perl)
	if e, ok := errors.AsType[*syntax.Error](err); ok && e.Code == syntax.ErrLarge {
		return 0, ErrTooLarge
	}
	if err != nil {
		return 0, err
	}

	instructions, shared := measure(re)
	size := baseBytes + len(expr) + instructions*instructionBytes + shared
	if size > MaxSize {
		return 0, ErrTooLarge
	}
	return size, nil
}

// measure returns the instructions that re compiles to, and the bytes that its repetitions share.
// The parser limits nested repetitions, so the results do not overflow.
func measure(re *syntax.Regexp) (instructions, shared int) {
	for _, sub := range re.Sub {
		i, s := measure(sub)
		instructions += i
		shared += s
	}

	switch re.Op {
	case syntax.OpLiteral:
		return len(re.Rune), nodeBytes
	case syntax.OpCharClass:
		return 1, nodeBytes + len(re.Rune)*runeBytes
	case syntax.OpRepeat:
		copies := max(re.Min, re.Max, 1)
		return copies*instructions + copies - re.Min + 2, shared
	case syntax.OpConcat:
		return instructions, shared
	}
	return instructions + len(re.Sub) + 1, shared
}

// backtrackingSize returns the Size of an expression for the backtracking engine, or a value above
// MaxSize. That engine writes out required repetitions while it parses, so they are counted in
// the text. A repeated group counts as a repetition of everything before it.
func backtrackingSize(expr string) int {
	size := backtrackingBaseBytes + len(expr)*backtrackingTextBytes
	written := 0
	previous := ' '
	for i, r := range expr {
		written++
		if r >= utf8.RuneSelf || (previous == '\\' && (r == 'u' || r == 'x')) {
			size += prefixTableBytes
		}

		if r == '{' {
			count := leadingNumber(expr[i+1:])
			if previous == ')' || previous <= ' ' { // in extended mode, space may follow a group
				written *= max(count, 1)
			} else {
				written += count
			}
		}

		if written > MaxSize {
			break
		}
		previous = r
	}
	return size + written*runeBytes
}

// leadingNumber returns the decimal number that s starts with, at most MaxSize, or else 0.
func leadingNumber(s string) (n int) {
	for _, digit := range s[:len(s)-len(strings.TrimLeft(s, "0123456789"))] {
		n = min(n*10+int(digit-'0'), MaxSize)
	}
	return n
}
