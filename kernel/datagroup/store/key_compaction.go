package store

import (
	"cmp"
	"context"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/snapshot"
	"github.com/trivium-mq/trivium/storage/log"
)

// Key compaction (cleanup.policy=compact) keeps the last record of each key. The leader
// decides what to compact and logs one step at a time. Each replica's snapshot writer runs the
// step like a segment compaction, and all write the same file. Package log has the algorithm.

const (
	// compactBurst is how long steps follow each other without a pause. The compactor then
	// waits for the next tick, which gives segment compaction a turn.
	compactBurst = 5 * time.Second
	// compactFlushEvery is the shortest interval between flushes requested for compaction.
	// A flush checkpoints the whole data group.
	compactFlushEvery = 5 * time.Second
	// compactPauseLogEvery is the shortest interval between log lines about a pause.
	compactPauseLogEvery = 10 * time.Minute
)

// compactor proposes the compaction steps of a leader. It has its own goroutine, because
// choosing a step may read from disk.
type compactor struct {
	g    *Replica
	wake chan struct{} // capacity 1; signaled by ticks and finished steps

	next       PartitionID // where the search for work starts
	burstStart int64       // monotonic; 0 while idle
	nextFlush  int64       // monotonic
	nextLog    int64       // monotonic; see logPause
	// flushDue is set when a segment was read back from the object store. Until later checkpoints are written, that
	// segment is kept, and a restart would read it back again.
	flushDue atomic.Bool

	mu      sync.Mutex
	retryAt map[PartitionID]int64 // monotonic; partitions whose last step failed

	inputs heldInputs

	rewriteStart int64 // like burstStart, for the steps of the rewriter

	retainMu  sync.Mutex // held by Replica.Retain
	retainers map[PartitionID]*log.Retainer
}

// step proposes at most one compaction step, and a flush if one is due.
func (c *compactor) step(ctx context.Context) {
	g := c.g
	s := c.g.snapshots
	now := c.g.clock.mono()
	if g.leading.Load() == 0 || s.Full() {
		return
	}

	list := g.fsm.CompactedFrom(c.next)
	if now >= c.nextFlush && s.Queued() == 0 && (c.flushDue.Load() || slices.ContainsFunc(list, c.needsFlush)) {
		c.nextFlush = now + int64(compactFlushEvery)
		due := c.flushDue.Swap(false)
		if _, err := g.do(ctx, fsm.FlushCommand()); err != nil {
			c.flushDue.CompareAndSwap(false, due)
			return
		}
	}

	if len(list) == 0 || s.MergePending(now) {
		return
	}
	if g.sent.Any() {
		c.logPause(now, "another node recently fetched a checkpoint")
		return
	}

	if !g.fsm.Log().Complete() { // NextCompaction finds no work
		c.logPause(now, "a segment file is missing")
	}
	started := cmp.Or(c.burstStart, now)
	c.burstStart = 0
	if now-started > int64(compactBurst) {
		return
	}

	for _, p := range list {
		if !c.failedRecently(p.Partition.ID, now) && c.compact(ctx, partitionOf(p.Partition), p.Settings) {
			c.burstStart = started
			return
		}
	}
}

// logPause logs why compaction is paused, at most once per compactPauseLogEvery.
func (c *compactor) logPause(now int64, reason string) {
	if now >= c.nextLog {
		c.nextLog = now + int64(compactPauseLogEvery)
		c.g.cfg.Logger.Warn().Str("reason", reason).
			Msg("topic compaction is paused; compacted topics keep superseded records until it resumes")
	}
}

// needsFlush reports whether a partition's unflushed records are due for compaction.
func (c *compactor) needsFlush(p fsm.CompactedPartition) bool {
	bytes, oldest := p.Partition.Log.Unflushed()
	age := min(p.Settings.FlushAge, p.Settings.MaxLag).Milliseconds()
	return bytes > 0 && (bytes >= p.Settings.FlushBytes || oldest <= c.g.clock.wall()-age)
}

// compact proposes the partition's next step and reports whether one was due.
func (c *compactor) compact(ctx context.Context, p *partition, settings kernel.Compaction) bool {
	if !kernel.ClockAgreed() { // tombstones and the lags depend on the time
		return false
	}

	g, now := c.g, c.g.clock.wall()
	policy := log.CompactionPolicy{
		Limit:        math.MaxInt64,
		DirtyRatio:   settings.DirtyRatio,
		Overdue:      now - settings.MaxLag.Milliseconds(),
		Now:          now,
		TombstoneAge: settings.TombstoneAge.Milliseconds(),
		StepBytes:    2 * g.limits.FlushBytes,
	}
	if !p.Log.MayCompact(policy) { // the usual case, before the costlier limits
		return false
	}

	if lag := settings.MinLag; lag > 0 {
		limit, err := c.firstYoung(p, now, lag)
		if err != nil {
			return false // readers and the scrubber report unreadable records
		}
		policy.Limit = limit
	}

	s := p.topic.shard
	s.call(func() {
		_, owned := s.floors(p)
		policy.Limit = min(policy.Limit, owned)
	})

	due, ok := p.Log.NextCompaction(policy)
	if !ok {
		return false
	}
	if run, in, remote := p.Log.FirstRemote(); remote && run.Base < due.Limit {
		// The step must not read remote records. It waits until the local records have doubled, so that they are not
		// rewritten after each run that is read back.
		policy.Limit = run.Base
		policy.DirtyRatio = max(policy.DirtyRatio, 0.5)
		policy.Overdue = -1
		if due, ok = p.Log.NextCompaction(policy); !ok {
			return c.readBack(ctx, run, in)
		}
	}

	if !c.hasRoom(due.Space) || !g.snapshots.ClaimMerge(g.clock.mono()) {
		return false
	}
	var applied <-chan fsm.CommandResult
	s.call(func() { applied = s.proposeCompaction(p, settings, due.CompactionStep) })
	if applied == nil {
		g.snapshots.ReleaseMerge()
		return false
	}

	if _, err := result(ctx, applied); err != nil {
		g.snapshots.ReleaseMerge()
	}
	c.next = p.ID
	if !due.More { // the steps of a pass share its key map
		c.next++
	}
	return true
}

// firstYoung returns an offset below which all records of p are at least lag old at now. Like
// shard.olderThan, it repeats a search only after a fraction of that time.
func (c *compactor) firstYoung(p *partition, now int64, lag time.Duration) (int64, error) {
	young := now - lag.Milliseconds() + 1
	if last := p.young; last != nil && last.timestamp <= young && young-last.timestamp < ageSearchInterval(lag) {
		return last.offset, nil
	}

	end := p.Log.End()
	stamped, _, err := p.Log.TimeOffset(young)
	if err != nil {
		return 0, err
	}
	// A timestamp in the future must not stop compaction. An error only lowers the boundary.
	appended, _ := c.g.arrivals.boundary(&p.Partition, young)
	offset := max(stamped, appended.Offset)
	if offset < end { // otherwise the next record may be old too
		p.young = &stampedOffset{offset, young}
	}
	return offset, nil
}

// hasRoom reports whether a step may write that many bytes.
func (c *compactor) hasRoom(bytes int64) bool {
	free := c.g.disk.freeBytes.Load()
	return bytes <= max(free-c.g.disk.floor, free/4)
}

// proposeCompaction proposes a step unless the settings or the owner groups changed after it
// was chosen, or are changing. It returns nil if it proposed nothing. See changes.
func (s *shard) proposeCompaction(p *partition, settings kernel.Compaction, step log.CompactionStep) <-chan fsm.CommandResult {
	if _, owned := s.floors(p); s.term == 0 || owned < step.Limit || p.trim.retention.Compaction != settings {
		return nil
	}
	applied, _ := s.prop.unlessChanging(s.term, fsm.CompactCommand(step), p.topic.ID)
	return applied
}

// failed suspends the compaction of a partition.
func (c *compactor) failed(id PartitionID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.retryAt[id] = c.g.clock.mono() + int64(snapshot.CompactRetry)
}

func (c *compactor) failedRecently(id PartitionID, now int64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now < c.retryAt[id] {
		return true
	}
	delete(c.retryAt, id)
	return false
}

// skipGap archives the offsets first..last, which hold no records.
func (s *shard) skipGap(sg *shareGroup, w *window, first, last int64) {
	if w.part.trim.retention.Compaction.Enabled {
		s.countDiscarded(sg, kernel.DiscardCompacted, w.Unsettled(last+1)-w.Unsettled(max(first, w.part.Log.Start())))
	}
	w.Hole(first, last)
}
