package sharegroup

import "math/bits"

// Hole reports that first..last has no records, because of compaction, control records
// or trimming. Consumers holding them get their credit back. Unread offsets are archived
// when reached, and the others immediately. Offsets beyond the log end are ignored.
func (w *Window) Hole(first, last int64) {
	o := w.o
	if o == nil {
		return
	}
	first, last = max(first, w.ackFloor), min(last, o.end-1)
	if first > last {
		return
	}
	if first < o.next {
		to := min(last, o.next-1)
		w.dropTracked(first, to, true)
		w.archive(first, to)
		w.wake()
		first = o.next
	}
	for off := first; off <= last; { // closing and settled stay disjoint
		to := last
		if sp, ok := w.settled.from(off); ok {
			if sp.First <= off {
				off = sp.Last + 1
				continue
			}
			to = min(to, sp.First-1)
		}
		o.closing.add(off, to)
		off = to + 1
	}
	w.advance()
	w.wake() // the record that blocked delivery may be gone
}

// Purge archives all available records; held ones stay with their holders. It
// returns how many, and the ticket of the settlement.
func (w *Window) Purge() (n int64, ticket uint64) {
	if w.o == nil {
		return 0, 0
	}
	n = w.PurgeBelow(w.o.end)
	return n, w.o.pending.Seq
}

// PurgeBelow archives the available records below an offset and returns how
// many. Unlike those of Bury they are never listed as dead, whatever the policy,
// and the unread ones are one range, however many they are. Held records stay
// with their holders.
func (w *Window) PurgeBelow(below int64) (n int64) {
	o := w.o
	if o == nil {
		return 0
	}
	n = w.purgeBack(below)
	if below = min(below, o.end); o.next < below {
		unread := o.unread()
		w.archive(o.next, below-1) // including settled offsets and holes
		if o.closing.spans > 0 {
			o.closing.cut(o.next, below-1)
		}
		o.next, o.ahead = below, w.settled.countFrom(below)
		w.advance()
		n += unread - o.unread()
	}
	if n > 0 {
		w.wake() // the record that blocked delivery may be gone
	}
	return n
}

// purgeBack is PurgeBelow for requeued records.
func (w *Window) purgeBack(below int64) (n int64) {
	o := w.o
	for {
		p, _ := o.lowestBack()
		if p == nil {
			return n
		}
		mine := p.back & p.mask(p.base, below-1)
		if mine == 0 {
			return n
		}
		for todo := mine; todo != 0; {
			i := bits.TrailingZeros32(todo)
			size := bits.TrailingZeros32(^(todo >> i))
			w.archive(p.base+int64(i), p.base+int64(i+size-1))
			todo &^= (1<<size - 1) << i
		}
		n += int64(bits.OnesCount32(mine))
		o.returned -= bits.OnesCount32(mine)
		if p.back &^= mine; p.back == 0 {
			o.backs.pop()
			p.queued = false
		}
		o.drain(p)
	}
}

// SeekTo returns the settlement that moves the group to offset: earlier records become
// settled, later ones unsettled, and failure counts reset. Applying it releases all
// records and invalidates earlier settlements and tickets. Only one seek may be in
// flight.
func (w *Window) SeekTo(offset int64) (Settlement, error) {
	o := w.o
	if o == nil {
		return Settlement{}, ErrNotLeader
	}
	o.ticket++
	return Settlement{
		Term: o.term, Epoch: w.epoch + 1, Seq: o.ticket,
		DeliveryMark: max(o.delivered, w.deliveryMark), Lowered: o.lowered,
		Seek: true, SeekTo: min(max(offset, 0), o.end),
	}, nil
}

// dropTracked forgets the slots of first..last.
func (w *Window) dropTracked(first, last int64, refund bool) {
	o := w.o
	for off := first; off <= last; {
		p := o.dir.from(off)
		if p == nil || p.base > last {
			return
		}
		off = p.base + pageSize
		mask := p.mask(first, last)
		o.returned -= bits.OnesCount32(p.back & mask)
		p.back &^= mask
		for todo := p.held & mask; todo != 0; todo &= todo - 1 {
			i := bits.TrailingZeros32(todo)
			h := o.lookup(p.slots[i].member)
			o.unhold(p, 1<<i, h)
			if refund && w.host != nil {
				w.host.refund(h.Consumer, 1)
			}
		}
		o.drain(p)
	}
}
