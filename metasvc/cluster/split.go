package cluster

import (
	"errors"

	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/storage/raftgroup"
)

func (mgr *Manager) awaitsSplit(d *catalog.DataGroup) bool {
	awaits := mgr.replicas.Load().AwaitsSplit
	return d.Source != 0 && awaits != nil && awaits(d)
}

// mayCampaign reports whether this node should start the first election of a group that was split off. The group's
// clients then need not wait for an election timeout. A majority of the replicas must be open to vote.
func mayCampaign(v *view, d *catalog.DataGroup, r *Replica) bool {
	if d.Source == 0 || d.Replicas[0] != v.self || !r.Raft.AwaitsFirstElection() {
		return false
	}
	open := 0
	for _, id := range d.Replicas {
		open += count(v.replica(id, d.ID) != nil)
	}
	return open > len(d.Replicas)/2
}

func campaign(r *Replica) error {
	if err := r.Raft.Campaign(0); !errors.Is(err, raftgroup.ErrNotLeader) { // else an election has begun
		return err
	}
	return nil
}
