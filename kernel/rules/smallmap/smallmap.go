// Package smallmap is a map with string keys for state that each connection has, and that usually has few entries. Go's
// own map takes 250 bytes for the first one.
package smallmap

import "slices"

// maxListed is the number of entries up to which a list is smaller than a map, and as fast.
const maxListed = 8

// Map maps strings to pointers. The zero value is empty. It is not safe for concurrent use.
type Map[V any] struct {
	list  []entry[V]
	byKey map[string]*V // replaces list beyond maxListed
}

type entry[V any] struct {
	key   string
	value *V
}

// Len returns the number of entries.
func (m *Map[V]) Len() int { return len(m.list) + len(m.byKey) }

func (m *Map[V]) index(key string) int {
	return slices.IndexFunc(m.list, func(e entry[V]) bool { return e.key == key })
}

// Get returns the value of a key, or nil.
func (m *Map[V]) Get(key string) *V {
	if i := m.index(key); i >= 0 {
		return m.list[i].value
	}
	return m.byKey[key]
}

// Grow prepares for n more entries.
func (m *Map[V]) Grow(n int) {
	if m.byKey != nil || len(m.list)+n <= maxListed {
		return
	}
	m.byKey = make(map[string]*V, len(m.list)+n)
	for _, e := range m.list {
		m.byKey[e.key] = e.value
	}
	m.list = nil
}

// Put sets the value of a key, and reports whether the key is new.
func (m *Map[V]) Put(key string, value *V) bool {
	if i := m.index(key); i >= 0 {
		m.list[i] = entry[V]{key, value}
		return false
	}

	m.Grow(1)
	before := m.Len()
	if m.byKey != nil {
		m.byKey[key] = value
	} else {
		m.list = append(m.list, entry[V]{key, value})
	}
	return m.Len() > before
}

// Delete removes a key if it is there.
func (m *Map[V]) Delete(key string) {
	if i := m.index(key); i >= 0 {
		m.list = slices.Delete(m.list, i, i+1)
	}
	delete(m.byKey, key)
}

// All yields the values in no particular order. The map must not change meanwhile.
func (m *Map[V]) All(yield func(*V) bool) {
	for _, e := range m.list {
		if !yield(e.value) {
			return
		}
	}
	for _, value := range m.byKey {
		if !yield(value) {
			return
		}
	}
}
