// Package superset summarizes any number of MQTT topic filters in a short list of patterns that
// match at least the same names. The list is kernel.Topic.Filters of an inbox topic; package
// routing defines its syntax. It does no I/O.
//
// Each change of the list costs a catalog commit. The list therefore only grows, and new patterns get wider as the list
// gets longer, up to patterns that match everything. Whatever the filters are, the list changes at most MaxPatterns
// times until it is rebuilt.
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

// Set is a parsed list of patterns. It is immutable. The zero value is empty.
type Set struct {
	list   []string
	widest []pattern // those that no other one covers
}

// New returns the set of a kernel.Topic.Filters, which must not be modified afterwards.
func New(list []string) *Set {
	s := &Set{list: list}
	for _, entry := range list {
		if p := parse(entry); !covered(s.widest, p) {
			s.widest = append(slices.DeleteFunc(s.widest, p.covers), p)
		}
	}
	return s
}

// Covers reports whether the set matches every message that a subscription to filter receives. filter must be valid.
func (s *Set) Covers(filter string) bool { return covered(s.widest, parse(filter)) }

// Add returns a sorted list that covers s and also the given filters, which must be valid. It does not change s. The
// result equals the list of s if s covers the filters already, and is longer otherwise.
func (s *Set) Add(filters ...string) []string {
	b := Builder{kept: s.list, widest: slices.Clone(s.widest)}
	for _, filter := range filters {
		b.Add(filter)
	}
	return b.List()
}

// Builder makes a new list from a stream of filters, in bounded memory. The zero value is empty.
type Builder struct {
	kept   []string
	widest []pattern // of kept and added
	added  []pattern
}

// Add makes the list cover a valid filter.
func (b *Builder) Add(filter string) {
	p := parse(filter)
	if covered(b.widest, p) {
		return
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

func covered(patterns []pattern, q pattern) bool {
	return slices.ContainsFunc(patterns, func(p pattern) bool { return p.covers(q) })
}
