package catalog

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
)

// FirstDataGroup is the data group that always exists. Until a PutDataGroup describes it, it
// is Ready and lists no replicas.
const FirstDataGroup = 1

// DataGroup is a Raft group that stores topics.
type DataGroup struct {
	ID        uint32
	Replicas  []string // Raft IDs; the first is the preferred leader
	Bootstrap string   // Raft ID of the node that creates the group
	Ready     bool     // topics may be placed on it
	Pinned    bool     // an administrator chose the preferred leader

	// Epoch counts the recoveries from a loss of quorum. Replicas of earlier epochs are stale: their
	// logs may have diverged. Survivor is the Raft ID of the replica from which the epoch continues.
	Epoch    uint32
	Survivor string
	// Source is the group from which it was split, or 0. PutDataGroup does not change it.
	Source uint32
}

// PutDataGroup creates or replaces a data group. Data groups are never removed. It fails with
// CodePrecondition if the change can only stem from an outdated state: a group is bootstrapped
// by one node, stays Ready, never returns to an earlier epoch, and stays abandoned once it has no
// replicas before it is Ready.
type PutDataGroup struct{ Group DataGroup }

func (op PutDataGroup) apply(s *State, res *Result) error {
	g := op.Group
	old, ok := s.dataGroups.Get(numberKey(g.ID))
	if ok && old.Epoch > g.Epoch || ok && old.Bootstrap != "" && (old.Bootstrap != g.Bootstrap || old.Ready && !g.Ready || len(old.Replicas) == 0 && len(g.Replicas) > 0) {
		return kernel.Errorf(kernel.CodePrecondition, "", "", "data group %d has changed", g.ID)
	}
	if ok {
		g.Source = old.Source
	} else if s.reserved(g.ID) {
		return kernel.Errorf(kernel.CodePrecondition, "", "", "data group %d is being split off", g.ID)
	}
	g.Replicas = slices.Clone(g.Replicas)
	s.dataGroups = s.dataGroups.Put(numberKey(g.ID), &g)
	return res.changed(op)
}

// DataGroup returns a data group by ID.
func (s *State) DataGroup(id uint32) (*DataGroup, bool) {
	g, ok := s.dataGroups.Get(numberKey(id))
	if !ok && id == FirstDataGroup {
		return &DataGroup{ID: FirstDataGroup, Ready: true}, true
	}
	return g, ok
}

// DataGroups calls fn for every data group, by ID.
func (s *State) DataGroups(fn func(*DataGroup)) {
	first, _ := s.DataGroup(FirstDataGroup)
	fn(first)
	s.dataGroups.Delete(numberKey(FirstDataGroup)).Each(fn)
}

// PartitionCount returns the number of partitions that a data group stores.
func (s *State) PartitionCount(group uint32) int {
	n, _ := s.partitions.Get(locationKey(kernel.Location{Group: group}))
	return n
}
