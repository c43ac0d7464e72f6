package session

import (
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// The leader of an inbox matches and lists a message once for each matching filter, in the order of the log and for all
// sessions of the tenant. Limits.Overlap bounds how much of that work one session can cause.
//
// Two filters have the same "shape" if they have wildcards at the same levels, as a/+/c and b/+/d do. Such filters
// never match the same name. Only a session with more shapes than the limit therefore needs a filterTree.

// overlapCheck holds what a session knows about the overlap of its filters.
type overlapCheck struct {
	shapes map[string]struct{} // of all filters with wildcards so far; nil once there is a tree
	tree   *filterTree
}

// appendShape appends a filter without the text of its fixed levels.
func appendShape(dst []byte, filter string) []byte {
	for level := range strings.SplitSeq(filter, "/") {
		if level == "+" || level == "#" {
			dst = append(dst, level...)
		} else {
			dst = append(dst, '.')
		}
	}
	return dst
}

func (c *overlapCheck) addShape(filter string) {
	if !kernel.HasWildcard(filter) {
		return
	}
	var buffer [32]byte
	shape := appendShape(buffer[:0], filter)
	if _, ok := c.shapes[string(shape)]; !ok {
		c.shapes[string(shape)] = struct{}{}
	}
}

// watchOverlaps prepares admitOverlap for the subscriptions of a round.
func (s *Session) watchOverlaps(specs []Spec) {
	limit := s.service.cfg.Limits.Overlap
	if !s.durable || (s.overlaps == nil && s.subs.Len()+len(specs) <= limit) {
		return
	}

	if s.overlaps == nil {
		s.overlaps = &overlapCheck{shapes: make(map[string]struct{})}
		for sub := range s.subs.All {
			s.overlaps.addShape(sub.Filter)
		}
	}

	c := s.overlaps
	if c.tree != nil {
		return
	}

	for i := range specs {
		c.addShape(specs[i].Subscription.Filter)
	}
	if len(c.shapes) <= limit {
		return
	}

	*c = overlapCheck{tree: new(filterTree)}
	for sub := range s.subs.All {
		if c.holds(sub) {
			c.tree.add(sub.Filter, 1)
		}
	}
}

// holds reports whether a subscription belongs in the tree. c may be nil.
func (c *overlapCheck) holds(sub *subscription) bool {
	return c != nil && c.tree != nil && sub.inbox && kernel.HasWildcard(sub.Filter)
}

// admitOverlap counts a new subscription, or returns CodeLimit.
func (s *Session) admitOverlap(sub *subscription) error {
	if !s.overlaps.holds(sub) {
		return nil
	}
	tree, limit := s.overlaps.tree, s.service.cfg.Limits.Overlap
	allowed := max(tree.overlap, limit) // the limit may have been lowered
	tree.add(sub.Filter, 1)
	if tree.overlap <= allowed {
		return nil
	}
	tree.add(sub.Filter, -1)
	return kernel.Errorf(kernel.CodeLimit, "filter", sub.Filter,
		"too many filters of the session can match one topic (limit %d, mqtt.max_overlapping_filters)", limit)
}

// forgetOverlap reverses admitOverlap.
func (s *Session) forgetOverlap(sub *subscription) {
	if s.overlaps.holds(sub) {
		s.overlaps.tree.add(sub.Filter, -1)
	}
}

// filterTree is a node in a tree of filter levels. A node with one filter holds its remaining levels
// as text, so that a long filter takes little memory. The zero value is empty.
type filterTree struct {
	// overlap is an upper bound on the number of filters at and below this node that match one name. It assumes that a
	// name can match both the filters below a fixed level and the filters with + at that level.
	overlap  int
	only     string // the remaining levels of the only filter, after a slash
	ends     int    // 1 if a filter ends here
	children map[string]*filterTree
	fixed    map[int]int // the number of children with a fixed level, by their overlap
}

// add adds a filter if delta is 1, and removes it if delta is -1. An added filter must be absent, and a removed filter
// present.
func (t *filterTree) add(filter string, delta int) { t.change("/"+filter, delta) }

// change is add for the remaining levels, each of which follows a slash.
func (t *filterTree) change(rest string, delta int) {
	switch only := t.only; {
	case only != "" && delta < 0:
		*t = filterTree{}
		return
	case only != "":
		t.only = ""
		t.changeChild(only, 1)
	case t.overlap == 0 && rest != "":
		*t = filterTree{only: rest, overlap: 1}
		return
	}

	if rest == "" {
		t.ends += delta
	} else {
		t.changeChild(rest, delta)
	}

	widest := 0
	for overlap := range t.fixed {
		widest = max(widest, overlap)
	}
	t.overlap = t.overlapOf("#") + max(t.ends, t.overlapOf("+")+widest)
}

func (t *filterTree) changeChild(rest string, delta int) {
	level, _, _ := strings.Cut(rest[1:], "/")
	if t.children == nil {
		t.children = make(map[string]*filterTree)
		t.fixed = make(map[int]int)
	}

	child := t.children[level]
	if child == nil {
		child = new(filterTree)
		t.children[level] = child
	}

	t.countFixed(level, child, -1)
	child.change(rest[1+len(level):], delta)
	t.countFixed(level, child, 1)
	if child.overlap == 0 {
		delete(t.children, level)
	}
}

func (t *filterTree) countFixed(level string, child *filterTree, delta int) {
	if level == "+" || level == "#" || child.overlap == 0 {
		return
	}
	t.fixed[child.overlap] += delta
	if t.fixed[child.overlap] == 0 {
		delete(t.fixed, child.overlap)
	}
}

func (t *filterTree) overlapOf(level string) int {
	if child := t.children[level]; child != nil {
		return child.overlap
	}
	return 0
}
