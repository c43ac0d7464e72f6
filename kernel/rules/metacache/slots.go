package metacache

import (
	"encoding/binary"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// SlotCount is the number of slots into which a tenant's MQTT client IDs are divided.
const SlotCount = catalog.SlotCount

// slotSize is the length of one slot in Slots.
const slotSize = catalog.SlotSize

// SlotOf returns the slot of a client ID. Stored sessions depend on it, so it must not change.
func SlotOf(clientID string) int { return int(xxhash.Sum64String(clientID) % SlotCount) }

// Slots assigns a tenant's slots to data groups; see docs/internals/formats/catalog.md. It is nil
// before the tenant's first session.
type Slots []byte

// NewSlots returns slots that are divided evenly among groups.
func NewSlots(groups []uint32) Slots {
	s := make(Slots, SlotCount*slotSize)
	for slot := range SlotCount {
		binary.BigEndian.PutUint32(s[slot*slotSize:], groups[slot%len(groups)])
	}
	return s
}

// SlotsOf returns a tenant's slots, which must not be modified.
func SlotsOf(s *catalog.State, tenant string) Slots {
	value, _ := s.Value(catalog.SlotsKey(tenant))
	return value
}

// SetSlots returns the operation that stores a tenant's slots. Nil deletes them.
func SetSlots(tenant string, s Slots) catalog.Op {
	return catalog.PutValue{Key: catalog.SlotsKey(tenant), Value: s}
}

// Group returns the data group of a slot.
func (s Slots) Group(slot int) uint32 { return binary.BigEndian.Uint32(s[slot*slotSize:]) }

// sessionGroups returns the argument of routing.Table.SetSessionGroups. It is nil if s is nil.
func (s Slots) sessionGroups() func(clientID string) uint32 {
	if s == nil {
		return nil
	}
	return func(clientID string) uint32 { return s.Group(SlotOf(clientID)) }
}

// SessionGroup returns the data group that stores the session of a client ID. ok is false before
// the tenant's first session.
func (t *Tenant) SessionGroup(clientID string) (_ kernel.Location, ok bool) {
	s := SlotsOf(t.view.State(), t.name)
	if s == nil {
		return kernel.Location{}, false
	}
	return kernel.Location{Group: s.Group(SlotOf(clientID))}, true
}

// SessionGroups returns the data groups that may store sessions of the tenant, by ID.
func (t *Tenant) SessionGroups() (groups []kernel.Location) {
	s := SlotsOf(t.view.State(), t.name)
	for slot := range len(s) / slotSize {
		if l := (kernel.Location{Group: s.Group(slot)}); !slices.Contains(groups, l) {
			groups = append(groups, l)
		}
	}
	slices.SortFunc(groups, func(a, b kernel.Location) int { return int(a.Group) - int(b.Group) })
	return groups
}
