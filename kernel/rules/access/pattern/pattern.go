// Package pattern matches the regular expressions of permissions and policies.
//
// RabbitMQ uses PCRE. Patterns in Go's RE2 syntax run in linear time. Others, with
// lookaround or backreferences, run on a backtracking engine with a time limit.
package pattern

import (
	"errors"
	"regexp"
	"sync/atomic"
	"time"

	"github.com/dlclark/regexp2/v2"
)

// matchTimeout limits one backtracking match. The engine checks it every 100 ms.
const matchTimeout = 100 * time.Millisecond

var timeouts atomic.Uint64

// Timeouts returns how many matches in this process were aborted.
func Timeouts() uint64 { return timeouts.Load() }

// Pattern is a compiled expression. It is safe for concurrent use.
type Pattern struct {
	linear       *regexp.Regexp
	backtracking *regexp2.Regexp // set if linear is nil
	size         int
}

// Compile parses an expression. The error is ErrTooLarge if its Size would exceed MaxSize.
func Compile(expr string) (*Pattern, error) {
	p, err := CompileLinear(expr)
	if err == nil || errors.Is(err, ErrTooLarge) {
		return p, err
	}

	size := backtrackingSize(expr)
	if size > MaxSize {
		return nil, ErrTooLarge
	}

	re, err := regexp2.Compile(expr, regexp2.RE2)
	if err != nil {
		return nil, err
	}
	re.MatchTimeout = matchTimeout
	return &Pattern{backtracking: re, size: size}, nil
}

// CompileLinear compiles an expression as Compile does, but accepts only the RE2 syntax, which runs in linear time.
func CompileLinear(expr string) (*Pattern, error) {
	size, err := linearSize(expr)
	if err != nil {
		return nil, err
	}
	// The empty group keeps package regexp from also building a one-pass program, whose size is
	// quadratic in that of the expression.
	re, err := regexp.Compile("()" + expr)
	if err != nil {
		return nil, err
	}
	return &Pattern{linear: re, size: size}, nil
}

// Check returns the Size and the error that Compile would, at a lower cost.
func Check(expr string) (size int, err error) {
	if size, err := linearSize(expr); err == nil {
		return size, nil
	}
	p, err := Compile(expr)
	if err != nil {
		return 0, err
	}
	return p.size, nil
}

// Size returns an estimate of the pattern's memory in bytes.
func (p *Pattern) Size() int { return p.size }

// Match reports whether the pattern matches anywhere in s. A match that exceeds the time
// limit or the engine's stack limit is aborted and does not match.
func (p *Pattern) Match(s string) (matched, aborted bool) {
	if p.linear != nil {
		return p.linear.MatchString(s), false
	}
	matched, err := p.backtracking.MatchString(s)
	if err != nil {
		timeouts.Add(1)
		return false, true
	}
	return matched, false
}
