package placement

import (
	"math"

	"github.com/trivium-mq/trivium/kernel"
)

// A topic without retention is trimmed immediately at these thresholds of settled
// records or bytes, if it has few groups, and otherwise at the next tick.
const (
	trimRecords = 512
	trimBytes   = 1 << 20
	trimShares  = 8
)

// trimRetryTicks is the wait before repeating a trim whose entry may have been lost.
const trimRetryTicks = 10

// trimState is a shard's retention state for one partition.
type trimState struct {
	retention kernel.Retention
	asked     int64  // start that has been proposed
	askedAt   uint64 // shard tick of that proposal
	queued    bool   // queued for the next sweep
	expiring  int64  // partition.expiring as of the shard
}

// floorMoved notes that more of a partition may be deleted.
func (s *shard) floorMoved(p *partition) {
	c := &p.trim
	if s.term == 0 || c.retention == (kernel.Retention{}) {
		return
	}
	if c.retention.Delete && len(p.topic.state.shares) <= trimShares {
		start := s.deletable(p)
		if start-c.asked >= trimRecords || p.log.Bytes() >= trimBytes {
			s.trim(p, start)
			return
		}
	}
	s.queueTrim(p)
}

// queueTrim schedules a partition for the next sweep.
func (s *shard) queueTrim(p *partition) {
	if !p.trim.queued {
		p.trim.queued = true
		s.trims = append(s.trims, p)
	}
}

func (s *shard) floorsMoved(t *topic) {
	for _, p := range t.state.parts {
		s.floorMoved(p)
	}
}

// clearTrimQueue runs when a term ends, because a checkpoint may replace the partitions.
func (s *shard) clearTrimQueue() {
	for _, p := range s.trims {
		p.trim.queued = false
	}
	clear(s.trims)
	s.trims = s.trims[:0]
}

// sweep proposes all possible trims.
func (s *shard) sweep() {
	if s.term == 0 {
		return
	}
	kept := s.trims[:0]
	for _, p := range s.trims {
		if len(p.topic.state.parts) > 0 { // else it was dropped, with the groups that held it back
			s.trim(p, s.deletable(p))
		}
		if p.trim.queued = p.trim.asked > p.log.Start() && len(p.topic.state.parts) > 0; p.trim.queued {
			kept = append(kept, p)
		}
	}
	clear(s.trims[len(kept):])
	s.trims = kept
	var usage *budgetUsage
	if s.budget.over.Load() {
		usage = &budgetUsage{segments: make(map[uint64]int64)}
	}
	for _, t := range s.topics {
		for _, p := range t.state.parts {
			r := &p.trim.retention
			if p.log.Start() == p.log.End() {
				continue
			}
			count := usage != nil && r.Evictable
			if r.Age <= 0 && r.Bytes <= 0 && !count {
				continue
			}
			start := s.deletable(p)
			if s.trim(p, start); count {
				_, owned := s.floors(p)
				usage.add(p, max(start, p.trim.asked), owned)
			}
		}
	}
	s.evictable.Store(usage)
}

// deletable returns the offset below which retention allows deletion.
func (s *shard) deletable(p *partition) int64 {
	r := p.trim.retention
	start, end := p.log.Start(), p.log.End()
	old := start
	if r.Age > 0 {
		old = min(p.age.before(s.clock.wall()-r.Age.Milliseconds()), end)
	}
	bounded := r.Bytes > 0 && p.log.Bytes() > r.Bytes || r.Evictable && s.budget.cut.Load() != nil
	if !r.Delete && old <= start && !bounded {
		return start // the usual case of the tick
	}
	used, owned := s.floors(p)
	if bounded {
		old = max(old, s.keepWithin(p, owned))
	}
	if r.Delete && used < math.MaxInt64 {
		start = max(start, used)
	}
	return min(max(start, min(old, owned)), end)
}

// floors returns two lowest ack floors: that of the owner groups or, without owners, of
// all groups; and that of the owners alone. Both are MaxInt64 without groups.
func (s *shard) floors(p *partition) (used, owned int64) {
	used, owned = math.MaxInt64, math.MaxInt64
	for _, sh := range p.topic.state.shares {
		w := sh.window(p.index)
		if w == nil {
			continue
		}
		used = min(used, w.AckFloor())
		if sh.owner {
			owned = min(owned, w.AckFloor())
		}
	}
	if owned < math.MaxInt64 {
		used = owned
	}
	return used, owned
}

// trim proposes that a partition starts at start.
func (s *shard) trim(p *partition, start int64) {
	c := &p.trim
	if start <= p.log.Start() || start <= c.asked && s.ticks-c.askedAt < trimRetryTicks {
		return
	}
	c.asked, c.askedAt = start, s.ticks
	s.cuts = append(s.cuts, trimRequest{p, start})
	s.queueTrim(p) // until the trim is applied
}

// trimmed marks trimmed records as settled.
func (s *shard) trimmed(p *partition, start int64) {
	for _, sh := range p.topic.state.shares {
		if w := sh.window(p.index); w != nil && w.AckFloor() < start {
			s.countDiscarded(sh, kernel.DiscardRetention, w.Unsettled(start))
			w.TrimTo(start)
			s.touch(sh)
		}
	}
}
