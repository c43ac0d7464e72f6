package session

import (
	"maps"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
)

// errSlotMoving makes the caller repeat an attach.
var errSlotMoving = kernel.NewError(kernel.CodeUnavailable, "the session's slot is moving to another data group")

// checkSlot returns the catalog's revision if another data group has a session's slot, and 0 if
// this one has it.
func (m *manager) checkSlot(n name) (movedAt uint64, err error) {
	state := m.cfg.View.State()
	slots := metacache.SlotsOf(state, n.tenant)
	switch {
	case slots == nil && state.TenantCreated(n.tenant) == 0:
		return 0, topology.NoTenant(n.tenant)
	case slots == nil || slots.Group(metacache.SlotOf(n.clientID)) != m.leader.Location().Group:
		return state.Revision(), nil
	}
	return 0, nil
}

// mayOccupy reports whether a session may be created in its slot.
func (m *manager) mayOccupy(n name) bool {
	movedAt, err := m.checkSlot(n)
	return movedAt == 0 && err == nil
}

// SlotSize is the number of stored sessions in one slot of a tenant.
type SlotSize struct {
	Tenant         string
	Slot, Sessions int
	// Empty lists the data group's slots without sessions between the previous SlotSize and this slot. For the last
	// SlotSize it also lists the empty slots after it. If the empty slots move with this slot in a split, new sessions
	// are divided like the stored sessions.
	Empty []uint8
}

// SlotSizes lists the slots with sessions in a data group that this node leads, by tenant and slot. ok is
// false until the leader has counted them.
func (s *Service) SlotSizes(l *leader.Leader) (sizes []SlotSize, ok bool) {
	m, ok := s.managerOf(l.Location().Group)
	if !ok || m.leader != l || !closed(m.counted) {
		return nil, false
	}
	state := s.cfg.View.State()
	m.tallyMu.Lock()
	defer m.tallyMu.Unlock()
	for _, tenant := range slices.Sorted(maps.Keys(m.tally.tenants)) {
		if slots := metacache.SlotsOf(state, tenant); slots != nil {
			sizes = append(sizes, m.tally.tenants[tenant].slotSizes(tenant, slots, l.Location().Group)...)
		}
	}
	return sizes, true
}

func (t *tenantTally) slotSizes(tenant string, slots metacache.Slots, group uint32) (sizes []SlotSize) {
	var empty []uint8
	for slot, n := range t.slots[:] {
		switch {
		case slots.Group(slot) != group:
		case n == 0:
			empty = append(empty, uint8(slot))
		default:
			sizes = append(sizes, SlotSize{tenant, slot, int(n), empty})
			empty = nil
		}
	}
	if len(sizes) > 0 {
		last := &sizes[len(sizes)-1]
		last.Empty = append(last.Empty, empty...)
	}
	return sizes
}
