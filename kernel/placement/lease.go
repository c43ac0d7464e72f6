package placement

import (
	"github.com/trivium-mq/trivium/metasvc/raftgroup"
	"github.com/trivium-mq/trivium/sharegroup"
)

// A paused or partitioned leader may not know that it was replaced. It therefore
// delivers only under a lease that ends before another election can succeed. Its
// settlements are rejected by term in any case.

// hasLease reports whether this node is certainly the only leader. A pause after the
// check can still cause a duplicate delivery, marked redelivered.
func (s *shard) hasLease() bool {
	if s.lease == nil || noLease {
		return true
	}
	until := s.lease()
	lapsed := until != raftgroup.Forever && s.clock.mono() >= until
	if lapsed && !s.lapsed {
		s.metrics.Lapses.Add(1)
	}
	s.lapsed = lapsed
	return !lapsed
}

// lease is raftgroup.Group.Lease of the group's log.
func (g *Group) lease() int64 {
	if rg := g.raft.Load(); rg != nil {
		return rg.Lease()
	}
	return 0
}

// cancelDelivery requeues records that were about to be delivered.
func (s *shard) cancelDelivery(sh *shareGroup, m *Consumer, runs []sharegroup.Run, now int64) {
	s.settleRuns(sh, m, runs, sharegroup.Release, now)
	if !m.pull {
		sh.group.Grant(m.id, records(runs)) //nolint:errcheck // it is a member
	}
}

// resume serves the acquires that waited for the lease.
func (s *shard) resume() {
	held := s.held
	s.held = nil
	for _, a := range held {
		s.acquire(a)
	}
}

// onLease is called when the lease is renewed after a lapse.
func (g *Group) onLease() {
	for _, s := range g.shards {
		s.post([]event{{kind: evLease}})
	}
}
