package cluster

import (
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// groups returns the catalog, as a group with no assigned replicas, and then the data groups.
func (v *view) groups() []*catalog.DataGroup {
	return append([]*catalog.DataGroup{{ID: metasvc.CatalogGroup}}, v.dataGroups()...)
}

// voters returns the Raft IDs of a group's voters. If no replica is reachable, it assumes that
// the assigned replicas vote.
func (v *view) voters(d *catalog.DataGroup) []string {
	if g, _ := v.group(d.ID); len(g.GetVoters()) > 0 || !d.Ready {
		return g.GetVoters()
	}
	return d.Replicas
}

// answers reports whether a node answers this node's heartbeats. A node whose cluster port is
// closed still sends its own.
func (v *view) answers(raftID string) bool { return v.up(raftID) && !v.mute[raftID] }

// stores reports whether a replica is reachable and keeps up with its leader's log.
func (v *view) stores(raftID string, group uint32) bool {
	g, _ := v.group(group)
	return v.answers(raftID) && v.replica(raftID, group) != nil && !slices.Contains(g.GetBehind(), raftID)
}

// lagging returns the Raft IDs of the voters that could not keep a group available: they do not
// store its entries, lack segments, or are stopping.
func (v *view) lagging(d *catalog.DataGroup) []string {
	return slices.DeleteFunc(slices.Clone(v.voters(d)), func(id string) bool {
		return v.stores(id, d.ID) && v.caughtUp(id, d.ID, nil) && !v.infos[id].Stopping
	})
}

// lag returns the number of committed entries that a node has yet to apply, or 0 if the node is
// unreachable.
func (v *view) lag(raftID string, group uint32) uint64 {
	g, _ := v.group(group)
	if applied := v.replica(raftID, group).GetApplied(); v.up(raftID) && applied < g.GetCommit() {
		return g.Commit - applied
	}
	return 0
}

// checkStoppable returns an error if a group would lack a majority of voters that are caught up
// once the node has stopped.
func (v *view) checkStoppable(m *catalog.Node) error {
	for _, d := range v.groups() {
		voters := v.voters(d)
		if (d.ID != metasvc.CatalogGroup && !d.Ready) || !slices.Contains(voters, m.Raft) {
			continue
		}

		lagging := slices.DeleteFunc(v.lagging(d), func(id string) bool { return id == m.Raft })
		left, needed := len(voters)-len(lagging)-1, len(voters)/2+1
		if left >= needed {
			continue
		}

		cause := ""
		if len(lagging) > 0 {
			cause = "; unreachable or not caught up: " + strings.Join(v.names(lagging), ", ")
		}
		return kernel.Errorf(kernel.CodePrecondition, "node", m.ID,
			"%s would lose its quorum without node %s: %d of %d voters would remain, %d needed%s; "+
				"use --force to drain it anyway", kernel.Location{Group: d.ID}, m.ID, left, len(voters), needed, cause)
	}
	return nil
}
