package store

import (
	"math"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/sharegroup"
)

// deliverBytes is the approximate size of one Deliver call. The consumer can withdraw
// credit between calls.
const deliverBytes = 1 << 20

// deliver reads assigned records and passes them to the consumer until done or credit is
// withdrawn. Missing records are archived and their credit refunded.
func (s *shard) deliver(sh *shareGroup, m *Consumer, runs []sharegroup.Run, now int64) {
	if m.fetches {
		s.deliverFetched(sh, m, runs, now)
		return
	}
	for {
		if sh.stalled && sh.blocked { // the unreadable records must go first
			s.cancelDelivery(sh, m, runs, now)
			return
		}
		runs = s.cancelWithdrawn(sh, m, runs, now)
		if len(runs) == 0 {
			return
		}
		var part []sharegroup.Run
		part, runs = s.read(sh, m, runs, deliverBytes, now)
		if len(s.batch) == 0 {
			continue
		}
		if !s.hasLease() {
			s.cancelDelivery(sh, m, s.unread(part), now)
			s.cancelDelivery(sh, m, runs, now)
			s.queue(sh)
			return
		}
		switch m.deliver(s.batch, s.bytes) {
		case deliverStopped: // just now
			s.settleRuns(sh, m, part, sharegroup.Release, now)
			s.settleRuns(sh, m, runs, sharegroup.Release, now)
			return
		case deliverDeferred:
			runs = append(s.unread(part), runs...)
		case deliverTaken:
			s.delivered(sh, m, part, now)
		}
	}
}

// unread returns the runs of the records in s.batch, without the missing ones.
func (s *shard) unread(part []sharegroup.Run) (runs []sharegroup.Run) {
	batch := s.batch
	for _, r := range part {
		for from := len(runs); len(batch) > 0; batch = batch[1:] {
			d := &batch[0]
			if d.Partition != r.Partition || d.Offset < r.First || d.Offset > r.Last {
				break
			}
			if n := len(runs); n > from && runs[n-1].Last+1 == d.Offset {
				runs[n-1].Last++
				continue
			}
			one := r
			one.First, one.Last = d.Offset, d.Offset
			runs = append(runs, one)
		}
	}
	return runs
}

// cancelWithdrawn requeues the last runs for which credit was withdrawn and returns the
// rest.
func (s *shard) cancelWithdrawn(sh *shareGroup, m *Consumer, runs []sharegroup.Run, now int64) []sharegroup.Run {
	n := m.withdrawn(records(runs))
	if n == 0 {
		return runs
	}
	m.canceled += n
	for n > 0 {
		r := &runs[len(runs)-1]
		back := *r
		back.First = max(r.First, r.Last-int64(n)+1)
		n -= back.Len()
		s.settleRuns(sh, m, []sharegroup.Run{back}, sharegroup.Cancel, now)
		r.Last = back.First - 1
		if r.Last < r.First {
			runs = runs[:len(runs)-1]
		}
	}
	s.queue(sh) // other consumers may have credit
	return runs
}

func records(runs []sharegroup.Run) (n int) {
	for _, r := range runs {
		n += r.Len()
	}
	return n
}

// delivered accounts for the records in s.batch.
func (s *shard) delivered(sh *shareGroup, m *Consumer, runs []sharegroup.Run, now int64) {
	n := uint64(len(s.batch))
	m.got += len(s.batch)
	if m.rampUp.delivered(sh.group, m.id, len(s.batch), s.bytes) {
		s.queue(sh) // other consumers may have waited for this one
	}
	sh.stat.delivered.Add(n)
	s.metrics.Delivered.Add(n)
	var again uint64
	for i := range s.batch {
		if s.batch[i].Redelivered {
			again++
		}
	}
	if again > 0 {
		sh.stat.redelivered.Add(again)
		s.metrics.Redelivered.Add(again)
	}
	if m.auto {
		s.settleRuns(sh, m, runs, sharegroup.Accept, now)
		sh.stat.settled.Add(n)
		s.metrics.Settled.Add(n)
	}
}

func (s *shard) settleRuns(sh *shareGroup, m *Consumer, runs []sharegroup.Run, o sharegroup.Outcome, now int64) {
	for _, r := range runs {
		// Records that the consumer no longer holds are ignored.
		sh.group.Settle(r.Partition, sharegroup.Ack{Consumer: m.id, First: r.First, Last: r.Last, Outcome: o}, now) //nolint:errcheck
	}
}

// read fills s.batch from runs up to limit bytes and returns the read and remaining
// runs. All are valid until the next read.
func (s *shard) read(sh *shareGroup, m *Consumer, runs []sharegroup.Run, limit int, now int64) (read, rest []sharegroup.Run) {
	clear(s.views)                                    // lets go of the last batch's bytes
	s.views = slices.Grow(s.views[:0], records(runs)) // deliveries point into it: it must not move
	s.batch = s.batch[:0]
	most := limit
	defer func() { s.bytes = most - limit }()
	for i := range runs {
		r := &runs[i]
		next := s.readRun(sh, m, *r, &limit, now)
		if next > r.Last {
			if sh.stalled && sh.blocked {
				return runs[:i+1], runs[i+1:]
			}
			continue
		}
		s.parts = append(s.parts[:0], runs[:i+1]...)
		s.parts[i].Last, r.First = next-1, next
		return s.parts, runs[i:]
	}
	return runs, nil
}

// readRun appends the records of one run to s.batch, until limit bytes are used
// up, and returns the offset after the last one it has dealt with.
func (s *shard) readRun(sh *shareGroup, m *Consumer, r sharegroup.Run, limit *int, now int64) int64 {
	next := r.First
	if *limit <= 0 {
		return next
	}
	w := sh.window(r.Partition)
	w.cursorFor(next, sh.policy.Weighted).SeekTo(next)
	ages := s.ageLimit(sh, w, &r)
	for next <= r.Last && *limit > 0 {
		v, err := w.cursor.Next()
		if err != nil {
			next = s.unreadable(sh, m, w, next, r.Last, err, now)
			if next <= r.Last {
				w.cursor.SeekTo(next)
			}
			continue
		}
		if v == nil || v.Offset > r.Last {
			end := w.cursor.Offset()
			if v != nil {
				end = v.Offset
			}
			s.skipGap(sh, w, next, r.Last)
			// Skip the unread rest of the gap too; after compaction it may span millions of
			// offsets. Removed records that other consumers hold must stay acknowledgeable.
			if first := max(r.Last+1, w.Unread()); first < end {
				s.skipGap(sh, w, first, end-1)
			}
			return r.Last + 1
		}
		if v.Offset > next {
			s.skipGap(sh, w, next, v.Offset-1)
		}
		next = v.Offset + 1
		if ages.expired(s, v) {
			s.expire(sh, m, w, v.Offset, now)
			continue
		}
		*limit -= v.Size
		s.views = append(s.views, *v)
		s.batch = append(s.batch, kernel.Delivery{
			Record: &s.views[len(s.views)-1], Partition: r.Partition, Offset: v.Offset,
			Acquired: int32(r.Acquired), Failed: int32(r.Failed), Redelivered: r.Redelivered,
		})
	}
	return next
}

// expire discards an acquired record as expired without delivering it.
func (s *shard) expire(sh *shareGroup, m *Consumer, w *window, offset int64, now int64) {
	ack := sharegroup.Ack{Consumer: m.id, First: offset, Last: offset, Outcome: sharegroup.Reject, Reason: sharegroup.Expired}
	if res, err := w.Settle(ack, now); err != nil || res.Records == 0 {
		return
	}
	s.countDead(sh, kernel.DiscardExpired, 1)
	if !m.pull {
		sh.group.Grant(m.id, 1) //nolint:errcheck // the consumer is known to the group
		s.queue(sh)
	}
}

// releaseBuffers frees the buffers of cursors at the end of the log.
func (s *shard) releaseBuffers(sh *shareGroup) {
	for _, w := range sh.windows {
		if w.cursor != nil && (w.cursor.Offset() >= w.known || sh.policy.Levels > 0 && w.Ready() == 0) {
			w.cursor.Release()
			w.otherCursor = nil
		}
	}
}

// acquisition is a pending Acquire call.
type acquisition struct {
	consumer *Consumer
	max      int
	fn       func([]kernel.Delivery, int64)
	done     chan<- error
}

// acquire serves an Acquire. If deliveries wait for a reservation in the log it
// is parked, and retried when that has been applied.
func (s *shard) acquire(a *acquisition) {
	m := a.consumer
	sh := m.share
	if err := s.checkConsumer(m); err != nil {
		a.done <- err
		return
	}
	if !s.hasLease() {
		s.held = append(s.held, a)
		return
	}
	if sh.withheld {
		sh.parked = append(sh.parked, a)
		return
	}
	now := s.clock.mono()
	s.touch(sh)
	s.releaseRetries(sh)
	s.rank(sh)
	s.readKeys(sh)
	if sh.enforced {
		s.enforceLimits(sh)
	}
	var runs []sharegroup.Run
	for s.batch = s.batch[:0]; len(s.batch) == 0 && !sh.stalled && sh.deadLetterCapacity() > 0; { // all acquired records may be expired or missing
		var err error
		if runs, err = sh.group.Acquire(m.id, a.max, now); err != nil {
			a.done <- err
			return
		}
		if len(runs) == 0 {
			break
		}
		var rest []sharegroup.Run // left over if reading stalls
		runs, rest = s.read(sh, m, runs, math.MaxInt, now)
		s.settleRuns(sh, m, rest, sh.requeueOutcome(), now)
	}
	if s.bytes >= kernel.LargeDelivery && len(s.batch) > 0 && !m.admits(len(s.batch), s.bytes) {
		for _, r := range s.unread(runs) {
			s.settleRuns(sh, m, []sharegroup.Run{r}, sharegroup.Release, now)
		}
		s.queue(sh) // other consumers may have credit
		s.releaseBuffers(sh)
		a.done <- nil
		return
	}
	if len(s.batch) == 0 && sh.remote != remoteFailing && (sh.reserving() || sh.stalled && sh.remote == remoteLoading) {
		sh.parked = append(sh.parked, a)
		return
	}
	if sh.enforced {
		s.enforceLimits(sh) // the count must not include expired records that are now at the head
	}
	if !s.hasLease() {
		s.settleRuns(sh, m, runs, sharegroup.Release, now)
		s.held = append(s.held, a)
		return
	}
	a.fn(s.batch, sh.group.Ready())
	s.delivered(sh, m, runs, now)
	s.releaseBuffers(sh)
	a.done <- nil
}

// retry serves parked Acquire calls again.
func (s *shard) retry(sh *shareGroup) {
	if len(sh.parked) == 0 || sh.waiting() && sh.remote != remoteFailing {
		return
	}
	parked := sh.parked
	sh.parked = nil
	for _, a := range parked {
		s.acquire(a)
	}
}

// checkConsumer returns the reason a consumer cannot acquire, or nil.
func (s *shard) checkConsumer(m *Consumer) error {
	switch {
	case m.share.gone:
		return kernel.Errorf(kernel.CodeDropped, "group", m.share.Address().Group, "the queue or group was deleted")
	case m.share.consumers[m.id] != m:
		return errNotLeading
	case s.finished:
		return errStopped
	case m.pull && m.share.limits.SingleActive && m.share.limits.Quorum:
		return kernel.Errorf(kernel.CodeLocked, "queue", m.share.Address().Group, "cannot obtain access to locked queue '%s' in vhost '%s'. "+
			"basic.get operations are not supported by quorum queues with single active consumer", m.share.Address().Group, m.share.Address().Tenant)
	}
	return nil
}

// watch tracks a group whose delivery mark is ahead of its deliveries, until ticks make
// it exact.
func (s *shard) watch(sh *shareGroup) {
	if !sh.watched {
		sh.watched = true
		s.watched = append(s.watched, sh)
	}
}

// lowerMarks makes delivery marks exact where the rate has dropped.
func (s *shard) lowerMarks() {
	now := s.clock.mono()
	list := s.watched
	s.watched = s.watched[:0]
	for _, sh := range list {
		sh.watched = false
		for _, w := range sh.windows {
			w.Decay(now)
			if w.Ahead() {
				s.watch(sh)
				s.touch(sh)
			}
		}
	}
	clear(list[len(s.watched):])
}

// releaseInheritedMarks lowers delivery marks that an earlier leader has reserved beyond the
// log end, before they cover the records of this term.
func (s *shard) releaseInheritedMarks(sh *shareGroup) {
	if slices.ContainsFunc(sh.windows, func(w *window) bool { return w.DeliveryMark() > max(w.part.visibleEnd(), w.AckFloor()) }) {
		s.activate(sh)
		sh.group.Exact()
		s.touch(sh)
	}
}

// finish stops delivery before a planned stop and proposes exact delivery marks.
func (s *shard) finish() {
	s.finished = true
	for _, sh := range s.runQueue {
		sh.queued = false
	}
	clear(s.runQueue)
	s.runQueue = s.runQueue[:0]
	s.markExactly()
}

// markExactly lowers all delivery marks to the records that were really delivered.
func (s *shard) markExactly() {
	for _, t := range s.topics {
		for _, sh := range t.state.shares {
			if sh.group != nil {
				sh.group.Exact()
				s.touch(sh)
			}
		}
	}
}
