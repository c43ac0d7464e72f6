package inbox

import (
	"cmp"
	"container/heap"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/storage/log"
)

const (
	// pickSteps bounds the entries that one delivery examines under inboxSet.mu.
	pickSteps = 4 * roundRecords
	// stallPause is how long a consumer waits before it tries a stalled delivery again.
	stallPause = 50 * time.Millisecond
)

// courier delivers a batch to a consumer: it picks the session's next deliveries from the lists, reads their records,
// and passes them to the receiver. It holds the buffers for one Deliver call.
type courier struct {
	due    []*subscription // whose next entry may be the session's next record
	picked []delivery
	views  []kernel.View
	batch  []kernel.Delivery
	gone   []position // picked, but no longer in the log
}

var couriers = sync.Pool{New: func() any { return new(courier) }}

// deliver passes one batch to a consumer. recent holds records that need not be read again.
func (co *courier) deliver(c *consumer, recent []kernel.View) {
	c.busy.Lock()
	defer c.busy.Unlock()
	set := c.inboxSet
	set.mu.Lock()
	co.picked = co.picked[:0]
	var err error
	if c.runnable() {
		err = co.pick(c)
	}
	c.credit -= len(co.picked)
	clear(co.due[:cap(co.due)])
	set.mu.Unlock()

	done, size, readErr := co.read(c, recent)
	stalled := err != nil || readErr != nil
	switch flow, limited := c.to.(kernel.FlowController); {
	case len(co.batch) == 0:
	case set.inboxes.paused.Load() || !set.store.HasLease():
		stalled = true
		done = 0
	case limited && size >= kernel.LargeDelivery && !flow.Admit(len(co.batch), size):
		done = 0
	default:
		if first := &co.batch[0]; first.Redelivered { // redeliveries come first
			c.countRetry(first.Record)
		}
		c.to.Deliver(co.batch)
		set.inboxes.service.delivered.Add(uint64(len(co.batch)))
	}
	clear(co.views)
	clear(co.batch)
	if stalled || done < len(co.picked) || len(co.gone) > 0 {
		co.giveBack(c, co.picked[done:], stalled)
	}
}

// pick chooses the next deliveries of a consumer, marks them as held, and adds them to co.picked. Redeliveries come
// first. The caller holds inboxSet.mu, which may be released meanwhile.
func (co *courier) pick(c *consumer) error {
	set, s := c.inboxSet, c.session
	set.staleFloors[s] = cursorChanged
	limit := min(c.credit, roundRecords)
	if s.counts[released] > 0 {
		co.pickReleased(s, limit)
		return nil
	}

	for steps, size := 0, 0; len(s.ready) > 0 && len(co.picked) < limit &&
		size < roundBytes && steps < pickSteps; steps += len(co.due) {
		co.due = append(co.due[:0], s.ready[0])
		if s.oneCopy {
			co.due = s.ready.appendTies(co.due, 0)
		}
		i := slices.IndexFunc(co.due, func(sub *subscription) bool { return len(sub.buffer) == 0 })
		if i < 0 {
			size += co.pickDue(set.lists, s)
			continue
		}

		for _, sub := range co.due[i:] {
			if len(sub.buffer) > 0 || sub.heapIndex == 0 {
				continue
			}
			if len(co.picked) > 0 && sub.filter.bytes > 0 && sub.from < sub.filter.storedEnd {
				s.tidy()
				return nil // do not hold deliveries while mu is released
			}

			entries, err := set.readList(sub.filter, sub.from)
			if err != nil || !c.runnable() || s.counts[released] > 0 {
				return err
			}
			set.staleFloors[s] = cursorChanged
			s.refill(sub, entries)
		}
	}

	if len(s.ready) == 0 {
		s.skipTo(position{offset: set.indexed})
	}
	s.tidy()
	return nil
}

// pickReleased picks up to limit deliveries that are to be made again.
func (co *courier) pickReleased(s *session, limit int) {
	for i := 0; i < len(s.pending) && len(co.picked) < limit; i++ {
		d := &s.pending[i]
		switch {
		case d.state != released:
		case s.oneCopy:
			co.pickCopy(s, s.copies(d.offset))
		default:
			s.set(d, held)
			co.add(s, *d)
		}
	}
}

// pickDue picks the next entry of the subscriptions in co.due, which is the same record for all of them, and moves the
// cursor past it. It returns the size of the record, or 0 if nothing was picked.
func (co *courier) pickDue(l *lists, s *session) (size int) {
	if len(co.due) > 1 {
		slices.SortFunc(co.due, func(a, b *subscription) int { return cmp.Compare(a.Number, b.Number) })
	}
	offset := co.due[0].from
	claimed := s.oneCopy && len(s.copies(offset)) > 0 // after a leader change
	for _, sub := range co.due {
		e := &sub.buffer[0]
		d := delivery{
			position: position{offset, sub.Number},
			qos0:     e.qos0 || (sub.QoS == 0 && offset >= sub.queuedEnd),
			plain:    e.plain,
		}
		if !claimed && s.receives(l, sub, e) && s.hold(d) {
			size = int(e.size)
			if len(co.due) == 1 {
				co.add(s, d)
			}
		}

		s.pass(d.position)
		sub.buffer = sub.buffer[1:]
		sub.from++
		if len(sub.buffer) > 0 {
			sub.from = sub.buffer[0].offset
		}
		heap.Fix(&s.ready, sub.heapIndex-1)
	}

	if size > 0 && len(co.due) > 1 {
		copies := s.copies(offset)
		for i := range copies {
			s.set(&copies[i], released)
		}
		co.pickCopy(s, copies)
	}
	return size
}

// pickCopy marks the released deliveries of one offset as held, for a session that gets one copy of each message. It
// picks the delivery with the highest QoS, unless the consumer already has a copy. The others become spare.
func (co *courier) pickCopy(s *session, copies []delivery) {
	out := slices.ContainsFunc(copies, delivery.isOut)
	var best *delivery
	bestQoS := -1
	for i := range copies {
		d := &copies[i]
		if d.state != released {
			continue
		}

		s.set(d, held)
		d.spare = true
		qos := 0
		if sub := s.subscription(d.number); sub != nil {
			qos = int(sub.QoS)
		}
		if qos > bestQoS {
			best, bestQoS = d, qos
		}
	}

	if !out {
		best.spare = false
		co.add(s, *best)
	}
}

func (co *courier) add(s *session, d delivery) {
	d.sent = d.sent || d.offset < s.sentEnd
	co.picked = append(co.picked, d)
}

// read fills co.batch with the records of the picked deliveries, up to about roundBytes. It returns how many of the
// deliveries it has handled, and the size of their records.
func (co *courier) read(c *consumer, recent []kernel.View) (done, size int, err error) {
	co.views = slices.Grow(co.views[:0], len(co.picked))
	co.batch = co.batch[:0]
	co.gone = co.gone[:0]

	var cursor store.Cursor
	for ; done < len(co.picked) && size < roundBytes; done++ {
		d := &co.picked[done]
		v := findView(recent, d.offset)
		if n := len(co.batch); v == nil && n > 0 && co.batch[n-1].Offset == d.offset {
			v = co.batch[n-1].Record
		}

		if v == nil {
			if cursor.Cursor == nil {
				cursor = c.inboxSet.partition.Cursor(d.offset)
			}
			if v, err = c.inboxSet.readRecord(cursor, d.offset, c.session.clientID); err != nil {
				break
			}
			if v == nil {
				co.gone = append(co.gone, d.position)
				continue
			}
			co.views = append(co.views, *v)
			v = &co.views[len(co.views)-1]
		}
		co.batch = append(co.batch, kernel.Delivery{
			Record:      v,
			Partition:   d.number,
			Offset:      d.offset,
			Acquired:    1 + int32(bit(d.sent)),
			Redelivered: d.sent,
		})
		size += v.Size
	}
	return done, size, err
}

func findView(views []kernel.View, offset int64) *kernel.View {
	if len(views) == 0 {
		return nil
	}
	if i := offset - views[0].Offset; i >= 0 && i < int64(len(views)) && views[i].Offset == offset {
		return &views[i]
	}
	if i, ok := slices.BinarySearchFunc(views, offset, func(v kernel.View, o int64) int { return cmp.Compare(v.Offset, o) }); ok {
		return &views[i]
	}
	return nil
}

// readRecord returns a record, or nil if the record is gone or cannot be decoded. Only an undecodable record is counted
// as discarded, because the sweeper has counted the records that it removed.
func (set *inboxSet) readRecord(cursor store.Cursor, offset int64, clientID string) (*kernel.View, error) {
	cursor.SeekTo(offset)
	v, err := cursor.Next()
	switch {
	case log.AsDecodeError(err) != nil:
		set.discard(kernel.DiscardCorrupt, 1, clientID)
		return nil, nil
	case v == nil || v.Offset != offset:
		return nil, err
	}
	return v, nil
}

// giveBack releases the deliveries that were not made, and settles those that are gone.
func (co *courier) giveBack(c *consumer, unsent []delivery, stalled bool) {
	set, s := c.inboxSet, c.session
	set.mu.Lock()
	defer set.mu.Unlock()

	for _, p := range co.gone {
		c.credit++
		c.settle(kernel.Ack{Outcome: kernel.Accept, Partition: p.number, First: p.offset, Last: p.offset})
	}

	for _, d := range unsent {
		if _, gone := slices.BinarySearchFunc(co.gone, d.position, comparePositions); gone {
			continue
		}
		c.credit++
		if s.consumer == c {
			s.settle(kernel.Ack{Outcome: kernel.Cancel, Partition: d.number, First: d.offset, Last: d.offset})
		}
	}

	if stalled {
		set.stall(c)
	}
}

func comparePositions(p, q position) int {
	return cmp.Or(cmp.Compare(p.offset, q.offset), cmp.Compare(p.number, q.number))
}

// stall pauses delivery to a consumer for a moment. The caller holds mu.
func (set *inboxSet) stall(c *consumer) {
	c.stalled = true
	set.stalled = append(set.stalled, c)
	if len(set.stalled) == 1 {
		time.AfterFunc(stallPause, set.resumeStalled)
	}
}

func (set *inboxSet) resumeStalled() {
	if set.ctx.Err() == nil && (set.inboxes.paused.Load() || !set.store.HasLease()) {
		time.AfterFunc(stallPause, set.resumeStalled)
		return
	}
	set.mu.Lock()
	defer set.mu.Unlock()
	for _, c := range set.stalled {
		c.stalled = false
		c.wake()
	}
	set.stalled = nil
}
