package superset

import (
	"math/bits"
	"slices"
	"strings"
)

// The number of values at which a level becomes a wildcard.
const (
	// idValues applies to a level that looks like an ID: its values have digits, or a fixed level
	// follows it.
	idValues = 4
	// wordValues applies to other levels. They usually tell kinds of message apart, as in
	// dev/+/cmd and dev/+/telemetry.
	wordValues = 16
	// anyValues applies if no fixed level would remain, so that unrelated traffic would match.
	anyValues = 32
)

// generalize returns p with wildcards at the levels in which p and similar patterns have many values. For example,
// dev/1/cmd, dev/2/cmd, dev/3/cmd and dev/4/cmd become dev/+/cmd. ok is false if there are no such levels.
func generalize(p pattern, others []pattern) (_ pattern, ok bool) {
	var similar []pattern
	var differences []positions
	for _, q := range others {
		if at, ok := p.differences(q); ok && at != 0 {
			similar = append(similar, q)
			differences = append(differences, at)
		}
	}

	choices := slices.Clone(differences)
	slices.Sort(choices)
	choices = slices.Compact(choices)
	slices.SortStableFunc(choices, func(a, b positions) int { return bits.OnesCount32(uint32(a)) - bits.OnesCount32(uint32(b)) })

	for _, at := range choices {
		members := []pattern{p}
		for i, q := range similar {
			if differences[i]&^at == 0 {
				members = append(members, q)
			}
		}
		if len(members) < idValues {
			continue
		}
		if wide := p.widen(at); !p.covers(wide) && justifies(members, wide, at) {
			return wide, true
		}
	}
	return p, false
}

// justifies reports whether members vary enough at each position to be replaced by wide.
func justifies(members []pattern, wide pattern, at positions) bool {
	lastFixed := -1
	for i, level := range wide.levels {
		if !isWildcard(level) {
			lastFixed = i
		}
	}
	if lastFixed < 0 && len(members) < anyValues {
		return false
	}

	for i := range wide.levels {
		if at.has(i) && !varies(members, i, i < lastFixed) {
			return false
		}
	}
	return true
}

// varies reports whether level i of members has many values, or is a wildcard in one of them.
func varies(members []pattern, i int, fixedFollows bool) bool {
	var values []string
	ids := 0
	for _, p := range members {
		level := p.levels[i]
		if slices.Contains(values, level) {
			continue
		}
		values = append(values, level)
		if fixedFollows || strings.ContainsAny(level, "0123456789") {
			ids++
		}
		if isWildcard(level) || ids == idValues || len(values) == wordValues {
			return true
		}
	}
	return false
}
