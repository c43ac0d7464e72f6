package placement

import (
	"sync/atomic"

	slog "github.com/trivium-mq/trivium/storage/log"
)

// budget bounds the default replay history of all queues of a node: the settled
// records of partitions whose retention is Evictable. Beyond it, those in the
// oldest segments are deleted. No other record counts or is deleted. The leader
// decides once a second and the shards propose the trims.
type budget struct {
	bytes int64                           // 0 = no bound
	over  atomic.Bool                     // the whole log exceeds bytes, so the shards measure their usage
	cut   atomic.Pointer[map[uint64]bool] // segments whose evictable records are deleted
}

// The default budget is a share of the volume, with an upper bound.
const (
	budgetShare = 5        // a fifth
	budgetMost  = 50 << 30 // bytes
)

// open derives the default budget from the size of the volume.
func (b *budget) open(cfg *Config, bytes int64) {
	if b.bytes = bytes; bytes > 0 {
		return
	}
	b.bytes = budgetMost
	if size, err := cfg.FS.Capacity(cfg.Dir); err == nil {
		b.bytes = min(budgetMost, size/budgetShare)
	}
}

// update selects the segments to evict from. segments are ordered oldest first.
func (b *budget) update(segments []slog.SegmentStat, shards []*shard) {
	var live int64
	for _, st := range segments {
		live += st.LiveBytes
	}
	b.over.Store(b.bytes > 0 && live > b.bytes)
	evictable, excess := make([]int64, len(segments)), -b.bytes
	for _, s := range shards {
		if usage := s.evictable.Load(); usage != nil {
			for i, st := range segments {
				evictable[i] += usage.segments[st.ID]
				excess += usage.segments[st.ID]
			}
		}
	}
	if !b.over.Load() || excess <= 0 {
		b.cut.Store(nil)
		return
	}
	cut := make(map[uint64]bool)
	for i := 0; i < len(segments) && excess > 0; i++ {
		cut[segments[i].ID] = true
		excess -= evictable[i]
	}
	b.cut.Store(&cut)
}

// budgetUsage is the size in bytes of one shard's evictable records in segments.
type budgetUsage struct {
	segments map[uint64]int64 // by segment id
}

// add counts the records of p in [from, to).
func (u *budgetUsage) add(p *partition, from, to int64) {
	for id, bytes := range p.log.SegmentBytes(from, to) {
		u.segments[id] += bytes
	}
}

// keepWithin returns the lowest start offset that satisfies the partition's size limit
// and the node's budget.
func (s *shard) keepWithin(p *partition, owned int64) int64 {
	start := p.log.Start()
	if cut := s.budget.cut.Load(); cut != nil && p.trim.retention.Evictable {
		start = max(start, p.log.EndIn(*cut))
	}
	keep := p.trim.retention.Bytes
	if keep <= 0 || p.log.Bytes() <= keep {
		return start
	}
	if owned < p.log.End() { // unsettled records do not count
		keep += p.log.BytesFrom(owned)
	}
	if at, err := p.log.SizeOffset(keep); err == nil { // unreadable records are deleted by age instead
		start = max(start, at)
	}
	return start
}
