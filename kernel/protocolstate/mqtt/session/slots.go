package session

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// A manager moves an empty slot in three steps: it stops creating sessions there, stores that
// decision in its own log, and changes the catalog. Later leaders read the decision before they
// serve, so they create no session in the slot even if their catalog is behind, or if the change
// of a deposed leader is committed late.

// balanceInterval is the time between checks for slots that have become empty.
const balanceInterval = 10 * time.Second

// errSlotMoving makes the caller repeat an attach.
var errSlotMoving = kernel.Errorf(kernel.CodeUnavailable, "", "", "the session's slot is moving to another data group")

// loadReleased reads the slots that earlier leaders have released.
func (m *manager) loadReleased() error {
	released := make(map[string]*sessionpb.Released)
	err := m.store.Iterate([]byte(releasedPrefix), func(key, value []byte) error {
		r := &sessionpb.Released{}
		released[string(key[len(releasedPrefix):])] = r
		return decode(key, value, r)
	})
	m.tallyMu.Lock()
	defer m.tallyMu.Unlock()
	m.tally.released = released
	return err
}

// releasedSlots returns Released.Versions of a tenant, which must not be modified. The caller holds
// tallyMu.
func (m *manager) releasedSlots(state *catalog.State, tenant string) map[uint32]uint32 {
	if r := m.tally.released[tenant]; r != nil && r.Created == state.TenantCreated(tenant) {
		return r.Versions
	}
	return nil
}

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

// slotVersion returns the catalog's version of a session's slot.
func (m *manager) slotVersion(n name) uint32 {
	if slots := metacache.SlotsOf(m.cfg.View.State(), n.tenant); slots != nil {
		return slots.Version(metacache.SlotOf(n.clientID))
	}
	return 0
}

// orphaned reports whether the session's slot has moved. Only a restored backup has such a record:
// the session ended after its data group was copied, and before the catalog was.
func (r *record) orphaned() bool { return r.Epoch != 0 && r.m.slotVersion(r.name) > r.SlotVersion }

// mayOccupy reports whether a session may be created in its slot. The caller holds tallyMu.
func (m *manager) mayOccupy(n name) bool {
	state := m.cfg.View.State()
	slots := metacache.SlotsOf(state, n.tenant)
	slot := metacache.SlotOf(n.clientID)
	return slots != nil && slots.Group(slot) == m.leader.Location().Group && slots.Version(slot) >= m.releasedSlots(state, n.tenant)[uint32(slot)]
}

// balanceSlots hands empty slots to data groups that have fewer, until the term ends.
func (m *manager) balanceSlots() {
	for {
		err := m.forgetReleased()
		for _, t := range m.cfg.View.Tenants() {
			err = errors.Join(err, m.handOver(t))
		}
		m.forgetDeletedTenants()
		m.forgetEstimates()
		pause := balanceInterval
		if err != nil && m.ctx.Err() == nil {
			m.limitLog.Warn().Err(err).Msg("failed to move MQTT session slots to another data group; will retry")
			pause = retryPause
		}
		select {
		case <-m.sweeper.groups:
		case <-time.After(pause):
		case <-m.ctx.Done():
			return
		}
	}
}

// handOver releases a tenant's surplus slots, and moves those that are released.
func (m *manager) handOver(t *metacache.Tenant) error {
	state := m.cfg.View.State()
	slots := metacache.SlotsOf(state, t.Name())
	if slots == nil {
		return nil
	}
	group := m.leader.Location().Group
	m.tallyMu.Lock()
	before := m.tally.released[t.Name()]
	next := &sessionpb.Released{Created: state.TenantCreated(t.Name()), Versions: make(map[uint32]uint32)}
	maps.Copy(next.Versions, m.releasedSlots(state, t.Name()))
	moving := false
	for slot, version := range next.Versions {
		moving = moving || slots.Group(int(slot)) == group && slots.Version(int(slot)) < version
	}
	wasMoving := moving
	if !wasMoving && !m.miscounted.Load() {
		for _, slot := range surplus(slots, group, topology.ReadyGroups(state), m.tally.tenants[t.Name()]) {
			next.Versions[uint32(slot)] = slots.Version(slot) + 1
			moving = true
		}
	}
	if moving {
		m.tally.released[t.Name()] = next
	}
	m.tallyMu.Unlock()
	if !moving {
		return nil
	}
	if err := m.leader.Put(m.ctx, []kernel.KV{encode([]byte(releasedPrefix+t.Name()), next)}); err != nil {
		if kernel.CodeOf(err) == kernel.CodeUnavailable && !wasMoving { // not stored, as on a full disk
			m.tallyMu.Lock()
			m.tally.released[t.Name()] = before
			m.tallyMu.Unlock()
		}
		return err
	}
	return m.cfg.Topology.MoveSlots(m.ctx, t, group, next.Versions)
}

// surplus returns the empty slots that a data group has above its even part. tally may be nil.
func surplus(slots metacache.Slots, group uint32, ready []uint32, tally *tenantTally) (empty []int) {
	if len(ready) < 2 {
		return nil
	}
	owned := make(map[uint32]int)
	for slot := range metacache.SlotCount {
		owned[slots.Group(slot)]++
	}
	for slot := 0; slot < metacache.SlotCount && owned[group] > metacache.SlotCount/len(ready); slot++ {
		if slots.Group(slot) != group || tally != nil && tally.slots[slot] != 0 {
			continue
		}
		to := slices.MinFunc(ready, func(a, b uint32) int { return cmp.Compare(owned[a], owned[b]) })
		if owned[to]+1 >= owned[group] {
			break
		}
		owned[to]++
		owned[group]--
		empty = append(empty, slot)
	}
	return empty
}

// forgetReleased deletes the released slots of deleted tenants.
func (m *manager) forgetReleased() error {
	state := m.cfg.View.State()
	var deletes []kernel.KV
	m.tallyMu.Lock()
	for tenant, r := range m.tally.released {
		if state.Revision() > r.GetCreated() && state.TenantCreated(tenant) != r.GetCreated() {
			delete(m.tally.released, tenant)
			deletes = append(deletes, kernel.KV{Key: []byte(releasedPrefix + tenant)})
		}
	}
	m.tallyMu.Unlock()
	if len(deletes) == 0 {
		return nil
	}
	return m.leader.Put(m.ctx, deletes)
}
