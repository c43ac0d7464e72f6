package cluster

import (
	"slices"
	"time"

	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/storage/raftgroup/beat"
)

// leaderOf returns this node's view of a group's leader, or the zero value if the leader
// is changing.
func leaderOf(r *Replica, self string) leader {
	leads, id := r.Raft.Leader()
	l := leader{id, r.Raft.Term()}
	if _, again := r.Raft.Leader(); again != id || (id == self && !leads) {
		return leader{}
	}
	return l
}

// observe tracks leaders and peer watermarks, updates the peer cache and detects this
// node's removal. It runs until Close.
func (mgr *Manager) observe() {
	tick := beat.NewTicker(reconcileEvery)
	defer tick.Stop()

	seen, disk := map[uint32]leader{}, healthy
	watermarks := watermarkStore{node: mgr, at: time.Now()}
	defer watermarks.write(true)

	for {
		changed := mgr.cfg.Leaders.Changed()
		r, self := mgr.replicas.Load(), mgr.Self()
		for i := range r.Groups {
			id := r.Groups[i].ID
			l := leaderOf(&r.Groups[i], self.Raft)
			if l != seen[id] {
				mgr.triggerHeartbeat()
			}
			seen[id] = l
		}

		mgr.observeSelf(self)
		if now := mgr.diskHealth(); now != disk {
			disk = now
			mgr.triggerHeartbeat()
		}

		mgr.rollback.advanceFloors(r)
		watermarks.write(false)
		if mgr.keys != nil {
			mgr.keys.warn(time.Now())
		}

		peers, lone := mgr.everyone(), mgr.lone(r, self)
		if lone {
			peers = nil // the cached peers have been removed
		}
		if !mgr.isStandby() { // a standby neither detects a crash nor is examined for one
			mgr.idle.keep(slices.DeleteFunc(slices.Clone(peers), peer.isStandby))
			mgr.elections.keep(r.Groups)
		}
		if lone || len(peers) > 0 {
			if err := mgr.peerCache.set(self.Cluster, peers); err != nil {
				mgr.log.Warn().Err(err).Msg("failed to persist the peer cache; a restart may depend on the seeds")
			}
		}

		select {
		case <-tick.C:
		case <-changed:
			mgr.wakeReconciler()
		case <-mgr.ctx.Done():
			return
		}
	}
}

// lone reports whether this node is the only member. It checks the Raft configurations
// too, because a stale catalog may list only this node.
func (mgr *Manager) lone(r *Replicas, self Identity) bool {
	known, others := false, false
	r.Catalog.State().AllNodes(func(m *catalog.Node) {
		known = known || m.Raft == self.Raft
		others = others || m.Raft != self.Raft
	})
	for i := range r.Groups {
		if !r.Groups[i].Raft.OnlyCopy() {
			return false
		}
	}
	return known && !others
}

// observeSelf checks that this node is still a member. It leaves the incarnation for peers
// to check, because a single node may have a new node file.
func (mgr *Manager) observeSelf(self Identity) {
	s := mgr.replicas.Load().Catalog.State()
	if m, ok := s.Node(self.Node); s.Removed(self.Raft) || (ok && m.Raft != self.Raft) {
		if err := mgr.checkMembership(self); err != nil {
			mgr.expel(asRefusal(err))
		}
	}
}
