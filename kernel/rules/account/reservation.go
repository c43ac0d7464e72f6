package account

import (
	"container/list"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/storage/wakeup"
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
//
// If the first reservation in the queue does not fit and no reservation is active, it is granted beyond the limit. This
// is called the overdraft. Only one reservation at a time has the overdraft, and that reservation never waits. It keeps
// the overdraft until the buffer is within its limit again. The memory is therefore bounded by the limit plus one
// reservation, a message of any size fits, and the queue always moves unless a client stops sending. Such a client is
// evicted under the rule of Patience.

const (
	// smallMessage is the largest size, in bytes, that never waits behind larger ones.
	smallMessage = 128 << 10
	// hugeMessage is the size in bytes beyond which an overdraft also depends on the other tenants.
	hugeMessage = 32 << 20
	// yieldPerMiB is how long a reservation lets smaller ones go first, for each MiB of its size.
	yieldPerMiB = time.Second
	// parkAfter is the time over which the rate of an active reservation is measured.
	parkAfter = time.Second
	// sweepInterval is how often the holders are examined while reservations wait.
	sweepInterval = 250 * time.Millisecond
)

// Input is the memory for the messages that one protocol is receiving. It is safe for concurrent use.
type Input struct{ large, small, readAhead Pool }

// NewInput returns an Input in which the large messages of a tenant may hold limit bytes. Small messages
// and read-ahead buffers each get another quarter of that.
func NewInput(limit int) *Input {
	return &Input{large: Pool{Limit: limit}, small: Pool{Limit: limit / 4}, readAhead: Pool{Limit: limit / 4}}
}

// Large returns the buffer of a tenant's large messages. Reservations also wait for bytes that are
// added to it directly, which must therefore be released without further input.
func (in *Input) Large(a *Account) *Buffer { return in.large.Of(a) }

// ReadAhead returns the buffer for a tenant's read buffers that only make connections faster.
func (in *Input) ReadAhead(a *Account) *Buffer { return in.readAhead.Of(a) }

// Reserve returns an empty reservation for a connection of a tenant. a may be nil.
func (in *Input) Reserve(a *Account, from Sender) *Reservation {
	return &Reservation{input: in, account: a, from: from, ready: make(chan struct{}, 1)}
}

// Sender is the connection of a Reservation. Its methods are called from other goroutines, and must
// not block.
type Sender interface {
	// Awaited reports whether the broker is waiting for the client, rather than the client for the
	// broker. It must not call the Reservation.
	Awaited() bool
	// Evict closes the connection for ErrSlowHolder.
	Evict()
}

// Reservation is the memory for the incomplete messages of one connection. Its methods belong to the
// connection's reader.
type Reservation struct {
	input    *Input
	account  *Account
	from     Sender
	ready    chan struct{}
	received atomic.Int64
	buffer   *Buffer // nil until the first Allocate

	// The mutex of the buffer's queue guards the rest.
	size, allocated, charged int64
	active                   bool
	inHolders, inWaiters     *list.Element
	askedAt, turn            time.Time // while it waits
	pace                     pace
	measuredAt               time.Time // start of the interval of parkAfter
	measuredBytes            int64     // received by then
}

// queue holds the reservations of a Buffer.
type queue struct {
	mu        sync.Mutex
	holders   list.List // *Reservation in any state
	waiters   list.List // *Reservation, by turn
	waiting   atomic.Int32
	active    int
	charged   int64 // by all reservations
	parked    int64 // by those that are not active
	overdraft *Reservation
	huge      bool // the overdraft is counted in Ledger.hugeOverdrafts
	sweeping  bool // a timer will call sweep
}

// Allocate reports whether the caller may allocate a total of n bytes for incomplete messages that have announced size
// bytes. If it returns false, the caller must stop reading, wait for Ready and ask again. size and n may fall when a
// message is complete, and such a call never fails.
func (r *Reservation) Allocate(size, n int) bool {
	r.chooseBuffer(size)
	b := r.buffer
	q := &b.queue
	q.mu.Lock()
	defer q.mu.Unlock()

	if r.inHolders == nil {
		r.inHolders = q.holders.PushBack(r)
	}
	r.size = int64(size)

	switch {
	case r.active && r.size <= r.charged, q.overdraft == r:
		b.setState(r, true)
	case int64(n) <= r.allocated:
		r.allocated = int64(n)
		b.setState(r, false)
	case r.inWaiters == nil:
		b.setState(r, false)
		q.enqueue(r)
	}
	b.grant()

	if r.active {
		r.allocated = int64(n)
	}
	return r.allocated == int64(n)
}

// chooseBuffer selects the buffer for a size. A reservation that grows moves to the large one.
func (r *Reservation) chooseBuffer(size int) {
	switch {
	case size > smallMessage:
		if large := r.input.large.Of(r.account); r.buffer != large {
			r.Release()
			r.buffer = large
		}
	case r.buffer == nil:
		r.buffer = r.input.small.Of(r.account)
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

// Release frees the memory and leaves the queue. The reservation can be used again. It does nothing if r
// is nil.
func (r *Reservation) Release() {
	if r == nil || r.buffer == nil {
		return
	}

	b := r.buffer
	q := &b.queue
	q.mu.Lock()
	defer q.mu.Unlock()

	r.size, r.allocated = 0, 0
	b.setState(r, false)
	q.dequeue(r)
	q.holders.Remove(r.inHolders)
	r.inHolders = nil
	r.buffer = nil
	if q.overdraft == r {
		b.endOverdraft()
	}
	b.grant()
}

// setState charges a reservation for its size if it is active, and otherwise for what it has allocated.
// This and the following methods need queue.mu.
func (b *Buffer) setState(r *Reservation, active bool) {
	q := &b.queue
	if r.active {
		q.active--
	} else {
		q.parked -= r.charged
	}
	if active && !r.active {
		r.measuredAt, r.measuredBytes = time.Now(), r.received.Load()
	}

	charge := r.allocated
	if active {
		charge = r.size
		q.active++
	} else {
		q.parked += charge
	}

	b.charge(charge - r.charged)
	q.charged += charge - r.charged
	r.charged = charge
	r.active = active
}

func (q *queue) enqueue(r *Reservation) {
	r.askedAt = time.Now()
	r.turn = r.askedAt.Add(time.Duration(r.size) * yieldPerMiB >> 20)
	q.waiting.Add(1)

	for at := q.waiters.Back(); at != nil; at = at.Prev() {
		if !at.Value.(*Reservation).turn.After(r.turn) {
			r.inWaiters = q.waiters.InsertAfter(r, at)
			return
		}
	}
	r.inWaiters = q.waiters.PushFront(r)
}

func (q *queue) dequeue(r *Reservation) {
	if r.inWaiters != nil {
		q.waiters.Remove(r.inWaiters)
		q.waiting.Add(-1)
		r.inWaiters = nil
	}
}

// grant activates the waiting reservations that fit, in turn.
func (b *Buffer) grant() {
	q := &b.queue
	if q.overdraft != nil && !b.Over() {
		b.endOverdraft()
	}

	for q.waiters.Len() > 0 {
		r := q.waiters.Front().Value.(*Reservation)
		fits := b.used.Load()+r.size-r.charged <= b.limit()
		if !fits && !b.beginOverdraft(r) {
			break
		}

		q.dequeue(r)
		b.setState(r, true)
		r.pace.restart(time.Now(), r.received.Load())
		wakeup.Signal(r.ready)
	}

	if (q.waiters.Len() > 0 || q.huge) && !q.sweeping {
		q.sweeping = true
		time.AfterFunc(sweepInterval, b.sweep)
	}
}

// beginOverdraft gives r the overdraft, unless waiting will make room for it.
func (b *Buffer) beginOverdraft(r *Reservation) bool {
	q := &b.queue
	othersWillRelease := q.active > 0 || (b.Over() && b.used.Load() > q.charged)
	if q.overdraft != nil || othersWillRelease {
		return false
	}

	if r.size > hugeMessage && b.account != nil {
		if !b.account.ledger.beginHugeOverdraft(r.size) {
			return false
		}
		q.huge = true
	}
	q.overdraft = r
	return true
}

func (b *Buffer) endOverdraft() {
	q := &b.queue
	if q.huge {
		b.account.ledger.hugeOverdrafts.Add(-1)
	}
	q.overdraft = nil
	q.huge = false
}

// sweep parks and evicts the holders that keep others waiting. It also notices when the account has
// more room.
func (b *Buffer) sweep() {
	q := &b.queue
	now := time.Now()
	var evicted []Sender

	q.mu.Lock()
	wanted, starved := b.inputDemand(now)
	for at := q.holders.Front(); at != nil && wanted; at = at.Next() {
		r := at.Value.(*Reservation)
		if r.active && b.shouldPark(r, now) {
			b.setState(r, false)
		}

		if r.inWaiters != nil || !r.from.Awaited() {
			r.pace.restart(now, r.received.Load())
		} else if r.pace.slow(now, r.received.Load()) && starved {
			evicted = append(evicted, r.from)
			r.pace.restart(now, r.received.Load())
		}
	}

	q.sweeping = false
	b.grant()
	q.mu.Unlock()

	for _, from := range evicted {
		from.Evict()
	}
}

// inputDemand reports whether a reservation waits for the buffer's holders, and whether one has done so
// for Patience.
func (b *Buffer) inputDemand(now time.Time) (wanted, starved bool) {
	q := &b.queue
	if q.huge {
		wanted, starved = b.account.ledger.hugeDemand.state(now)
	}
	for at := q.waiters.Front(); at != nil && !starved; at = at.Next() {
		wanted = true
		starved = now.Sub(at.Value.(*Reservation).askedAt) >= Patience
	}
	return wanted, starved
}

// shouldPark reports whether an active reservation is not being filled. One that is filled so slowly
// that it needs more than Patience is parked only while that takes little memory. Otherwise many slow
// clients would fill the buffer with parts, and would have to finish one by one.
func (b *Buffer) shouldPark(r *Reservation, now time.Time) bool {
	elapsed := now.Sub(r.measuredAt)
	if elapsed < parkAfter {
		return false
	}

	received := r.received.Load()
	rate := float64(received-r.measuredBytes) / elapsed.Seconds()
	r.measuredAt, r.measuredBytes = now, received

	late := rate*Patience.Seconds() < float64(r.size-r.allocated)
	cheap := b.queue.parked+r.allocated <= b.limit()/4
	return rate < slowRate || (late && cheap)
}
