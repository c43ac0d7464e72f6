package sharegroup

import "iter"

// A length limit may exempt the records below an offset. The window must then evict records that inFlight.next has not
// reached, while earlier records stay unread. The evicted records enter the set inFlight.closing, so that they are
// neither counted nor delivered. Without dead-lettering they are archived at once. With dead-lettering they also enter
// inFlight.dying, where they wait until their dead letters are stored.
//
// The invariant is that a record in dying is archived by Archive or by a purge, but not because next passes
// it. A new leader therefore finds every dead record whose dead letter may not be stored.

// QueuedFrom yields the ranges of the available and waiting records at or above an offset, each once: the
// requeued, ranked and waiting ones, and then the unread ones. The window must not change meanwhile.
func (w *Window) QueuedFrom(from int64) iter.Seq[Span] {
	return func(yield func(Span) bool) {
		clipped := func(sp Span) bool { return sp.Last < from || yield(Span{max(sp.First, from), sp.Last}) }
		f := w.inFlight
		if f == nil || !f.eachRequeued(clipped) {
			return
		}

		if f.ranked != nil {
			for sp := range f.ranked.spans() {
				if !clipped(sp) {
					return
				}
			}
		}

		for e, ok := f.waiting.from(from); ok && e.offset < f.next; e, ok = f.waiting.from(e.offset + 1) {
			if !yield(Span{e.offset, e.offset}) {
				return
			}
		}
		w.eachUnread(max(from, f.next), yield)
	}
}

// EvictFrom evicts the first records that QueuedFrom(from) yields, up to most, and returns their number. They are
// dead-lettered or archived as by EvictOldest. The records below from stay.
func (w *Window) EvictFrom(from, most int64, why Reason) (n int64) {
	var spans []Span
	for sp := range w.QueuedFrom(from) {
		if n >= most {
			break
		}
		sp.Last = sp.First + min(sp.Len(), most-n) - 1
		spans = append(spans, sp)
		n += sp.Len()
	}

	for _, sp := range spans {
		for ; sp.First <= sp.Last && sp.First < w.inFlight.next; sp.First++ {
			w.evictPassed(sp.First, why)
		}
		if sp.First <= sp.Last {
			w.evictAhead(sp, why)
		}
	}

	if n > 0 {
		w.wake() // the record that blocked delivery may be gone
	}
	return n
}

// evictPassed evicts a requeued, ranked or waiting record below next.
func (w *Window) evictPassed(offset int64, why Reason) {
	f := w.inFlight
	if f.isRanked(offset) {
		f.ranked.remove(offset, offset)
		w.evictUnread(offset, offset, why)
		return
	}

	history, requeued := f.extractRequeued(offset)
	if !requeued {
		history, _ = f.waiting.get(offset)
		f.removeWaiting(offset, offset, nil)
	}
	w.evict(Dead{offset, history.acquired, history.failed, why}, 1)
}

// evictAhead evicts unread or delayed records at or above next.
func (w *Window) evictAhead(sp Span, why Reason) {
	if w.inFlight.policy.DeadLetter {
		w.inFlight.dying.add(sp.First, sp.Last)
	}
	w.evictUnread(sp.First, sp.Last, why)
	w.Hole(sp.First, sp.Last)
}

// archiveClosing archives the offsets of a closing range that are not dying.
func (w *Window) archiveClosing(first, last int64) {
	for first <= last {
		sp, ok := w.inFlight.dying.from(first)
		if !ok || sp.First > last {
			w.archive(first, last)
			return
		}
		if sp.First > first {
			w.archive(first, sp.First-1)
		}
		first = sp.Last + 1
	}
}

// forgetDying takes settled offsets out of dying.
func (f *inFlight) forgetDying(first, last int64) {
	if f.dying.spans > 0 {
		f.dying.cut(first, last)
	}
}
