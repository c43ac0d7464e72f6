package account

import (
	"container/list"
	"sync/atomic"
	"time"
)

// A message that does not fit a connection's own buffer needs a Reservation before it is read further.
// Granting memory as the bytes arrive would deadlock: many messages could each get a part, and none the
// rest. So the whole size is reserved at once, and the connection is not read until that is possible.
//
// A reservation is in one of three states:
//
//   - Waiting: it is queued, and charged only for the bytes that it has allocated.
//   - Active: it is charged for its whole size.
//   - Parked: its client was not sending while others waited, so it is again charged only for what it
//     has allocated. It may fill that, and must then wait for the remainder.

const (
	// yieldPerMiB is how long a reservation lets smaller ones go first, for each MiB of its size.
	yieldPerMiB = time.Second
	// parkAfter is the time over which the rate of an active reservation is measured.
	parkAfter = time.Second
	// sweepInterval is how often the holders are examined while reservations wait.
	sweepInterval = 250 * time.Millisecond
	// absenceLimit is how long a reservation stays in the queue after StepAside.
	absenceLimit = time.Second
)

// Sender is the connection of a Reservation. Its methods are called from other goroutines, and must
// not block.
type Sender interface {
	// Awaited reports whether the broker is waiting for the client, rather than the client for the
	// broker. It must not call the Reservation.
	Awaited() bool
	// Evict closes the connection for ErrSlowHolder.
	Evict()
}

// Reservation is the memory for the incomplete messages of one connection. Only Received is safe for concurrent use.
type Reservation struct {
	budget    *Budget
	account   *Account
	isRequest bool
	from      Sender // may be nil
	ready     chan struct{}
	received  atomic.Int64
	share     *share // nil until Allocate, and after Release

	// The mutex of the share's pool guards the rest.
	size, allocated, charged int64
	active                   bool
	inWaiters                *list.Element
	askedAt                  time.Time   // while it waits
	turn                     time.Time   // its place in the queue, which it keeps until Release
	absence                  *time.Timer // see StepAside
	pace                     pace
	measuredAt               time.Time // start of the interval of parkAfter
	measuredBytes            int64     // received by then
}

// Reserve returns an empty reservation for a connection of a tenant. a may be nil. from is nil if the memory is not for
// a client's input.
func (b *Budget) Reserve(a *Account, from Sender) *Reservation {
	return &Reservation{budget: b, account: a, from: from, ready: make(chan struct{}, 1)}
}

// ReserveRequest is like Reserve, for input that is answered even during an alarm, and that no Charge replaces. It does
// not wait for the publishes that an alarm holds.
func (b *Budget) ReserveRequest(a *Account, from Sender) *Reservation {
	r := b.Reserve(a, from)
	r.isRequest = true
	return r
}

// Allocate reports whether the caller may allocate a total of n bytes for incomplete messages that have announced size
// bytes. If it returns false, the caller must stop reading, wait for Ready and ask again. size and n may fall when a
// message is complete, and such a call never fails.
func (r *Reservation) Allocate(size, n int) bool {
	r.chooseShare(size)
	p := r.share.pool
	p.mu.Lock()
	defer p.mu.Unlock()

	p.holders[r] = struct{}{}
	r.endAbsence()
	r.size = int64(size)

	switch {
	case r.active && r.size <= r.charged, p.overdraft == r, p.requestOverdraft == r, p.mediumOverdraft == r:
		r.dequeue()
		r.setActive(true)
	case int64(n) <= r.allocated:
		r.allocated = int64(n)
		r.dequeue()
		r.setActive(false)
	case r.inWaiters == nil:
		r.setActive(false)
		r.enqueue()
	}
	p.grant(r.share)

	if r.active {
		r.allocated = int64(n)
	}
	return r.allocated == int64(n)
}

// chooseShare selects the pool for a size. A reservation that grows moves to the large one.
func (r *Reservation) chooseShare(size int) {
	pool := r.budget.poolFor(size)
	if r.share == nil || (size > SmallMessage && r.share.pool != pool) {
		r.Release()
		r.share = pool.shareOf(r.account, r.isRequest)
	}
}

// Ready returns a channel that has a value when Allocate may succeed.
func (r *Reservation) Ready() <-chan struct{} { return r.ready }

// Received records n bytes of input. It does nothing if r is nil.
func (r *Reservation) Received(n int) {
	if r != nil {
		r.received.Add(int64(n))
	}
}

// StepAside says that the caller has stopped waiting, but will probably ask again, as a Kafka consumer does after an empty
// response. If it takes long to do so, others go first meanwhile, and the reservation then returns to its place.
func (r *Reservation) StepAside() {
	s := r.share
	if s == nil {
		return
	}
	s.pool.mu.Lock()
	defer s.pool.mu.Unlock()
	if r.absence != nil {
		return
	}

	var absence *time.Timer
	absence = time.AfterFunc(absenceLimit, func() {
		s.pool.mu.Lock()
		defer s.pool.mu.Unlock()
		if _, holds := s.pool.holders[r]; holds && r.absence == absence {
			r.withdraw()
		}
	})
	r.absence = absence
}

func (r *Reservation) endAbsence() {
	if r.absence != nil {
		r.absence.Stop()
		r.absence = nil
	}
}

// Release frees the memory and leaves the queue. The reservation can be used again. It does nothing if r
// is nil.
func (r *Reservation) Release() {
	if r == nil || r.share == nil {
		return
	}

	p := r.share.pool
	p.mu.Lock()
	defer p.mu.Unlock()

	r.endAbsence()
	r.withdraw()
	r.turn = time.Time{}
	r.share = nil
}

// withdraw frees the memory and leaves the queue. This and the following methods need the pool's mutex.
func (r *Reservation) withdraw() {
	s, p := r.share, r.share.pool
	r.size, r.allocated = 0, 0
	r.setActive(false)
	r.dequeue()
	delete(p.holders, r)

	for _, overdraft := range [...]**Reservation{&s.overdraft, &p.overdraft, &p.requestOverdraft, &p.mediumOverdraft} {
		if *overdraft == r {
			*overdraft = nil
		}
	}
	p.grant(s)
}

// missing returns the bytes that r needs to become active.
func (r *Reservation) missing() int64 { return r.size - r.charged }

// setActive charges a reservation for its size if it is active, and otherwise for what it has allocated.
func (r *Reservation) setActive(active bool) {
	s := r.share
	var parked int64
	if r.active {
		s.active--
	} else {
		parked -= r.charged
	}
	if active && !r.active {
		r.measuredAt, r.measuredBytes = time.Now(), r.received.Load()
	}

	charge := r.allocated
	if active {
		charge = r.size
		s.active++
	} else {
		parked += charge
	}

	s.add(charge - r.charged)
	s.parked += parked
	s.pool.parked += parked
	r.charged = charge
	r.active = active
}

func (r *Reservation) enqueue() {
	s := r.share
	s.pool.queued[s] = struct{}{}
	r.askedAt = time.Now()
	if r.turn.IsZero() {
		r.turn = r.askedAt.Add(time.Duration(r.size) * yieldPerMiB >> 20)
	}

	// The reservation with the tenant's overdraft stays first, because the others wait for it.
	for at := s.waiters.Back(); at != nil && s.overdraft != r; at = at.Prev() {
		if other := at.Value.(*Reservation); other == s.overdraft || !other.turn.After(r.turn) {
			r.inWaiters = s.waiters.InsertAfter(r, at)
			return
		}
	}
	r.inWaiters = s.waiters.PushFront(r)
}

func (r *Reservation) dequeue() {
	if r.inWaiters == nil {
		return
	}

	s := r.share
	s.waiters.Remove(r.inWaiters)
	r.inWaiters = nil
	if s.waiters.Len() == 0 {
		delete(s.pool.queued, s)
		s.isStarved, s.isStarvedByPool = false, false
	}
}

// shouldPark reports whether an active reservation is not being filled. One that is filled so slowly
// that it needs more than Patience is parked only while that takes little memory. Otherwise many slow
// clients would fill the pool with parts, and would have to finish one by one.
func (r *Reservation) shouldPark(now time.Time) bool {
	elapsed := now.Sub(r.measuredAt)
	if elapsed < parkAfter {
		return false
	}

	received := r.received.Load()
	rate := float64(received-r.measuredBytes) / elapsed.Seconds()
	r.measuredAt, r.measuredBytes = now, received

	s, p := r.share, r.share.pool
	late := rate*Patience.Seconds() < float64(r.size-r.allocated)
	cheap := s.parked+r.allocated <= p.size/8 && p.parked+r.allocated <= p.size/2
	return rate < slowRate || (late && cheap)
}

// shouldEvict applies the rule of Patience. While another tenant waits, a client must send slowRate for each MiB that it
// holds. Otherwise a few slow uploads could keep the node's pool for hours.
func (r *Reservation) shouldEvict(now time.Time) bool {
	received := r.received.Load()
	if r.inWaiters != nil || r.from == nil || !r.from.Awaited() {
		r.pace.restart(now, received)
		return false
	}

	rate := int64(slowRate)
	if r.share.starvesOtherTenant() {
		rate *= max(r.charged>>20, 1)
	}
	if !r.pace.slow(now, received, rate) || !r.share.starves() {
		return false
	}
	r.pace.restart(now, received)
	return true
}
