package store

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
)

// Share groups see a partition only up to its last stable offset. The markers and aborted records
// below it are settled in every window as soon as they are stable, on all replicas, so delivery,
// limits and counts need not know about transactions.

// seenOutcomes returns the outcomes as of the shard's last event. It runs on the shard.
func (p *partition) seenOutcomes() *fsm.Outcomes {
	if p.outcomes != nil {
		return p.outcomes
	}
	return p.FirstOutcomes.Load()
}

// visibleEnd returns the offset up to which windows may be extended. It runs on the shard.
func (p *partition) visibleEnd() int64 {
	end := p.Log.End()
	return p.seenOutcomes().Stable(end)
}

// excludedAhead returns the number of markers and aborted records that are not stable yet. It
// runs on the shard.
func (p *partition) excludedAhead() int64 {
	if o := p.seenOutcomes(); o != nil {
		return o.ExcludedAhead
	}
	return 0
}

// exclude settles the markers and aborted records from an offset on.
func (w *window) exclude(from int64) {
	for r := range w.part.seenOutcomes().Excluded(max(from, w.AckFloor())) {
		w.Exclude(r.First, r.Last)
	}
}

// applyOutcomes handles an fsm.EventOutcomes.
func (s *shard) applyOutcomes(p *partition, o *fsm.Outcomes, stabilized int64) {
	from := p.seenOutcomes().ListedEnd
	p.outcomes = o
	p.FirstOutcomes.Store(nil)

	for _, sg := range p.topic.state.shares {
		w := sg.window(p.Index)
		if w == nil {
			continue
		}

		if w.Leading() {
			w.extend(sg)
		}

		w.exclude(from)
		sg.publish()
		s.queue(sg)
		s.serveParkedAcquires(sg)
	}
	p.topic.Unstable.Add(-stabilized)
	s.floorMoved(p)
}

// stableEnds returns the sum of the last stable offsets of a topic's partitions. It may be too low
// for a moment.
func (t *topic) stableEnds() int64 {
	ends := t.Ends.Load()
	return ends - t.Unstable.Load()
}

// Stable returns the last stable offset, below which no transaction is open. aborted reports
// whether a lower offset belongs to an aborted transaction; it is nil if the partition has had no
// transaction. It covers the records that are read after the call.
func (p *Partition) Stable() (offset int64, aborted func(offset int64) bool) {
	offset, o := p.p.Stable()
	if o == nil {
		return offset, nil
	}
	return offset, o.IsAborted
}

// Messages returns the number of stable offsets from the given one on, without markers,
// aborted records and the records that retention has removed.
func (p *Partition) Messages(from int64) int64 {
	from = max(from, p.p.Log.Start())
	stable, o := p.p.Stable()
	gaps := p.p.Gaps()
	n := stable - from - gaps.Count(from, stable)
	for r := range o.Excluded(from) {
		end := min(r.Last+1, stable)
		n -= max(0, end-r.First) - gaps.Count(r.First, end)
	}
	return max(n, 0)
}

// WatchStable is like Watch, but waits until the last stable offset exceeds offset. While a transaction is open it also
// sends after an append that does not move that offset.
func (p *Partition) WatchStable(offset int64, ready chan<- struct{}) (cancel func()) {
	end := p.p.Log.End()
	if stable, _ := p.p.Stable(); stable > offset {
		return p.Watch(offset, ready)
	}
	return p.Watch(max(offset, end), ready)
}

// CommittedCursor is a Cursor over the complete history. It skips aborted records and ends at the last stable offset.
type CommittedCursor struct{ Cursor }

// Next returns the next committed record, or nil if there is none yet.
func (c CommittedCursor) Next() (*kernel.View, error) {
	for {
		stable, o := c.p.p.Stable()
		from := max(c.Offset(), c.p.p.Gaps().End())
		c.SeekTo(from)
		if o != nil && from >= stable {
			return nil, nil
		}

		v, err := c.Cursor.Next()
		if err != nil || v == nil {
			return nil, err
		}
		if v.Offset >= stable {
			c.SeekTo(max(from, stable))
			return nil, nil
		}

		aborted, ok := o.AbortedRange(v.Offset)
		if !ok {
			return v, nil
		}
		c.SeekTo(aborted.Last + 1)
	}
}
