// Package pattern matches the regular expressions of permissions and policies.
//
// RabbitMQ uses PCRE. Patterns in Go's RE2 syntax run in linear time. Others, with
// lookaround or backreferences, run on a backtracking engine with a time limit.
package pattern

import (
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
}

// Compile parses an expression.
func Compile(expr string) (*Pattern, error) {
	if re, err := regexp.Compile(expr); err == nil {
		return &Pattern{linear: re}, nil
	}
	re, err := regexp2.Compile(expr, regexp2.RE2)
	if err != nil {
		return nil, err
	}
	re.MatchTimeout = matchTimeout
	return &Pattern{backtracking: re}, nil
}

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
