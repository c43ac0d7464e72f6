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
	Ready     bool     // topics may be placed on the group
	Pinned    bool     // an administrator chose the preferred leader
	Dedicated bool     // the group was split off for one topic, and takes no other topics

	// Epoch counts the recoveries from a loss of quorum. Replicas of earlier epochs are stale: their
	// logs may have diverged. Survivor is the Raft ID of the replica from which the epoch continues.
	Epoch    uint32
	Survivor string
	// Source is the group from which this group was split, or 0. PutDataGroup does not change Source.
	Source uint32
}

// Deleted reports whether a group was deleted, or given up before it became ready. Its record
// stays, so that its ID is not used again and nodes that return delete their replicas.
func (g *DataGroup) Deleted() bool { return !g.Ready && len(g.Replicas) == 0 }

// Open reports whether new topics, tenants and session slots are placed on the group.
func (g *DataGroup) Open() bool { return g.Ready && !g.Dedicated }

// PutDataGroup creates or replaces a data group. It fails with CodePrecondition if the change breaks one of
// these rules, because the caller must then have read an outdated state:
//
//   - The epoch never decreases.
//   - A deleted group stays deleted.
//   - Once Bootstrap is set, Bootstrap does not change, a ready group stays ready, and a group without
//     replicas gets none.
type PutDataGroup struct{ Group DataGroup }

func (op PutDataGroup) apply(s *State, res *Result) error {
	g := op.Group
	old, ok := s.dataGroups.Get(numberKey(g.ID))
	if (ok && (old.Epoch > g.Epoch || (old.Deleted() && !g.Deleted()))) ||
		(ok && old.Bootstrap != "" &&
			(old.Bootstrap != g.Bootstrap || (old.Ready && !g.Ready) || (len(old.Replicas) == 0 && len(g.Replicas) > 0))) {
		return kernel.NewError(kernel.CodePrecondition, "data group %d has changed", g.ID)
	}
	if ok {
		g.Source = old.Source
	} else if s.splitTo(g.ID) != nil {
		return kernel.NewError(kernel.CodePrecondition, "data group %d is being split off", g.ID)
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
