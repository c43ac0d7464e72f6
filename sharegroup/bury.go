package sharegroup

import (
	"iter"
	"math/bits"
)

// EvictOldest marks up to most available records below an offset as dead and returns
// their number. With Policy.DeadLetter they are listed by TakeDead and await Archive;
// otherwise they are archived as ranges. Acquired records stay.
func (w *Window) EvictOldest(below, most int64, why Reason) (n int64) {
	o := w.o
	if o == nil {
		return 0
	}
	most = min(most, MaxOffset)
	for n < most {
		p, i := o.lowestBack()
		if p == nil || p.base+int64(i) >= below {
			break
		}
		s := p.slots[i]
		o.removeRequeued(p, i)
		o.drain(p)
		w.evict(Dead{p.base + int64(i), s.acquired, s.failed, why}, 1)
		n++
	}
	for below = min(below, o.end); n < most && o.next < below; {
		to := min(o.next+most-n, o.gap, below)
		w.evictUnread(o.next, to-1, why)
		n += to - o.next
		if o.next = to; to == o.gap {
			w.advance()
		}
	}
	if n > 0 {
		w.wake() // the record that blocked delivery may be gone
	}
	return n
}

// removeRequeued takes a record out of the requeued set. Its page must be on top of the
// heap.
func (o *inFlight) removeRequeued(p *page, i int) {
	p.back &^= 1 << i
	o.returned--
	if p.back == 0 {
		o.backs.pop()
		p.queued = false
	}
}

// evictUnread evicts unread records. Failure counts from earlier terms appear only in
// the dead list.
func (w *Window) evictUnread(first, last int64, why Reason) {
	if !w.o.policy.DeadLetter {
		w.evict(Dead{Offset: first, Reason: why}, last-first+1)
		return
	}
	for off := first; off <= last; off++ {
		failed := w.failed[off]
		w.evict(Dead{off, failed, failed, why}, 1)
	}
}

// evict lists a dead record or, without dead-lettering, archives n records.
func (w *Window) evict(d Dead, n int64) {
	if w.o.policy.DeadLetter {
		w.markDead(d)
	} else {
		w.archive(d.Offset, d.Offset+n-1)
	}
}

// Unread returns the lowest offset that has never been available to a member
// under this leader, 0 if the window does not lead.
func (w *Window) Unread() int64 {
	if w.o == nil {
		return 0
	}
	return w.o.next
}

// Available yields the ranges of the available records in order. The window
// must not change meanwhile.
func (w *Window) Available() iter.Seq[Span] {
	return func(yield func(Span) bool) {
		o := w.o
		if o == nil || !o.eachBack(yield) {
			return
		}
		for off := o.next; off < o.end; {
			to := o.end
			for _, set := range []*spanSet{&w.settled, &o.closing} {
				if sp, ok := set.from(off); ok && sp.First <= off {
					off, to = sp.Last+1, -1
					break
				} else if ok {
					to = min(to, sp.First)
				}
			}
			if to < 0 {
				continue
			}
			if !yield(Span{off, to - 1}) {
				return
			}
			off = to
		}
	}
}

// eachBack yields the ranges of the given-back records page by page.
func (o *inFlight) eachBack(yield func(Span) bool) bool {
	if o.returned == 0 {
		return true
	}
	for _, r := range o.dir.live() {
		for todo := r.p.back; todo != 0; {
			i := bits.TrailingZeros32(todo)
			size := bits.TrailingZeros32(^(todo >> i))
			first := r.base + int64(i)
			if !yield(Span{first, first + int64(size) - 1}) {
				return false
			}
			todo &^= (1<<size - 1) << i
		}
	}
	return true
}

// Demand returns the total credit of the active consumers.
func (g *Group) Demand() (n int64) {
	if g.turn == nil {
		return 0
	}
	for m := g.turn; ; {
		n = min(n+int64(m.credit), MaxOffset)
		if m = m.next; m == g.turn {
			return n
		}
	}
}
