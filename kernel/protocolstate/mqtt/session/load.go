package session

import (
	"maps"
	"slices"

	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
)

// SlotSize is the number of stored sessions in one slot of a tenant.
type SlotSize struct {
	Tenant         string
	Slot, Sessions int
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
		slots := metacache.SlotsOf(state, tenant)
		for slot, n := range m.tally.tenants[tenant].slots[:] {
			if n > 0 && slots != nil && slots.Group(slot) == l.Location().Group {
				sizes = append(sizes, SlotSize{tenant, slot, int(n)})
			}
		}
	}
	return sizes, true
}
