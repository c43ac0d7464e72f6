package topology

import (
	"context"

	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// lockSlots is the name of the lock of a tenant's session slots.
const lockSlots = "slots"

// ReadyGroups returns the IDs of the data groups that take new data, in ascending order.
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
