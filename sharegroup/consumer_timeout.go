package sharegroup

import (
	"iter"
	"math"
	"slices"
	"sort"
)

// Deliveries carry no timestamp, only a rising acquisition number. Each call of Overdue records the current time with
// each window's latest acquisition number. The time of a delivery is then taken to be that of the first call after the
// delivery.

// sample records that all acquisitions up to a number had happened at a time.
type sample struct {
	at          int64
	acquisition uint64
}

// Timeout returns how long a consumer may hold a record, in nanoseconds, or 0 if it has
// no timeout.
func (g *Group) Timeout(id ConsumerID) int64 {
	switch c := g.byID[id]; {
	case c == nil || c.Lock > 0 || c.timeout < 0:
		return 0
	case c.timeout > 0:
		return c.timeout
	}
	return g.policy.ConsumerTimeout
}

// Overdue returns the consumers, sorted, that have held a record for longer than their
// timeout. Call it periodically: a consumer is reported late by up to two periods, and
// never early. Its cost is linear in the records held.
func (g *Group) Overdue(now int64) (overdue []ConsumerID) {
	for _, w := range g.windows {
		f := w.inFlight
		if n := len(f.samples); n == 0 || f.samples[n-1].acquisition < f.acquisition {
			f.samples = append(f.samples, sample{now, f.acquisition})
		}
		needed := len(f.samples)
		for id, h := range f.holders {
			timeout := g.Timeout(id)
			if timeout == 0 || h.held == 0 {
				continue
			}
			i := f.sampleOf(f.oldestAcquisition(h))
			needed = min(needed, i)
			if now-f.samples[i].at >= timeout {
				overdue = append(overdue, id)
			}
		}
		f.samples = f.samples[needed:]
	}
	slices.Sort(overdue)
	return slices.Compact(overdue)
}

// OverdueRecords yields the partitions and offsets of the records that a consumer must give up. Overdue must just have
// returned that consumer. Under Policy.SingleActive these are all its records, so that its successor gets them in order.
func (g *Group) OverdueRecords(id ConsumerID, now int64) iter.Seq2[int32, int64] {
	return func(yield func(int32, int64) bool) {
		deadline := now - g.Timeout(id)
		for _, w := range g.windows {
			f := w.inFlight
			for _, offset := range w.HeldBy(nil, id) {
				p, i, _ := f.heldBy(f.lookup(id), offset)
				isOverdue := f.samples[f.sampleOf(p.slots[i].acquisition)].at <= deadline
				if (isOverdue || g.policy.SingleActive) && !yield(w.Partition(), offset) {
					return
				}
			}
		}
	}
}

// sampleOf returns the index of the first sample that was taken after an acquisition.
func (f *inFlight) sampleOf(acquisition uint64) int {
	return sort.Search(len(f.samples), func(i int) bool { return f.samples[i].acquisition >= acquisition })
}

// oldestAcquisition returns the lowest acquisition number among a consumer's records.
func (f *inFlight) oldestAcquisition(h *holder) uint64 {
	oldest := uint64(math.MaxUint64)
	for _, offset := range h.log {
		if p, i, ok := f.heldBy(h, offset); ok {
			oldest = min(oldest, p.slots[i].acquisition)
		}
	}
	return oldest
}
