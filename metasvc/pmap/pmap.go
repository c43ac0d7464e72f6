// Package pmap is a persistent (path-copying) ordered map with string keys.
//
// Put and Delete return a new map that shares everything but the changed path with the old
// one, so a snapshot is free and a change costs O(log n). Any number of goroutines may
// read a map. The map is a B-tree with about 35 bytes of overhead per entry, a tenth of
// what an immutable radix tree with a watch channel per node needs.
package pmap

import "strings"

// Map is an immutable map; the zero value is empty. Copying it is cheap. Keys are stored
// without copying.
type Map[V any] struct {
	root *node[V] // nil: empty
	n    int
}

// Len returns the number of entries.
func (m Map[V]) Len() int { return m.n }

// Get returns the value of key k.
func (m Map[V]) Get(k string) (V, bool) {
	for n := m.root; n != nil; {
		i, found := n.search(k)
		if found {
			return n.items[i].val, true
		}
		if n.children == nil {
			break
		}
		n = n.children[i]
	}
	var zero V
	return zero, false
}

// Has reports whether there is an entry with key k.
func (m Map[V]) Has(k string) bool {
	_, ok := m.Get(k)
	return ok
}

// Put returns the map with k set to v.
func (m Map[V]) Put(k string, v V) Map[V] {
	e := entry[V]{k, v}
	if m.root == nil {
		return Map[V]{&node[V]{items: []entry[V]{e}}, 1}
	}
	s := m.root.put(e)
	if s.added {
		m.n++
	}
	m.root = s.left
	if s.right != nil {
		m.root = &node[V]{[]entry[V]{s.mid}, []*node[V]{s.left, s.right}}
	}
	return m
}

// Delete returns the map without k.
func (m Map[V]) Delete(k string) Map[V] {
	if m.root == nil {
		return m
	}
	root, found := m.root.remove(k)
	if !found {
		return m
	}
	if len(root.items) == 0 {
		if root.children == nil {
			return Map[V]{}
		}
		root = root.children[0]
	}
	return Map[V]{root, m.n - 1}
}

// Walk calls fn for the entries whose key begins with prefix, in order, until
// fn returns false.
func (m Map[V]) Walk(prefix string, fn func(k string, v V) bool) {
	if m.root != nil {
		m.root.walk(prefix, func(e *entry[V]) bool { return strings.HasPrefix(e.key, prefix) && fn(e.key, e.val) })
	}
}

// Each calls fn for all values in the order of their keys.
func (m Map[V]) Each(fn func(v V)) {
	if m.root != nil {
		m.root.walk("", func(e *entry[V]) bool { fn(e.val); return true })
	}
}

// HasPrefix reports whether any key begins with prefix.
func (m Map[V]) HasPrefix(prefix string) bool {
	found := false
	m.Walk(prefix, func(string, V) bool { found = true; return false })
	return found
}
