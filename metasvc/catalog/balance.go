package catalog

import (
	"encoding/binary"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

const (
	// SlotsPrefix, followed by a tenant's name, is the key of the tenant's MQTT session slots in the generic table (see
	// PutValue). The value lists the ID of each slot's data group, big-endian.
	SlotsPrefix = "slots/"
	// SlotSize is the number of bytes per slot in that value.
	SlotSize = 4

	// DataGroupPolicy is the policy key that names the data group of new queues.
	DataGroupPolicy = "data-group"

	// rebalancePausedKey is in the generic table while balancing is paused.
	rebalancePausedKey = "rebalance_paused"
)

// DropDataGroup deletes a data group; see DataGroup.Deleted. It fails with CodePrecondition while the group is in use,
// as State.NamesDataGroup reports. Later operations that place something on the group fail with that code too.
type DropDataGroup struct{ ID uint32 }

func (op DropDataGroup) apply(s *State, res *Result) error {
	old, ok := s.DataGroup(op.ID)
	if !ok || s.NamesDataGroup(op.ID) {
		return kernel.NewError(kernel.CodePrecondition, "data group %d is in use or does not exist", op.ID)
	}
	g := *old
	g.Replicas = nil
	g.Ready, g.Pinned = false, false
	s.dataGroups = s.dataGroups.Put(numberKey(g.ID), &g)
	return res.changed(PutDataGroup{g})
}

// NamesDataGroup reports whether a topic, a tenant's home, a session slot, a policy or a pending split names
// a data group. FirstDataGroup always counts as named.
func (s *State) NamesDataGroup(id uint32) bool {
	if _, splits := s.PendingSplit(id); splits || id == FirstDataGroup || s.HasTopics(id) {
		return true
	}
	named := false
	s.Tenants(func(t *kernel.Tenant) { named = named || t.Home == id })
	s.Values(SlotsPrefix, func(_ string, slots []byte) { named = named || slices.Contains(slotGroups(slots), id) })
	s.Policies(func(p *kernel.Policy) {
		named = named || slices.ContainsFunc(p.Definition, func(a kernel.Argument) bool {
			return a.Name == DataGroupPolicy && a.Value == int64(id)
		})
	})
	return named
}

// HasSessionSlots reports whether a data group stores some of the MQTT sessions of a tenant.
func (s *State) HasSessionSlots(tenant string, group uint32) bool {
	slots, _ := s.Value(SlotsKey(tenant))
	return slices.Contains(slotGroups(slots), group)
}

// slotGroups returns the data groups of a tenant's slots, possibly with repeats.
func slotGroups(slots []byte) (ids []uint32) {
	for ; len(slots) >= SlotSize; slots = slots[SlotSize:] {
		ids = append(ids, binary.BigEndian.Uint32(slots))
	}
	return ids
}

// checkNotDeleted returns CodePrecondition if one of the data groups is Deleted.
func (s *State) checkNotDeleted(ids ...uint32) error {
	for _, id := range ids {
		if g, ok := s.DataGroup(id); ok && g.Deleted() {
			return kernel.NewError(kernel.CodePrecondition, "data group %d was deleted", id)
		}
	}
	return nil
}

// checkValue returns CodePrecondition if op assigns a session slot to a deleted data group.
func (s *State) checkValue(op PutValue) error {
	if !strings.HasPrefix(op.Key, SlotsPrefix) {
		return nil
	}
	return s.checkNotDeleted(slotGroups(op.Value)...)
}

// HasTopics reports whether a data group stores a partition of any topic.
func (s *State) HasTopics(group uint32) bool {
	return s.located.HasPrefix(locationKey(kernel.Location{Group: group}))
}

// WithCounts returns load with the numbers of queues and partitions of a data group.
func (s *State) WithCounts(group uint32, load kernel.Load) kernel.Load {
	for _, kind := range []kernel.LoadKind{kernel.LoadQueues, kernel.LoadPartitions} {
		n, _ := s.partitions.Get(countKey(kernel.Location{Group: group}, kind))
		load[kind] = float64(n)
	}
	return load
}

func countKey(l kernel.Location, kind kernel.LoadKind) string {
	return locationKey(l) + string('0'+rune(kind))
}

// countPartitions adds sign times a topic's partitions at a location to the counts.
func (s *State) countPartitions(t *kernel.Topic, l kernel.Location, sign int) {
	if kind, ok := t.CountsAs(); ok {
		add(&s.partitions, countKey(l, kind), sign*len(t.PartitionsAt(l)))
	}
}

// SpreadTopics calls fn for the topics that have kernel.Topic.Spread, by UUID.
func (s *State) SpreadTopics(fn func(*kernel.Topic)) { s.spread.Each(fn) }

// RebalancePaused reports whether an operator has paused the balancing of the cluster.
func (s *State) RebalancePaused() bool { return s.values.Has(rebalancePausedKey) }

// PauseRebalance returns the operation that sets RebalancePaused.
func PauseRebalance(paused bool) Op {
	if paused {
		return PutValue{Key: rebalancePausedKey, Value: []byte{1}}
	}
	return PutValue{Key: rebalancePausedKey}
}
