package store

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// rewriteEvery is the pause between two rounds of a partition. A round considers only the records below the last one
// that was settled when the previous round ended. The ack floor of a queue whose consumers merely work in parallel has
// passed that record by then, so such a queue is trimmed and not rewritten.
const rewriteEvery = 3 * time.Second

// rewriter chooses the steps that remove settled records behind unsettled ones; see stuck.go. It reads from disk, and
// therefore runs outside the shards: on the goroutine of the compactor, or of the spiller in an in-memory group. Its
// choices may be out of date, so the shard checks each step before it proposes it.
type rewriter struct{ g *Replica }

// rewriteState is what the rewriter remembers of a partition.
type rewriteState struct {
	generation uint64 // see stuckState
	dueAt      int64  // monotonic
	settledEnd int64  // as of the end of the previous round
	retainer   log.Retainer
}

// stuckView is a copy of the shard's state for one decision of the rewriter.
type stuckView struct {
	generation   uint64
	retention    kernel.Retention
	settledEnd   int64 // see partition.settledRange
	removableEnd int64

	limit     int64             // the records from here on are not considered
	unsettled []log.OffsetRange // below limit
	measured  measuredPart      // up to limit; zero unless applySizeLimit has measured it
}

// hasSettledBelow reports whether a settled record below end follows an unsettled one. Otherwise a trim is enough.
func (v *stuckView) hasSettledBelow(end int64) bool {
	return len(v.unsettled) > 0 && v.unsettled[0].Last+1 < end
}

// next returns a step that is due and its partition, which is nil if there is none. The partitions take turns.
func (r rewriter) next(ctx context.Context) (*partition, *log.CompactionStep) {
	now := r.g.clock.mono()
	var due []*partition
	for _, s := range r.g.shards {
		stuck := s.stuck.Load()
		if stuck == nil {
			continue
		}
		for _, p := range *stuck {
			if p.rewrite.dueAt <= now && p.Log.Bytes() >= r.minBytes() {
				due = append(due, p)
			}
		}
	}

	slices.SortStableFunc(due, func(a, b *partition) int { return cmp.Compare(a.rewrite.dueAt, b.rewrite.dueAt) })
	for _, p := range due {
		if step := r.examine(ctx, p); step != nil {
			return p, step
		}
	}
	return nil, nil
}

// minBytes is the least that a step must free.
func (r rewriter) minBytes() int64 { return r.g.limits.FlushBytes / 256 }

// examine returns the next step of a partition. If there is none, it ends the partition's round and returns nil.
func (r rewriter) examine(ctx context.Context, p *partition) *log.CompactionStep {
	state := &p.rewrite
	view := r.view(p)
	if view.generation != state.generation { // the measurements may count records that are needed again
		state.generation = view.generation
		state.retainer = log.Retainer{}
	}

	now := r.g.clock.mono()
	policy := log.RetainPolicy{
		Limit:     view.limit,
		Live:      view.unsettled,
		Now:       time.Duration(now).Milliseconds(),
		MinBytes:  r.minBytes(),
		StepBytes: 2 * r.g.limits.FlushBytes,
		Retention: true,
	}
	r.applySizeLimit(ctx, p, &view, policy)

	var survey log.Survey
	policy.Limit = min(view.limit, view.removableEnd)
	if view.hasSettledBelow(policy.Limit) {
		due, ok, _ := state.retainer.Next(p.Log, policy, ctx.Err) // the error is that of ctx
		if ok && r.mayWrite(p, due.Space/2) {
			state.dueAt = now
			return &due.CompactionStep
		}
		survey = state.retainer.Survey()
	}

	r.report(p, &view, survey)
	state.settledEnd = view.settledEnd
	state.dueAt = r.g.clock.mono() + int64(rewriteEvery)
	return nil
}

// view asks the shard for the state of a partition. The result is zero if the shard has stopped.
func (r rewriter) view(p *partition) (v stuckView) {
	p.topic.shard.call(func() {
		v.generation = p.stuck.generation
		v.retention = p.trim.retention
		_, v.settledEnd = p.settledRange()
		v.removableEnd = p.removableEnd()
		v.limit = min(v.settledEnd, p.rewrite.settledEnd)
		v.unsettled = p.unsettledIn(0, v.limit)
	})
	return v
}

// applySizeLimit finds the settled records that exceed the partition's size limit, and raises view.removableEnd above
// them. It measures them. An estimate would take large unsettled records for history, and so shorten the retention.
func (r rewriter) applySizeLimit(ctx context.Context, p *partition, view *stuckView, policy log.RetainPolicy) {
	keep := view.retention.Bytes
	mayExceed := keep > 0 && p.Log.Bytes() > keep && view.removableEnd < view.limit
	if !mayExceed || view.retention.Compaction.Enabled || !view.hasSettledBelow(view.limit) {
		return
	}

	end, settled := p.rewrite.retainer.ExcessEnd(p.Log, policy, keep, ctx.Err)
	view.measured = measuredPart{from: max(end, p.Log.Start()), bytes: settled}
	p.topic.shard.call(func() {
		if p.stuck.generation == view.generation {
			p.expire(end)
			view.removableEnd = p.removableEnd()
		}
	})
}

// mayWrite reports whether a step may write that many bytes of a partition now.
func (r rewriter) mayWrite(p *partition, bytes int64) bool {
	if c := r.g.compactor; c != nil && c.failedRecently(p.ID, r.g.clock.mono()) {
		return false
	}
	free, floor := r.g.Disk()
	return bytes <= max(free-floor, free/4)
}

// propose has the shard check and propose a step. It returns nil if the step is out of date.
func (r rewriter) propose(p *partition, step *log.CompactionStep) (applied <-chan fsm.CommandResult) {
	s := p.topic.shard
	s.call(func() { applied = s.proposeRewrite(p, step) })
	return applied
}

// commit proposes a step, and reports whether it was applied.
func (r rewriter) commit(ctx context.Context, p *partition, step *log.CompactionStep) bool {
	applied := r.propose(p, step)
	if applied == nil {
		return false
	}
	_, err := result(ctx, applied)
	return err == nil
}

// removeSettled proposes at most one step of the rewriter. Each replica's snapshot writer carries it out, and then wakes the
// compactor for the next. As with key compaction, segment compaction gets a turn after compactBurst.
func (c *compactor) removeSettled(ctx context.Context) {
	g, now := c.g, c.g.clock.mono()
	if g.leading.Load() == 0 || g.snapshots.Full() || g.sent.Any() || g.snapshots.MergePending(now) {
		return
	}

	started := cmp.Or(c.rewriteStart, now)
	c.rewriteStart = 0
	if now-started > int64(compactBurst) {
		return
	}

	p, step := rewriter{g}.next(ctx)
	if p == nil || !g.snapshots.ClaimMerge(g.clock.mono()) {
		return
	}
	if (rewriter{g}).commit(ctx, p, step) {
		c.rewriteStart = started
	} else {
		g.snapshots.ReleaseMerge()
	}
}

// removeSettled carries out at most one step of the rewriter. The step is logged for its gaps, as in a durable group, but the
// state machine of an in-memory group writes no files.
func (s *spiller) removeSettled(ctx context.Context) {
	p, step := rewriter{s.g}.next(ctx)
	if p == nil || !(rewriter{s.g}).commit(ctx, p, step) {
		return
	}

	err := s.write(ctx, func(id uint64) *log.Plan { return s.log.Compact(id, *step) })
	if err == nil {
		wakeup.Signal(s.wake) // to delete the sources
		return
	}

	p.rewrite.dueAt = s.g.clock.mono() + int64(time.Minute)
	if ctx.Err() == nil {
		s.g.cfg.Logger.Warn().Err(err).
			Msg("failed to remove settled messages from the files of a non-durable queue; they stay until the next attempt")
	}
}
