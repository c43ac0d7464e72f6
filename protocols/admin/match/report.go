// Package match says what a policy, a rule or a revocation matches, and warns if it matches nothing or if its
// pattern seems to be written in another syntax. It changes nothing and checks no permissions. [Planned] does the
// same for many changes at once.
//
// A report is for people who make a change. Its size is bounded by maxLines and maxNames, and the time to compute it by
// MaxTime, however many objects there are.
package match

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/protocols/admin/api"
)

const (
	// maxNames is how many names a Match has.
	maxNames = 5
	// maxLines limits the matches of a MatchReport, and also its warnings.
	maxLines = 50
	// MaxTime is for how long objects are examined.
	MaxTime = 3 * time.Second
)

// The outcomes, in the order of a report.
const (
	Gets       = "gets"        // the policy applies to the object
	Takes      = "takes"       // it also replaces the policy Cause there
	PassesOver = "passes_over" // its key Cause does not suit the queue's type
	Outranked  = "outranked"   // the policy Cause has precedence
	Releases   = "releases"    // it applied before the change, and no longer does
	Matches    = "matches"     // the rule Cause, or the change as a whole, concerns the object
)

var outcomes = []string{Gets, Takes, PassesOver, Outranked, Releases, Matches}

// class identifies a Match.
type class struct{ kind, outcome, cause string }

// builder collects a MatchReport.
type builder struct {
	ctx      context.Context
	deadline time.Time
	matches  map[class]*api.Match
	warnings []string
	partial  bool
}

func newBuilder(ctx context.Context) *builder {
	return &builder{
		ctx:      ctx,
		deadline: time.Now().Add(MaxTime),
		matches:  map[class]*api.Match{},
	}
}

// hasTime reports whether another object may be examined.
func (b *builder) hasTime() bool {
	if b.ctx.Err() == nil && time.Now().Before(b.deadline) {
		return true
	}
	b.partial = true
	return false
}

// add counts an object.
func (b *builder) add(c class, name string) {
	m := b.matches[c]
	if m == nil {
		m = &api.Match{Kind: c.kind, Outcome: c.outcome, Cause: c.cause}
		b.matches[c] = m
	}

	m.Count++
	if i, _ := slices.BinarySearch(m.Names, name); i < maxNames {
		m.Names = slices.Insert(m.Names, i, name)
		m.Names = m.Names[:min(len(m.Names), maxNames)]
	}
}

func (b *builder) warn(format string, args ...any) {
	b.warnings = append(b.warnings, fmt.Sprintf(format, args...))
}

// report returns the result. describe gives the text of a match.
func (b *builder) report(describe func(*api.Match) string) api.MatchReport {
	matches := make([]api.Match, 0, len(b.matches))
	for _, m := range b.matches {
		m.Text = describe(m)
		matches = append(matches, *m)
	}

	slices.SortFunc(matches, func(x, y api.Match) int {
		byOutcome := cmp.Compare(slices.Index(outcomes, x.Outcome), slices.Index(outcomes, y.Outcome))
		return cmp.Or(byOutcome, cmp.Compare(x.Cause, y.Cause), cmp.Compare(x.Kind, y.Kind))
	})
	return api.MatchReport{
		Matches:  matches[:min(len(matches), maxLines)],
		Warnings: append([]string{}, b.warnings[:min(len(b.warnings), maxLines)]...),
		Partial:  b.partial || max(len(matches), len(b.warnings)) > maxLines,
	}
}

// describeObjects returns text such as "7 queues (a, b, c, d, e and 2 more)".
func describeObjects(m *api.Match) string {
	noun, names := m.Kind, strings.Join(m.Names, ", ")
	if m.Count > 1 {
		noun += "s"
	}
	if more := m.Count - len(m.Names); more > 0 {
		names += fmt.Sprintf(" and %d more", more)
	}
	return fmt.Sprintf("%d %s (%s)", m.Count, noun, names)
}
