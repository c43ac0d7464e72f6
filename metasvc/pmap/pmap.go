// Package pmap is a persistent (path-copying) ordered map with string keys.
//
// Put and Delete return a new map that shares everything but the changed path with the old
// one, so a snapshot is free and a change costs O(log n). Any number of goroutines may
// read a map. The map is a B-tree with about 45 bytes of overhead per entry, an eighth of
// what an immutable radix tree with a watch channel per node needs.
package pmap

// Map is an immutable map; the zero value is empty. Copying it is cheap. Keys are stored
// without copying. A value that is not a pointer takes an allocation of its own.
type Map[V any] struct {
	tree tree
}

// Len returns the number of entries.
func (m Map[V]) Len() int { return m.tree.n }

// Get returns the value of key k.
func (m Map[V]) Get(k string) (V, bool) {
	val, found := m.tree.get(k)
	v, _ := val.(V)
	return v, found
}

// Has reports whether there is an entry with key k.
func (m Map[V]) Has(k string) bool {
	_, found := m.tree.get(k)
	return found
}

// Put returns the map with k set to v.
func (m Map[V]) Put(k string, v V) Map[V] { return Map[V]{m.tree.put(k, v)} }

// Delete returns the map without k.
func (m Map[V]) Delete(k string) Map[V] { return Map[V]{m.tree.remove(k)} }

// Walk calls fn for the entries whose key begins with prefix, in order, until
// fn returns false.
func (m Map[V]) Walk(prefix string, fn func(k string, v V) bool) {
	m.tree.walk(prefix, func(e *entry) bool {
		v, _ := e.val.(V)
		return fn(e.key, v)
	})
}

// Each calls fn for all values in the order of their keys.
func (m Map[V]) Each(fn func(v V)) {
	m.tree.walk("", func(e *entry) bool {
		v, _ := e.val.(V)
		fn(v)
		return true
	})
}

// HasPrefix reports whether any key begins with prefix.
func (m Map[V]) HasPrefix(prefix string) bool { return m.tree.hasPrefix(prefix) }
