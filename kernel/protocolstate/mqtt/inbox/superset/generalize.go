package superset

import (
	"math/bits"
	"slices"
	"strings"
)

// Thresholds for replacing a level with a wildcard.
const (
	// idValues is the number of distinct values that a level needs if they look like IDs: they contain a digit, or a
	// later level is fixed (not a wildcard).
	idValues = 4
	// wordValues is the number that other levels need. They usually tell kinds of message apart, as in
	// dev/+/cmd and dev/+/telemetry.
	wordValues = 16
	// anyValues is the number of patterns that is needed in addition if no fixed level would remain. It is high
	// because such a pattern also matches unrelated traffic.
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

	// Each set of levels at which p differs from a similar pattern is a candidate. The smallest sets are tried first.
	choices := slices.Clone(differences)
	slices.Sort(choices)
	choices = slices.Compact(choices)
	slices.SortStableFunc(choices, func(a, b positions) int { return bits.OnesCount32(uint32(a)) - bits.OnesCount32(uint32(b)) })

	for _, at := range choices {
		// The members are p and the patterns that differ from it only at these levels.
		members := []pattern{p}
		for i, q := range similar {
			if differences[i]&^at == 0 {
				members = append(members, q)
			}
		}
		if len(members) < idValues {
			continue
		}

		// If p already has wildcards at all these levels, wide is no wider, and Builder.Add would loop forever.
		if wide := p.widen(at); !p.covers(wide) && justifies(members, wide, at) {
			return wide, true
		}
	}
	return p, false
}

// justifies reports whether members vary enough at each position to be replaced by wide.
func justifies(members []pattern, wide pattern, at positions) bool {
	lastFixed := wide.lastFixed()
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
