package sharegroup

import (
	"maps"
	"slices"
)

// model is a simple reference implementation of Window, with one entry per offset.
type model struct {
	policy Policy

	// Replicated state.
	settled      map[int64]bool
	failed       map[int64]uint16
	deliveryMark int64
	lowered      uint64
	term         uint64
	epoch        uint32

	// In-flight state, on the leader only.
	recs           map[int64]*modelRec // every offset below end
	end            int64
	redeliverBelow int64
	delivered      int64
	lowering       uint64 // sequence number of the last proposed lowering of the delivery mark
	base           int64  // delivery mark of that lowering
	acquisition    uint64
	locks          map[ConsumerID]int64
	accepted       map[int64]bool // accepted since the last Take
	archived       map[int64]bool
	failing        map[int64]uint16
	dead           []Dead
	dying          map[int64]bool // dead letters waiting for Archive
}

type modelState int

const (
	unread modelState = iota
	requeued
	held
	closing // a hole that delivery has not reached yet
	gone    // settled, or the settlement is pending
)

type modelRec struct {
	state       modelState
	consumer    ConsumerID
	acquisition uint64
	acquired    uint16
	failed      uint16
	deadline    int64
}

func newModel() *model {
	return &model{settled: map[int64]bool{}, failed: map[int64]uint16{}}
}

func (m *model) ackFloor() int64 {
	f := int64(0)
	for m.settled[f] {
		f++
	}
	return f
}

func (m *model) lead(term uint64, end int64, p Policy) {
	m.policy = p
	m.end = end
	m.redeliverBelow = m.deliveryMark
	m.delivered = 0
	m.acquisition = 0
	m.lowering = m.lowered
	m.locks = map[ConsumerID]int64{}
	m.reopen()
}

func (m *model) reopen() {
	m.recs = map[int64]*modelRec{}
	m.resetPending()
	m.dead, m.dying = nil, map[int64]bool{}
	end := m.end
	m.end = 0
	m.extend(end)
}

func (m *model) resetPending() {
	m.accepted = map[int64]bool{}
	m.archived = map[int64]bool{}
	m.failing = map[int64]uint16{}
}

func (m *model) extend(end int64) {
	for ; m.end < end; m.end++ {
		r := &modelRec{failed: m.failed[m.end]}
		if m.settled[m.end] {
			r.state = gone
		}
		m.recs[m.end] = r
	}
	m.step()
}

// next is the lowest unread offset.
func (m *model) next() int64 {
	o := m.end
	for x := m.end - 1; x >= 0; x-- {
		if m.recs[x].state == unread {
			o = x
		}
	}
	return o
}

// step archives the holes below next.
func (m *model) step() {
	n := m.next()
	for o := int64(0); o < n; o++ {
		if m.recs[o].state == closing {
			m.recs[o].state = gone
			m.archived[o] = true
		}
	}
}

func (m *model) count(s modelState) (n int) {
	for _, r := range m.recs {
		if r.state == s {
			n++
		}
	}
	return n
}

func (m *model) lowest(s modelState) (int64, bool) {
	for o := int64(0); o < m.end; o++ {
		if m.recs[o].state == s {
			return o, true
		}
	}
	return 0, false
}

type modelOut struct {
	offset           int64
	acquired, failed uint16
	redelivered      bool
}

func (m *model) acquire(t Taker, n int, now int64) (outs []modelOut) {
	m.acquisition++
	m.locks[t.Consumer] = t.Lock
	for n > 0 {
		o, given := m.lowest(requeued)
		if !given {
			var ok bool
			if o, ok = m.lowest(unread); !ok || m.policy.ReadAhead > 0 && o >= m.covered() {
				break
			}
		}

		r := m.recs[o]
		m.delivered = max(m.delivered, o+1)
		if !given {
			r.acquired = r.failed
		}
		if (given || r.failed > 0) && m.policy.over(r.failed) {
			m.markDead(o, OverLimit)
			m.step()
			continue
		}

		r.acquired++
		outs = append(outs, modelOut{o, r.acquired, r.failed, given || o < m.redeliverBelow})
		n--
		r.state = held
		r.consumer = t.Consumer
		r.acquisition = m.acquisition
		r.deadline = 0
		if t.Lock > 0 {
			r.deadline = now + t.Lock
		}
		m.step()
	}
	return outs
}

// covered returns the offset below which records may be delivered without a new
// reservation.
func (m *model) covered() int64 {
	if m.lowering > m.lowered {
		return min(m.deliveryMark, m.base)
	}
	return m.deliveryMark
}

// exact returns the lowest delivery mark that covers every record that may have been
// delivered.
func (m *model) exact() int64 { return max(m.redeliverBelow, m.delivered) }

func (m *model) mark(s *Settlement) {
	if s.Lowered > m.lowered {
		m.lowered, m.deliveryMark = s.Lowered, s.DeliveryMark
	} else if s.Lowered == m.lowered {
		m.deliveryMark = max(m.deliveryMark, s.DeliveryMark)
	}
}

func (m *model) markDead(o int64, why Reason) {
	r := m.recs[o]
	m.dead = append(m.dead, Dead{o, r.acquired, r.failed, why})
	r.state = gone
	if m.policy.DeadLetter {
		m.dying[o] = true
	} else {
		m.archived[o] = true
	}
}

func (m *model) requeue(o int64, counted bool) {
	r := m.recs[o]
	if counted && m.policy.CountsFailures() {
		r.failed++
		m.failing[o] = r.failed
	}
	if m.policy.over(r.failed) {
		m.markDead(o, OverLimit)
	} else {
		r.state = requeued
	}
}

func (m *model) settle(a Ack, now int64) (n int) {
	var hit []int64
	for o := a.First; o <= a.Last; o++ {
		r := m.recs[o]
		if r != nil && r.state == held && r.consumer == a.Consumer && (a.Acquisition == 0 || r.acquisition <= a.Acquisition) {
			hit = append(hit, o)
		}
	}

	for _, o := range hit {
		r := m.recs[o]
		switch a.Outcome {
		case Accept:
			r.state = gone
			m.accepted[o] = true
		case Gap:
			r.state = gone
			m.archived[o] = true
		case Reject:
			m.markDead(o, Rejected)
		case Release, Fail:
			m.requeue(o, a.Outcome == Fail)
		case Renew:
			if lock := m.locks[a.Consumer]; lock > 0 {
				r.deadline = now + lock
			}
		}
	}
	return len(hit)
}

func (m *model) heldBy(id ConsumerID) (list []int64) {
	for o, r := range m.recs {
		if r.state == held && r.consumer == id {
			list = append(list, o)
		}
	}
	slices.Sort(list)
	return list
}

func (m *model) releaseAll(id ConsumerID, counted bool) int {
	list := m.heldBy(id)
	for _, o := range list {
		m.requeue(o, counted)
	}
	return len(list)
}

func (m *model) expire(now int64) int {
	var due []heapEntry
	for o, r := range m.recs {
		if r.state == held && r.deadline != 0 && r.deadline <= now {
			due = append(due, heapEntry{r.deadline, o})
		}
	}

	slices.SortFunc(due, func(a, b heapEntry) int {
		if a.before(b) {
			return -1
		}
		return 1
	})

	for _, d := range due {
		m.requeue(d.offset, true)
	}
	return len(due)
}

func (m *model) nextDeadline() (at int64, ok bool) {
	for _, r := range m.recs {
		if r.state == held && r.deadline != 0 && (!ok || r.deadline < at) {
			at, ok = r.deadline, true
		}
	}
	return at, ok
}

func (m *model) hole(first, last int64) {
	n := m.next()
	for o := first; o <= min(last, m.end-1); o++ {
		switch r := m.recs[o]; {
		case r.state == unread:
			r.state = closing
		case o < n && r.state != gone:
			r.state = gone
			m.archived[o] = true
		}
	}
	m.step()
}

func (m *model) purge() int64 { return m.purgeBelow(m.end) }

// purgeBelow models Window.PurgeBelow.
func (m *model) purgeBelow(below int64) (n int64) {
	for o := int64(0); o < min(below, m.end); o++ {
		r := m.recs[o]
		switch r.state {
		case unread, requeued:
			n++
			fallthrough
		case closing:
			r.state = gone
			m.archived[o] = true
		}
	}
	m.step()
	return n
}

// evictOldest models Window.EvictOldest.
func (m *model) evictOldest(below, most int64, why Reason) (n int64) {
	for _, state := range []modelState{requeued, unread} {
		for ; n < most; n++ {
			o, ok := m.lowest(state)
			if !ok || o >= below {
				break
			}
			r := m.recs[o]
			if state == unread {
				r.acquired = r.failed
			}
			if m.policy.DeadLetter {
				m.markDead(o, why)
			} else {
				r.state = gone
				m.archived[o] = true
			}
			m.step()
		}
	}
	return n
}

// available returns the offsets that are ready for delivery, in order.
func (m *model) available() (list []int64) {
	for o := int64(0); o < m.end; o++ {
		if s := m.recs[o].state; s == requeued || s == unread {
			list = append(list, o)
		}
	}
	return list
}

func (m *model) trim(start int64) {
	for o := int64(0); o < start; o++ {
		m.settleOne(o)
	}
	if m.recs != nil {
		m.extend(start)
		m.step()
	}
}

func (m *model) settleOne(o int64) {
	m.settled[o] = true
	delete(m.failed, o)
	if r := m.recs[o]; r != nil {
		r.state = gone
	}
}

func (m *model) apply(s *Settlement) bool {
	if s.Term < m.term {
		return false
	}
	if s.Seek {
		if s.SeekEpoch != m.epoch+1 {
			return false
		}
		m.term, m.epoch = s.Term, s.SeekEpoch
		m.mark(s)
		m.settled, m.failed = map[int64]bool{}, map[int64]uint16{}
		for o := int64(0); o < s.SeekTo; o++ {
			m.settled[o] = true
		}
		m.redeliverBelow = max(m.redeliverBelow, m.delivered, m.deliveryMark)
		m.lowering = m.lowered
		m.reopen()
		return true
	}

	if s.SeekEpoch != m.epoch {
		return false
	}
	m.term = s.Term
	m.mark(s)
	for _, sp := range slices.Concat(s.Accepted, s.Archived) {
		for o := sp.First; o <= sp.Last; o++ {
			m.settleOne(o)
		}
	}

	for _, f := range s.Failed {
		if !m.settled[f.Offset] {
			m.failed[f.Offset] = max(m.failed[f.Offset], f.Count)
		}
	}

	m.step()
	return true
}

// take compares s with the model's pending changes and clears them. It describes the
// first mismatch, or returns "".
func (m *model) take(s *Settlement) string {
	got := map[int64]bool{}
	for _, sp := range s.Accepted {
		for o := sp.First; o <= sp.Last; o++ {
			got[o] = true
		}
	}

	if !maps.Equal(got, m.accepted) {
		return "accepted offsets differ from the model"
	}
	got = map[int64]bool{}
	for _, sp := range s.Archived {
		for o := sp.First; o <= sp.Last; o++ {
			got[o] = true
			if !m.archived[o] && m.recs[o].state != gone {
				return "settlement archives an unsettled record"
			}
		}
	}

	for o := range m.archived {
		if !got[o] {
			return "settlement lacks an archived record"
		}
	}

	counts := map[int64]uint16{}
	for _, f := range s.Failed {
		counts[f.Offset] = f.Count
	}
	if !maps.Equal(counts, m.failing) || len(counts) != len(s.Failed) {
		return "failure counts differ from the model"
	}
	m.resetPending()
	if s.Lowered > m.lowering {
		m.lowering, m.base = s.Lowered, s.DeliveryMark
	}
	if s.Lowered < m.lowering || m.policy.ReadAhead > 0 && s.DeliveryMark < m.exact() {
		return "delivery mark is stale or does not cover all delivered records"
	}
	return ""
}
