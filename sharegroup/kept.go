package sharegroup

// Under Limit.Keeps, a record that exceeds the limit and does not become a dead letter is kept. It is delayed, for twice
// as long after each further failure. When it is due, it is withheld until it is its turn.
//
// However many kept records are due, and however long each takes to fail, they must not starve the other records. They
// therefore get their turns one at a time. A turn comes once the records have been delivered that were ready when the kept
// record became due, and those that were ready when a kept record last failed. For example, if 1,000 kept records are
// due and 50 new ones arrive, the 50 follow the next failure. If the kept records succeed, because an outage has ended,
// they follow each other without a pause, also in a queue that is never empty.
//
// A single active consumer is the exception; see kept_order.go.

// The delays of a kept record, in milliseconds.
const (
	firstKeptDelay   = 1000
	longestKeptDelay = 3_600_000
	// A delay of at least coarseDelay ends at a multiple of coarseStep. Records that are due together share their commits,
	// and the leader wakes once for all of them.
	coarseDelay = 60_000
	coarseStep  = 1000
)

// keptRecords holds the kept records of a window.
type keptRecords struct {
	// offsets has the unsettled kept records, in whatever state they are.
	offsets offsetMap[struct{}]
	// due lists those that are withheld, in the order in which they became due. The key is the log end at that time. It
	// may have stale entries.
	due []heapEntry
	// refused lists those that have had their turn, but that the throttle has withheld again. They precede due.
	refused []heapEntry
	// failedAt is the log end at the latest failure of a kept record.
	failedAt int64
	// blocking has the records that no later one may pass; see kept_order.go.
	blocking offsetMap[struct{}]
}

// keeps reports whether a record that failed this often is kept, unless it becomes a dead letter.
func (l Limit) keeps(failed uint16) bool { return l.Keeps && l.exceeded(failed) }

// keptDelay returns how long a kept record waits, in milliseconds.
func (l Limit) keptDelay(failed uint16) int64 {
	growing := RetryPolicy{Min: firstKeptDelay, Max: longestKeptDelay, Multiplier: 2}
	beyond := failed - uint16(min(l.Max, uint32(failed)))
	return growing.delay(beyond, 0)
}

func (f *inFlight) isKept(offset int64) bool {
	_, ok := f.kept.offsets.get(offset)
	return ok
}

// forgetKept takes settled or evicted offsets out of the kept records.
func (f *inFlight) forgetKept(first, last int64) {
	if f.kept.offsets.len > 0 {
		f.kept.offsets.remove(first, last, nil)
	}
	f.unblock(first, last)
}

// keep delays a record that has just failed, and is over the limit. due is a retry time that the consumer has chosen, or 0.
func (w *Window) keep(offset int64, r waitingRecord, how Outcome, due int64) {
	f := w.inFlight
	f.kept.offsets.set(offset, struct{}{})
	f.kept.failedAt = f.end

	if now := w.clock(); due <= now {
		wait := f.policy.Limit.keptDelay(r.failed)
		if f.policy.Retry.delays(how) {
			wait = max(wait, f.policy.Retry.delay(r.acquired, r.failed))
		}
		due = now + wait + 1 // the clock rounds down
		if wait >= coarseDelay {
			due += (coarseStep - due%coarseStep) % coarseStep
		}
	}
	w.delay(offset, r, due)
}

// Keep takes back a record that TakeDead has listed as OverLimit, because no target takes its dead letter. The record is
// delivered again after a delay, and its next failure makes it dead again. Keep ignores a record that is no longer dead.
func (w *Window) Keep(d Dead) {
	if w.inFlight != nil && d.Offset < w.inFlight.next && w.isSettling(d.Offset) {
		w.keep(d.Offset, waitingRecord{acquired: d.Acquired, failed: d.Failed}, Fail, 0)
	}
}

// awaitTurn withholds a kept record whose delay has ended.
func (f *inFlight) awaitTurn(offset int64, r waitingRecord) {
	f.removeWaiting(offset, offset, nil)
	r.due = 0
	r.withheld = true
	f.addWaiting(offset, r)
	f.kept.due = append(f.kept.due, heapEntry{f.end, offset})
}

// releaseKept makes the first withheld kept record available, if it is its turn.
func (w *Window) releaseKept() {
	k := &w.inFlight.kept
	for _, list := range [...]*[]heapEntry{&k.refused, &k.due} {
		for ; len(*list) > 0; *list = (*list)[1:] {
			first := (*list)[0]
			if !w.hasDeliveredBelow(max(first.key, k.failedAt)) {
				return
			}
			w.release(first.offset)
		}
	}
}

// hasDeliveredBelow reports whether no record below an offset can be delivered, and no kept record is next.
func (w *Window) hasDeliveredBelow(offset int64) bool {
	f := w.inFlight
	if p, i := f.lowestRequeued(); p != nil {
		if lowest := p.base + int64(i); lowest < offset || f.isKept(lowest) {
			return false
		}
	}

	// The records that wait for their keys may be waiting for a kept record, and then no further key is read.
	isLookAheadFull := f.waiting.forKey() >= LookAhead
	return w.Unread() >= min(offset, f.end) || (isLookAheadFull && f.rankedCount() == 0)
}

// EvictKept evicts the oldest kept record at or above an offset that is available or waiting, as EvictOldest does. It
// returns the record's offset, and false if there is none.
func (w *Window) EvictKept(from int64, why Reason) (offset int64, ok bool) {
	f := w.inFlight
	if f == nil {
		return 0, false
	}

	e, ok := f.kept.offsets.from(from)
	for ok && !w.IsAvailable(e.offset) {
		e, ok = f.kept.offsets.from(e.offset + 1)
	}
	if !ok {
		return 0, false
	}

	if e.offset < f.next {
		w.evictPassed(e.offset, why)
	} else {
		w.evictAhead(Span{e.offset, e.offset}, why)
	}
	f.forgetKept(e.offset, e.offset)
	w.wake()
	return e.offset, true
}

// IsKept reports whether a record is unsettled and kept; see Limit.Keeps. It is false if the window does not lead.
func (w *Window) IsKept(offset int64) bool { return w.inFlight != nil && w.inFlight.isKept(offset) }

// Kept returns the number of unsettled kept records; see Limit.Keeps.
func (g *Group) Kept() (n int64) {
	for _, w := range g.windows {
		n += int64(w.inFlight.kept.offsets.len)
	}
	return n
}
