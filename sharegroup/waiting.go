package sharegroup

// waitingSet holds the records that may not be delivered yet: delayed ones, which wait for their retry time (retry.go),
// withheld ones, which let later records pass (withhold.go), and those that wait for an earlier record with their key
// (key_order.go). They have no slots. Purges, TTLs and length limits treat them like available records.
//
// A new leader starts with delayed records at or above next. They stay in the set when next moves past them.
type waitingSet struct {
	offsetMap[waitingRecord]
	delayed  int64
	withheld int64
	ahead    int64 // number of waiting records at or above next

	size  func(offset int64) int64 // see WaitingBytes
	bytes int64                    // total size of the waiting records below next
}

// waitingRecord holds the counts and the priority level of a record without a slot, and the reason for its wait.
type waitingRecord struct {
	due      int64 // retry time; 0 if the record is withheld or waits for its key
	acquired uint16
	failed   uint16
	level    uint8
	withheld bool
}

// forKey returns the number of records that wait for their keys.
func (s *waitingSet) forKey() int64 { return s.undelayed() - s.withheld }

func (s *waitingSet) undelayed() int64 { return int64(s.len) - s.delayed }

// history returns what a record keeps when it loses its slot: its counts and its priority level.
func (p *page) history(i int) waitingRecord {
	return waitingRecord{acquired: p.slots[i].acquired, failed: p.slots[i].failed, level: p.levels[i]}
}

// addWaiting adds a record that has no slot.
func (f *inFlight) addWaiting(offset int64, r waitingRecord) {
	f.waiting.set(offset, r)
	if r.withheld {
		f.waiting.withheld++
	}
	if r.due != 0 {
		f.waiting.delayed++
		f.schedule(offset, r.due)
		if f.isKept(offset) {
			f.blockIfOrdered(offset)
		}
	}
	if offset >= f.next {
		f.waiting.ahead++
	} else {
		f.waiting.measure(offset, 1)
	}
}

// removeWaiting removes the waiting records of first..last. Those at or above next become unread.
// The others are passed to fn, unless that is nil.
func (f *inFlight) removeWaiting(first, last int64, fn func(int64, waitingRecord)) {
	if f.waiting.len == 0 {
		return
	}

	f.waiting.remove(first, last, func(offset int64, r waitingRecord) {
		if r.withheld {
			f.waiting.withheld--
		}
		if r.due != 0 {
			f.waiting.delayed--
			f.unblock(offset, offset)
		}
		if offset >= f.next {
			f.waiting.ahead--
			return
		}
		f.waiting.measure(offset, -1)
		if fn != nil {
			fn(offset, r)
		}
	})

	if f.waiting.delayed == 0 {
		f.retries = nil
	}
}

// endWait ends the wait of a record, which may then have to wait for its key.
func (w *Window) endWait(offset int64, r waitingRecord) {
	w.inFlight.removeWaiting(offset, offset, nil)
	if offset < w.inFlight.next {
		w.offer(offset, r)
	}
}

// offer makes a record without a slot available. If an earlier unsettled record has the same key, the record waits
// instead.
func (w *Window) offer(offset int64, r waitingRecord) {
	f := w.inFlight
	if f.keyBusy(offset) {
		r.due, r.withheld = 0, false
		f.addWaiting(offset, r)
		return
	}
	f.requeueFrom(offset, r)
}

// requeueFrom gives a record a slot in the requeued set.
func (f *inFlight) requeueFrom(offset int64, r waitingRecord) {
	if r.level > 0 && f.ranked == nil {
		f.ranked = new(priorities)
	}
	p := f.pages.ensure(offset)
	i := int(offset & pageMask)
	p.slots[i] = slot{acquired: r.acquired, failed: r.failed}
	p.levels[i] = r.level
	f.addRequeued(p, i)
}

// extractRequeued frees the slot of a requeued record and returns its history.
func (f *inFlight) extractRequeued(offset int64) (r waitingRecord, ok bool) {
	p := f.pages.find(offset)
	i := int(offset & pageMask)
	if p == nil || p.requeued&(1<<i) == 0 {
		return r, false
	}
	r = p.history(i)
	f.removeRequeued(p, i)
	f.freeIfEmpty(p)
	return r, true
}

// Oldest returns the lowest offset that is available or waiting.
func (w *Window) Oldest() (offset int64, ok bool) {
	if w.inFlight == nil {
		return 0, false
	}
	offset, ok = w.Peek()
	if e, waits := w.inFlight.waiting.from(0); waits && (!ok || e.offset < offset) {
		return e.offset, true
	}
	return offset, ok
}

// Waiting returns the number of records that are delayed, are withheld or wait for their keys.
func (w *Window) Waiting() int64 {
	if w.inFlight == nil {
		return 0
	}
	return int64(w.inFlight.waiting.len)
}

// Deliverable returns how many of the Ready records neither are withheld nor wait for their keys. Records whose keys are
// not known yet count as long as fewer than LookAhead records wait for theirs. It is 0 while a kept record blocks the next
// delivery.
func (w *Window) Deliverable() int64 {
	f := w.inFlight
	if f == nil || w.headIsBlocked() {
		return 0
	}
	n := int64(f.requeuedCount) + f.rankedCount()
	if f.waiting.forKey() < LookAhead {
		n += f.unread()
	}
	return n
}

// WaitingBytes returns the total size of the waiting records that Available omits. size returns the size of one record.
// The first call of a term adds up all sizes. The window then keeps the size function and updates the sum as records
// enter and leave the set, until ForgetSizes is called.
func (w *Window) WaitingBytes(size func(offset int64) int64) int64 {
	s := &w.inFlight.waiting
	if s.size == nil {
		s.size = size
		s.bytes = 0
		for offset := range s.all() {
			if offset < w.inFlight.next {
				s.measure(offset, 1)
			}
		}
	}
	return s.bytes
}

// ForgetSizes makes the next WaitingBytes start over.
func (w *Window) ForgetSizes() {
	if w.inFlight != nil {
		w.inFlight.waiting.size = nil
	}
}

// measure adds a record's size to the sum, times sign.
func (s *waitingSet) measure(offset, sign int64) {
	if s.size != nil {
		s.bytes += sign * s.size(offset)
	}
}

// NextEvicted returns the offset of the record that EvictHead removes first, and false if there is
// none or ranking is incomplete.
func (w *Window) NextEvicted() (offset int64, ok bool) {
	if w.inFlight == nil || w.inFlight.ranking() {
		return 0, false
	}
	if c, ok := w.inFlight.choose(); ok {
		return c.offset, true
	}
	return w.Oldest()
}
