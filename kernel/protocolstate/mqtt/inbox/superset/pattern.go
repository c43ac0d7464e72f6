package superset

import (
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
)

// pattern is a parsed filter or entry of kernel.Topic.Filters.
type pattern struct {
	levels []string // without a final #
	open   bool     // it ends with #
	exact  bool     // see routing.ExactPrefix
}

func parse(entry string) pattern {
	text, exact := routing.ParsePattern(entry)
	// No queue or Kafka topic has a longer name.
	p := pattern{levels: strings.Split(text, "/"), exact: exact && len(text) <= kernel.MaxName}
	if last := len(p.levels) - 1; p.levels[last] == "#" {
		p.levels = p.levels[:last]
		p.open = true
	}
	return p
}

// text returns the pattern without routing.ExactPrefix.
func (p pattern) text() string {
	if p.open {
		return strings.Join(append(slices.Clip(p.levels), "#"), "/")
	}
	return strings.Join(p.levels, "/")
}

// String returns the pattern as an entry of kernel.Topic.Filters.
func (p pattern) String() string {
	text := p.text()
	if p.exact && kernel.HasWildcard(text) {
		return routing.ExactPrefix + text
	}
	return text
}

// dollar reports whether the names that p matches begin with $. Otherwise none of them does.
func (p pattern) dollar() bool { return len(p.levels) > 0 && strings.HasPrefix(p.levels[0], "$") }

// wildcard returns the level that matches any value that p may have at position i.
func (p pattern) wildcard(i int) string {
	if i == 0 && p.dollar() {
		return routing.AnyDollar
	}
	return "+"
}

func isWildcard(level string) bool { return level == "+" || level == routing.AnyDollar }

// withOwnID returns p with routing.OwnID in place of the first level that is clientID. It returns p if there is none.
func (p pattern) withOwnID(clientID string) pattern {
	if kernel.HasWildcard(clientID) { // in a filter, + is a wildcard even for the client of that name
		return p
	}

	for i, level := range p.levels {
		if level == clientID && (i > 0 || !p.dollar()) {
			p.levels = slices.Clone(p.levels)
			p.levels[i] = routing.OwnID
			break
		}
	}
	return p
}

// lastFixed returns the index of the last level that matches only one value, or -1.
func (p pattern) lastFixed() int {
	for i, level := range slices.Backward(p.levels) {
		if !isWildcard(level) && level != routing.OwnID {
			return i
		}
	}
	return -1
}

// covers reports whether p matches every name that q matches. routing.OwnID covers only itself. It does not cover a
// client ID of the data group, because the subscriber may be another session, which a split can separate from that ID.
func (p pattern) covers(q pattern) bool {
	if (q.exact && !p.exact) || p.dollar() != q.dollar() || len(q.levels) < len(p.levels) {
		return false
	}
	if !p.open && (q.open || len(q.levels) > len(p.levels)) {
		return false
	}
	for i, level := range p.levels {
		if level != q.levels[i] && !isWildcard(level) {
			return false
		}
	}
	return true
}

// truncate returns a pattern that covers p and has at most depth levels and maxPatternBytes.
func (p pattern) truncate(depth int) pattern {
	size := 0
	for i, level := range p.levels {
		size += len(level)
		fits := size <= maxPatternBytes-len("/#") || (!p.open && i == len(p.levels)-1 && size <= maxPatternBytes)
		if i < depth && fits {
			size += len("/")
			continue
		}
		if i == 0 && p.dollar() {
			return pattern{levels: []string{routing.AnyDollar}, open: true, exact: p.exact}
		}
		return pattern{levels: p.levels[:i], open: true, exact: p.exact}
	}
	return p
}

// positions is a set of level indexes below maxLevels.
type positions uint32

func (ps positions) has(i int) bool { return ps&(1<<i) != 0 }

// differences returns where p and q differ. ok is false if they have different shapes. The position of routing.OwnID
// is part of the shape, so that generalize does not replace it with a wildcard.
func (p pattern) differences(q pattern) (at positions, ok bool) {
	if len(p.levels) != len(q.levels) || p.open != q.open || p.exact != q.exact || p.dollar() != q.dollar() {
		return 0, false
	}
	for i, level := range p.levels {
		if level == q.levels[i] {
			continue
		}
		if level == routing.OwnID || q.levels[i] == routing.OwnID {
			return 0, false
		}
		at |= 1 << i
	}
	return at, true
}

// widen returns p with wildcards at some positions.
func (p pattern) widen(at positions) pattern {
	levels := slices.Clone(p.levels)
	for i := range levels {
		if at.has(i) {
			levels[i] = p.wildcard(i)
		}
	}
	return pattern{levels: levels, open: p.open, exact: p.exact}
}
