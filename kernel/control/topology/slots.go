package topology

import (
	"context"
	"slices"

	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// lockSlots is the name of the lock of a tenant's session slots.
const lockSlots = "slots"

// ReadyGroups returns the IDs of the data groups that can store data, in ascending order.
func ReadyGroups(s *catalog.State) (ids []uint32) {
	s.DataGroups(func(g *catalog.DataGroup) {
		if g.Open() {
			ids = append(ids, g.ID)
		}
	})
	return ids
}

// AssignSlots divides a tenant's session slots among the ready data groups, unless that has been
// done. Errors: CodeNotFound, CodeUnavailable, CodeUnknown.
func (s *Service) AssignSlots(ctx context.Context, t *metacache.Tenant) error {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	return s.update(ctx, t, func(ch *change) error {
		ch.lock(lockTenant, lockSlots)
		if metacache.SlotsOf(ch.state, t.Name()) != nil {
			ch.tx.Found(ch.state.TenantCreated(t.Name())) // managers wait for the caller's revision
			return nil
		}
		groups := ReadyGroups(ch.state)
		if len(groups) == 0 {
			groups = []uint32{t.Home().Group}
		}
		ch.add(metacache.SetSlots(t.Name(), metacache.NewSlots(groups)))
		return nil
	})
}

// MoveSlots gives the slots that a data group has released to the ready groups with the fewest.
// released holds the next version of each slot; one that has reached it is not moved again.
func (s *Service) MoveSlots(ctx context.Context, t *metacache.Tenant, from uint32, released map[uint32]uint32) error {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	return s.update(ctx, t, func(ch *change) error {
		ch.lock(lockTenant, lockSlots)
		slots := slices.Clone(metacache.SlotsOf(ch.state, t.Name()))
		groups := ReadyGroups(ch.state)
		if slots == nil || len(groups) == 0 {
			return nil
		}
		var moving []int
		owned := make(map[uint32]int)
		for slot := range metacache.SlotCount {
			if slots.Group(slot) == from && slots.Version(slot) < released[uint32(slot)] {
				moving = append(moving, slot)
			} else {
				owned[slots.Group(slot)]++
			}
		}
		for _, slot := range moving {
			to := slices.MinFunc(groups, func(a, b uint32) int { return owned[a] - owned[b] })
			owned[to]++
			slots.Move(slot, to, released[uint32(slot)])
		}
		if len(moving) > 0 {
			ch.add(metacache.SetSlots(t.Name(), slots))
		}
		return nil
	})
}
