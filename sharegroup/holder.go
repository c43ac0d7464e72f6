package sharegroup

import (
	"slices"
)

// ConsumerID identifies a consumer within one term. 0 is invalid.
type ConsumerID uint32

// Taker holds the options of a consumer that a window needs to deliver records to it.
type Taker struct {
	Consumer ConsumerID
	// Lock is how long a delivered record may be held, in nanoseconds. With 0, the record is held until it is acked or
	// the consumer leaves.
	Lock int64
	// Pull makes the consumer take the records that the delivery mark already covers. It waits for a higher mark only
	// if there are none.
	Pull bool
}

// holder is a window's state for one consumer.
type holder struct {
	Taker
	held int
	// log lists the consumer's deliveries in order. It is pruned lazily, so that neither
	// settling nor ReleaseAll needs a search.
	log []int64
}

// stale reports whether a list of n entries, of which only useful are live, should be
// compacted. The threshold keeps the amortized cost per dead entry constant.
func stale(n, useful int) bool { return n > 4*useful+slack }

// slack is the number of obsolete entries that any list may have without being compacted.
const slack = 64

// note adds a delivery to the consumer's log.
func (f *inFlight) note(h *holder, offset int64) {
	h.log = append(h.log, offset)
	h.held++
}

// sweepLog reduces the log to the sorted offsets that the consumer still holds.
func (f *inFlight) sweepLog(h *holder) {
	if h.held == 0 {
		h.log = clip(h.log[:0])
		return
	}

	if !slices.IsSorted(h.log) {
		slices.Sort(h.log)
	}
	last := int64(-1)
	h.log = slices.DeleteFunc(h.log, func(offset int64) bool {
		if offset == last {
			return true
		}
		last = offset
		_, _, ok := f.heldBy(h, offset)
		return !ok
	})
	h.log = clip(h.log)
}

// keepCap is the largest capacity that a list may keep however short it is.
const keepCap = 1024

// clip gives back the memory of a list that has become much shorter.
func clip[T any](s []T) []T {
	if cap(s) > keepCap && cap(s) > 8*len(s) {
		return append(make([]T, 0, 2*len(s)), s...)
	}
	return s
}

// holderOf returns the holder of a consumer, and creates it if necessary.
func (f *inFlight) holderOf(t Taker) *holder {
	if h := f.last; h != nil && h.Consumer == t.Consumer {
		h.Taker = t
		return h
	}

	h := f.holders[t.Consumer]
	if h == nil {
		h = &holder{}
		if f.holders == nil {
			f.holders = make(map[ConsumerID]*holder)
		}
		f.holders[t.Consumer] = h
	}
	h.Taker = t
	f.last = h
	return h
}

// lookup returns the holder of a consumer, or nil.
func (f *inFlight) lookup(id ConsumerID) *holder {
	if f.last != nil && f.last.Consumer == id {
		return f.last
	}
	h := f.holders[id]
	if h != nil {
		f.last = h
	}
	return h
}

// heldBy returns page and slot of a record if h holds it.
func (f *inFlight) heldBy(h *holder, offset int64) (p *page, i int, ok bool) {
	p = f.pages.find(offset)
	if p == nil {
		return nil, 0, false
	}
	i = int(offset & pageMask)
	return p, i, p.held&(1<<i) != 0 && p.slots[i].consumer == h.Consumer
}

// Pass transfers a held record from one consumer to another. The record loses its lock timeout and keeps its counts.
// Pass returns false if from does not hold the record.
func (w *Window) Pass(from, to ConsumerID, offset int64) bool {
	f := w.inFlight
	if f == nil {
		return false
	}

	h := f.lookup(from)
	if h == nil || h.held == 0 {
		return false
	}

	p, i, ok := f.heldBy(h, offset)
	if !ok {
		return false
	}

	f.unhold(p, 1<<i, h)
	s := &p.slots[i]
	s.consumer, s.deadline = to, 0
	p.held |= 1 << i
	f.heldCount++
	f.note(f.holderOf(Taker{Consumer: to, Pull: true}), offset)
	return true
}

// Reacquire gives a specific record to a consumer that held it before, regardless of credit and without a lock timeout.
// It returns false if the record is not available, for example because another consumer holds it.
//
// Unread records before offset become requeued, since they must have been delivered earlier. Ranked records are exempt,
// because they are not delivered in offset order. The caller should rank the records up to offset first; any that it
// has not ranked get level 0.
func (w *Window) Reacquire(id ConsumerID, offset int64) bool { return w.reacquire(id, offset, true) }

// reacquire implements Reacquire. It adds to the record's delivery count only if counted is set.
func (w *Window) reacquire(id ConsumerID, offset int64, counted bool) bool {
	f := w.inFlight
	if f == nil || offset < w.ackFloor || offset >= f.end || w.Settled(offset) {
		return false
	}

	if r, _ := f.waiting.get(offset); r.due != 0 || r.withheld { // the delivery continues, so nothing is retried
		w.endWait(offset, r)
		defer w.wake() // it may have blocked later records
	}
	w.rankUnknown(offset)

	if offset >= f.next {
		w.passOver(offset)
	} else if f.ranked != nil {
		w.requeueUnread(offset)
	}

	p := f.pages.find(offset)
	if p == nil {
		return false // settling, waiting for its key, or a hole
	}

	i := int(offset & pageMask)
	if p.requeued&(1<<i) == 0 {
		return false
	}

	if p.slots[i].unsent() {
		f.delivered = max(f.delivered, offset+1)
	}
	f.removeRequeued(p, i)
	f.acquisition++
	s := &p.slots[i]
	*s = slot{id, s.acquired, s.failed, f.acquisition, 0}
	if counted {
		s.acquired = bump(s.acquired)
	}

	p.held |= 1 << i
	h := f.lookup(id)
	if h == nil {
		h = f.holderOf(Taker{Consumer: id})
	}
	w.taken(h, offset, 0)
	return true
}

// passOver marks the unread records up to offset as requeued.
func (w *Window) passOver(offset int64) {
	f := w.inFlight
	for f.next <= offset {
		to := min(offset+1, f.gap, f.end)
		for off := f.next; off < to; off++ {
			p := f.pages.ensure(off)
			failed := w.failed[off]
			p.slots[off&pageMask] = slot{acquired: bump(failed), failed: failed}
			f.addRequeued(p, int(off&pageMask))
		}

		f.next = to
		f.delivered = max(f.delivered, to)
		if to == f.gap {
			w.advance()
		}
	}

	if f.targetMark() > f.logged {
		w.markDirty()
	}
	w.wake()
}

// Pass calls Window.Pass on the window of a partition.
func (g *Group) Pass(from, to ConsumerID, partition int32, offset int64) bool {
	w := g.Window(partition)
	return w != nil && g.byID[to] != nil && w.Pass(from, to, offset)
}

// Reacquire calls Window.Reacquire on a partition's window. It returns false if the throttle refuses the record: the
// record has failed often, and the consumer's client already holds too many such records.
func (g *Group) Reacquire(id ConsumerID, partition int32, offset int64) bool {
	w, c := g.Window(partition), g.byID[id]
	return w != nil && c != nil && g.reacquireThrottled(w, c, offset)
}
