package pmap

import (
	"slices"
	"strings"
)

// maxItems is the maximum number of entries per node. A change copies one node per level.
const maxItems = 16

// entry holds its value as an interface. Go compiles the methods of a generic type again in
// every package that can reach it, which for a generic tree took a third of the build time.
type entry struct {
	key string
	val any
}

// node is a B-tree node. It is immutable once it is part of a map, and its slices have no
// spare capacity. No node is empty, and most are at least half full.
type node struct {
	items    []entry
	children []*node // nil in a leaf, else one more than items
}

// search returns the index of the first item whose key is not less than k, and whether the
// key equals k.
func (n *node) search(k string) (int, bool) {
	lo, hi := 0, len(n.items)
	for lo < hi {
		mid := int(uint(lo+hi) >> 1)
		switch c := strings.Compare(n.items[mid].key, k); {
		case c == 0:
			return mid, true
		case c < 0:
			lo = mid + 1
		default:
			hi = mid
		}
	}
	return lo, false
}

// split is the result of a put: the new node and, if it overflowed, a right sibling and
// the item between them.
type split struct {
	left  *node
	mid   entry
	right *node // nil if the node did not overflow
	added bool
}

func (n *node) put(e entry) split {
	i, found := n.search(e.key)
	if found {
		c := &node{slices.Clone(n.items), n.children}
		c.items[i] = e
		return split{left: c}
	}
	if n.children == nil {
		c := &node{items: inserted(n.items, i, e)}
		return c.halve(i, true)
	}

	s := n.children[i].put(e)
	if s.right == nil {
		c := &node{n.items, slices.Clone(n.children)}
		c.children[i] = s.left
		return split{left: c, added: s.added}
	}

	c := &node{inserted(n.items, i, s.mid), inserted(n.children, i+1, s.right)}
	c.children[i] = s.left
	return c.halve(i, s.added)
}

// halve splits a new node if it has overflowed; i is the index of the last insert.
// Inserting keys in ascending order leaves the nodes full.
func (n *node) halve(i int, added bool) split {
	if len(n.items) <= maxItems {
		return split{left: n, added: added}
	}
	at := maxItems / 2
	if i == maxItems {
		at = maxItems - 1
	}
	return split{left: n.part(0, at), mid: n.items[at], right: n.part(at+1, len(n.items)), added: added}
}

// part copies items [from, to) and their children.
func (n *node) part(from, to int) *node {
	c := &node{items: exact(n.items[from:to])}
	if n.children != nil {
		c.children = exact(n.children[from : to+1])
	}
	return c
}

// remove returns the node without k, possibly empty, and whether k was present.
func (n *node) remove(k string) (*node, bool) {
	i, found := n.search(k)
	if n.children == nil {
		if !found {
			return n, false
		}
		return &node{items: without(n.items, i)}, true
	}

	c := &node{n.items, slices.Clone(n.children)}
	if found {
		var last entry
		c.items = slices.Clone(n.items)
		c.children[i], last = n.children[i].removeLast()
		c.items[i] = last
	} else {
		c.children[i], found = n.children[i].remove(k)
		if !found {
			return n, false
		}
	}
	c.rebalance(i)
	return c, true
}

// removeLast returns the node without its last entry.
func (n *node) removeLast() (*node, entry) {
	last := len(n.items) - 1
	if n.children == nil {
		return &node{items: without(n.items, last)}, n.items[last]
	}
	c := &node{n.items, slices.Clone(n.children)}
	var e entry
	c.children[last+1], e = n.children[last+1].removeLast()
	c.rebalance(last + 1)
	return c, e
}

// rebalance merges an underfull child i of a new node with a sibling, or redistributes
// their items.
func (n *node) rebalance(i int) {
	if len(n.children[i].items) >= maxItems/2 {
		return
	}

	if i == len(n.items) {
		i--
	}
	l, r := n.children[i], n.children[i+1]
	both := &node{items: slices.Concat(l.items, []entry{n.items[i]}, r.items)}
	if l.children != nil {
		both.children = slices.Concat(l.children, r.children)
	}
	if len(both.items) <= maxItems {
		n.items, n.children = without(n.items, i), without(n.children, i+1)
		n.children[i] = both
		return
	}

	at := len(both.items) / 2
	n.items = slices.Clone(n.items)
	n.items[i] = both.items[at]
	n.children[i], n.children[i+1] = both.part(0, at), both.part(at+1, len(both.items))
}

// walk calls fn for the entries with keys at or after from. It stops and returns false
// when fn does.
func (n *node) walk(from string, fn func(e *entry) bool) bool {
	i, found := n.search(from)
	if n.children != nil && !found && !n.children[i].walk(from, fn) {
		return false
	}
	for ; i < len(n.items); i++ {
		if !fn(&n.items[i]) || (n.children != nil && !n.children[i+1].walk("", fn)) {
			return false
		}
	}
	return true
}

func exact[T any](s []T) []T { return append(make([]T, 0, len(s)), s...) }

func inserted[T any](s []T, i int, v T) []T {
	c := append(make([]T, 0, len(s)+1), s[:i]...)
	return append(append(c, v), s[i:]...)
}

func without[T any](s []T, i int) []T {
	return append(append(make([]T, 0, len(s)-1), s[:i]...), s[i+1:]...)
}
