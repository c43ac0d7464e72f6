package sharegroup

import (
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
			oldest := f.oldestAcquisition(h)
			i := sort.Search(len(f.samples), func(i int) bool { return f.samples[i].acquisition >= oldest })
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
