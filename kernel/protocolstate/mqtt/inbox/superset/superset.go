// Package superset summarizes any number of MQTT topic filters in a short list of patterns that
// match at least the same names. The list is kernel.Topic.Filters of an inbox topic; package
// routing defines its syntax. It does no I/O.
//
// Each change of the list costs a catalog commit. The list therefore only grows, and new patterns get wider as the list
// gets longer, up to patterns that match everything. Whatever the filters are, the list changes at most MaxPatterns
// times until it is rebuilt.
//
// The devices of a fleet usually subscribe under their own client IDs, as device 7 does to dev/7/cmd. A wildcard in
// place of the ID would send each command to every data group. Such a level therefore becomes routing.OwnID, which
// matches only the IDs of the data group's own sessions.
package superset

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
)

const (
	// MaxPatterns is the greatest length of a list.
	MaxPatterns = 256
	// maxPatternBytes and maxLevels limit one pattern.
	maxPatternBytes = kernel.MaxName
	maxLevels       = 16
)

// depthAt returns the number of levels that a new pattern keeps in a list of some length.
func depthAt(length int) int {
	switch {
	case length < 160:
		return maxLevels
	case length < 208:
		return 2
	case length < MaxPatterns-4: // four patterns without a fixed level cover everything
		return 1
	}
	return 0
}

// Subscription is a filter of a session that belongs to the list's data group.
type Subscription struct {
	ClientID string
	Filter   string // must be valid
}

// patterns returns two patterns, each of which matches all that the subscription receives. literal is the filter. own
// has routing.OwnID in place of the client ID, and equals literal if the filter does not have the ID as a level.
func (s Subscription) patterns() (literal, own pattern) {
	literal = parse(s.Filter)
	return literal, literal.withOwnID(s.ClientID)
}

// Set is a parsed list of patterns. It is immutable. The zero value is empty.
type Set struct {
	list   []string
	widest []pattern // those that no other one covers
}

// New returns the set of a kernel.Topic.Filters, which must not be modified afterwards.
func New(list []string) *Set {
	s := &Set{list: list}
	for _, entry := range list {
		if p := parse(entry); !slices.ContainsFunc(s.widest, func(wide pattern) bool { return wide.covers(p) }) {
			s.widest = append(slices.DeleteFunc(s.widest, p.covers), p)
		}
	}
	return s
}

// Covers reports whether the set matches every message that a subscription receives.
func (s *Set) Covers(sub Subscription) bool {
	literal, own := sub.patterns()
	return covered(s.widest, literal, own)
}

// Add returns a sorted list that covers s and also the given subscriptions. It does not change s. The result equals the
// list of s if s covers the subscriptions already, and is longer otherwise.
func (s *Set) Add(subs ...Subscription) []string {
	b := Builder{kept: s.list, widest: slices.Clone(s.widest)}
	for _, sub := range subs {
		b.Add(sub)
	}
	return b.List()
}

// Builder makes a new list from a stream of subscriptions, in bounded memory. The zero value is empty.
type Builder struct {
	kept   []string
	widest []pattern // of kept and added
	added  []pattern
}

// Add makes the list cover a subscription.
func (b *Builder) Add(sub Subscription) {
	literal, own := sub.patterns()
	if covered(b.widest, literal, own) {
		return
	}

	// Without a fixed level, own also matches unrelated traffic: one session named jobs that subscribes to jobs/# would
	// attract a share of all messages. It is then used only where the literal would get a wildcard.
	p := own
	if own.lastFixed() < 0 {
		if _, widens := generalize(literal, b.widest); !widens {
			p = literal
		}
	}

	p = p.truncate(depthAt(len(b.kept) + len(b.added)))
	for again := true; again; {
		b.widest = slices.DeleteFunc(b.widest, p.covers)
		p, again = generalize(p, b.widest)
		p = p.truncate(maxLevels) // a wildcard is longer than an empty level
	}
	b.widest = append(b.widest, p)
	b.added = append(slices.DeleteFunc(b.added, p.covers), p)
}

// List returns the sorted list.
func (b *Builder) List() []string {
	list := slices.Clone(b.kept)
	for _, p := range b.added {
		list = append(list, p.String())
	}
	slices.Sort(list)
	return list
}

// covered reports whether one of patterns covers a subscription; see Subscription.patterns.
func covered(patterns []pattern, literal, own pattern) bool {
	return slices.ContainsFunc(patterns, func(p pattern) bool { return p.covers(literal) || p.covers(own) })
}
