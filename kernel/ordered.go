package kernel

import (
	"cmp"
	"slices"
)

// Ordered is a set that keeps insertion order, for deterministic iteration. The zero
// value is empty. It is not safe for concurrent use.
type Ordered[T any] struct {
	at   map[*T]uint64 // insertion sequence numbers
	last uint64
}

// Add inserts t at the end.
func (o *Ordered[T]) Add(t *T) {
	if o.at == nil {
		o.at = make(map[*T]uint64)
	}
	o.last++
	o.at[t] = o.last
}

// Remove deletes t if present.
func (o *Ordered[T]) Remove(t *T) { delete(o.at, t) }

// Len returns the number of elements.
func (o *Ordered[T]) Len() int { return len(o.at) }

// Has reports whether any element satisfies the predicate.
func (o *Ordered[T]) Has(is func(t *T) bool) bool {
	for t := range o.at {
		if is(t) {
			return true
		}
	}
	return false
}

// List returns the elements in a new slice.
func (o *Ordered[T]) List() []*T {
	list := make([]*T, 0, len(o.at))
	for t := range o.at {
		list = append(list, t)
	}
	slices.SortFunc(list, func(a, b *T) int { return cmp.Compare(o.at[a], o.at[b]) })
	return list
}
