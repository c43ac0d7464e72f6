// Package packetid has a table whose keys are the packet identifiers of MQTT.
package packetid

// minSlots is the size of a table's first array.
const minSlots = 4

// Table maps packet IDs to pointers. Clients count their IDs up, so those in use rarely share their low bits, and an array
// finds them several times faster than Go's map does. An ID whose place in the array is taken goes into a map, so that no
// choice of IDs costs more time or memory than a map would.
//
// The zero value is empty. A Table is not safe for concurrent use.
type Table[V any] struct {
	slots    []slot[V] // indexed by the low bits of the ID; the length is a power of two
	overflow map[uint16]*V
	count    int
}

type slot[V any] struct {
	value *V // nil if the slot is free
	id    uint16
}

// Len returns the number of IDs.
func (t *Table[V]) Len() int { return t.count }

func (t *Table[V]) at(id uint16) *slot[V] { return &t.slots[int(id)&(len(t.slots)-1)] }

// Get returns the value of an ID, or nil.
func (t *Table[V]) Get(id uint16) *V {
	if t.count == 0 {
		return nil
	}
	if s := t.at(id); s.value != nil && s.id == id {
		return s.value
	}
	if len(t.overflow) == 0 {
		return nil
	}
	return t.overflow[id]
}

// Add adds an ID that the table does not have. value must not be nil.
func (t *Table[V]) Add(id uint16, value *V) {
	if t.count == len(t.slots) {
		old := *t
		*t = Table[V]{slots: make([]slot[V], max(minSlots, 2*len(old.slots)))}
		for id, value := range old.All {
			t.Add(id, value)
		}
	}

	t.count++
	if s := t.at(id); s.value == nil {
		*s = slot[V]{value, id}
		return
	}
	if t.overflow == nil {
		t.overflow = make(map[uint16]*V)
	}
	t.overflow[id] = value
}

// Delete removes an ID that the table has.
func (t *Table[V]) Delete(id uint16) {
	t.count--
	if s := t.at(id); s.value != nil && s.id == id {
		s.value = nil
		return
	}
	delete(t.overflow, id)
}

// All yields the IDs and their values in any order. The caller may delete the ID that it is given.
func (t *Table[V]) All(yield func(uint16, *V) bool) {
	for _, s := range t.slots {
		if s.value != nil && !yield(s.id, s.value) {
			return
		}
	}
	for id, value := range t.overflow {
		if !yield(id, value) {
			return
		}
	}
}
