package sharegroup

import "math/bits"

// lock notes the deadline of a record just delivered or renewed.
func (w *Window) lock(offset, deadline int64) {
	f := w.inFlight
	f.timed++
	f.sweepLocks()
	f.locks.push(heapEntry{deadline, offset})
	if w.host != nil {
		w.host.locked(deadline)
	}
}

// sweepLocks removes the obsolete entries from the heap of locks once they make up most of it.
func (f *inFlight) sweepLocks() {
	if stale(len(f.locks), f.timed) {
		f.locks.filter(f.locked)
	}
}

// locked reports whether m is the lock of a held record.
func (f *inFlight) locked(m heapEntry) bool {
	p := f.pages.find(m.offset)
	if p == nil {
		return false
	}
	i := m.offset & pageMask
	return p.held&(1<<i) != 0 && p.slots[i].deadline == m.key
}

// renew restarts the lock timeouts of the records of p whose bits are set in mine. It does nothing if h has no lock
// timeout.
func (w *Window) renew(p *page, mine uint32, h *holder, now int64) {
	if h.Lock <= 0 {
		return
	}

	deadline := now + h.Lock
	for todo := mine; todo != 0; todo &= todo - 1 {
		i := bits.TrailingZeros32(todo)
		s := &p.slots[i]
		if s.deadline == deadline {
			continue
		}
		if s.deadline != 0 {
			w.inFlight.timed--
		}
		s.deadline = deadline
		w.lock(p.base+int64(i), deadline)
	}
}

// Expire requeues every record whose lock has expired at now, as a failed delivery, and returns their number.
func (w *Window) Expire(now int64) (n int) {
	f := w.inFlight
	if f == nil {
		return 0
	}

	for len(f.locks) > 0 && f.locks[0].key <= now {
		m := f.locks[0]
		f.locks.pop()
		if !f.locked(m) {
			continue
		}
		n++
		p, i := f.pages.find(m.offset), int(m.offset&pageMask)
		f.unhold(p, 1<<i, f.lookup(p.slots[i].consumer))
		w.requeue(p, i, Fail, false, 0)
		f.freeIfEmpty(p)
	}
	if n > 0 {
		w.wake()
	}
	return n
}

// NextDeadline returns when the first lock ends.
func (w *Window) NextDeadline() (deadline int64, ok bool) {
	f := w.inFlight
	if f == nil {
		return 0, false
	}
	for len(f.locks) > 0 {
		if m := f.locks[0]; f.locked(m) {
			return m.key, true
		}
		f.locks.pop()
	}
	return 0, false
}
