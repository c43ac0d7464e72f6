package store

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/sharegroup"
	"github.com/trivium-mq/trivium/storage/raftgroup"
)

// ReplicaStatus is an optional extension of Source.
type ReplicaStatus interface {
	// FullyReplicated asks the peers and returns the Raft IDs of those that have every
	// segment.
	FullyReplicated(ctx context.Context, group uint32) []string
}

// transferTimeout is how long an incomplete replica tries to transfer leadership.
const transferTimeout = 3 * time.Second

// leadershipState tracks the current leader.
type leadershipState struct {
	mu      sync.Mutex
	present raftgroup.Leadership
	passed  int64 // when the leadership was offered to all, 0 = never
}

// onLeadership handles a leader change. An elected replica that lacks segments first
// tries to transfer leadership to a complete one; failing that, it serves and fetches
// them urgently.
func (g *Group) onLeadership(l raftgroup.Leadership) {
	g.leadership.mu.Lock()
	defer g.leadership.mu.Unlock()
	g.leadership.present = l
	if l.Leader && !g.FullyReplicated() && !g.alone() {
		g.drivers.spawn(func() {
			if !g.transferToComplete() {
				g.fetcher.Prioritize()
				g.serve(l)
			}
		})
		return
	}
	g.setLeader(l)
}

// serve calls setLeader unless leadership has changed again.
func (g *Group) serve(l raftgroup.Leadership) {
	g.leadership.mu.Lock()
	defer g.leadership.mu.Unlock()
	if g.leadership.present == l {
		g.setLeader(l)
	}
}

// setLeader starts or stops serving. The caller holds the leadership lock.
func (g *Group) setLeader(l raftgroup.Leadership) {
	if l.Leader {
		g.onLead(l.Term)
	} else {
		g.onUnlead()
	}
	if g.cfg.OnLead != nil {
		g.cfg.OnLead(l)
	}
}

// transferToComplete moves leadership to a fully replicated voter. It returns false if
// this node still leads.
func (g *Group) transferToComplete() bool {
	ctx, cancel := context.WithTimeout(g.drivers.ctx, transferTimeout)
	defer cancel()
	rg := g.raft.Load()
	log := g.cfg.Logger.With().Uint32("data_group", g.cfg.ID).Logger()
	for _, id := range g.transferCandidates(ctx) {
		if g.FullyReplicated() {
			return false // the segments arrived meanwhile
		}
		err := rg.TransferLeadershipTo(ctx, id)
		if err == nil {
			log.Info().Str("to", id).Msg("transferred leadership because this replica lacks segments")
			return true
		}
		if leads, _ := rg.Leader(); !leads {
			return true
		}
		log.Warn().Err(err).Str("to", id).Msg("failed to transfer leadership to a complete replica")
	}
	log.Warn().Msg("leading with missing segments because no other replica can; fetching them on demand")
	return false
}

// transferCandidates returns the voters that may be fully replicated, or all if unknown.
// An incomplete one transfers onward, and leads if elected a second time.
func (g *Group) transferCandidates(ctx context.Context) []string {
	var voters []string
	for _, s := range g.raft.Load().Servers() {
		if !s.Learner && s.ID != g.cfg.Raft.NodeID {
			voters = append(voters, s.ID)
		}
	}
	if c, ok := g.cfg.Raft.Source.(ReplicaStatus); ok {
		whole := c.FullyReplicated(ctx, g.cfg.ID)
		return slices.DeleteFunc(voters, func(id string) bool { return !slices.Contains(whole, id) })
	}
	if now := g.clock.mono(); g.leadership.passed == 0 || now-g.leadership.passed > int64(10*transferTimeout) {
		g.leadership.passed = max(now, 1)
		return voters
	}
	return nil
}

// alone reports whether this is the only replica.
func (g *Group) alone() bool {
	if rg := g.raft.Load(); rg != nil {
		return rg.Alone()
	}
	return g.sole
}

// checkMembership runs every second, because replicas are added and removed.
func (g *Group) checkMembership() {
	if g.fetcher == nil {
		return
	}
	alone := g.alone()
	log := g.fsm.Log()
	log.SetSoleReplica(alone)
	if !alone && !log.Complete() {
		g.fetcher.Notify()
	}
	g.sent.Expire(g.clock.mono())
}

// A paused or partitioned leader may not know that it was replaced. It therefore
// delivers only under a lease that ends before another election can succeed. Its
// settlements are rejected by term in any case.

// hasLease reports whether this node is certainly the only leader. A pause after the
// check can still cause a duplicate delivery, marked redelivered.
func (s *shard) hasLease() bool {
	if s.paused || s.lease == nil {
		s.lapsed = s.paused
		return !s.paused
	}
	until := s.lease()
	lapsed := until != raftgroup.Forever && s.clock.mono() >= until
	if lapsed && !s.lapsed {
		s.metrics.Lapses.Add(1)
	}
	s.lapsed = lapsed
	return !lapsed
}

// HasLease reports whether this node is certainly the only leader. It is safe for concurrent use.
func (g *Group) HasLease() bool {
	lease := g.shards[0].lease
	return lease == nil || g.clock.mono() < lease()
}

// PauseDelivery stops or resumes all deliveries; the end of the term also resumes them. Consumers
// stay and their acks are processed. Pausing proposes exact delivery marks, so that the next
// leader does not mark undelivered records as redelivered.
func (g *Group) PauseDelivery(paused bool) {
	for _, s := range g.shards {
		s.call(func() {
			if s.paused = paused && s.term != 0; s.paused {
				s.markExactly()
			}
		})
	}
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
		sh.group.Grant(m.id, records(runs)) //nolint:errcheck // the consumer is known to the group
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
		s.ask(func() {}) // paused deliveries resume in the next step
	}
}
