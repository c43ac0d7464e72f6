package account

import (
	"container/list"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/storage/wakeup"
)

// A Budget bounds the payloads that all tenants of a node hold for one purpose. Memory is taken from it in two ways:
//
//   - A Reservation waits for the memory of a whole message. It may need its client's input before it is released.
//   - A Charge never waits. It stands for bytes that are released without further input, such as a complete publish
//     that an alarm holds, or a response that is being written.
//
// Small and large messages have separate pools, so a small one never waits behind a large one. In each pool, a tenant may
// hold as much as is still free: half of the pool if it is alone, and less if its account has no room.
//
// A message that does not fit must not wait for ever, so a limit can be exceeded by one reservation. This is called the
// overdraft. A tenant's overdraft is granted when waiting would free nothing, and the pool's whenever the pool is within
// its size. The reservation keeps the overdraft until the limit holds again.
//
// A slow client can keep a large message in the pool for minutes, so messages up to mediumMessage have two more ways. One
// at a time may pass its tenant's charges while the pool has room. And one at a time may pass a full pool, if its tenant
// holds little.
//
// These invariants hold:
//
//   - A pool holds at most its size plus one message. Charges that replace a reservation do not change that. While
//     charges keep a pool above its size, one request (see ReserveRequest) may exceed it too. Medium messages may
//     add a quarter of its size.
//   - The reservation that has the pool's overdraft never waits, so the queue moves unless a client stops sending. Such
//     a client is evicted under the rule of Patience.
//   - Reservations are granted in the order of their turns, except that a tenant at its limit delays no other tenant.

// SmallMessage is the largest size, in bytes, that never waits behind larger ones.
const SmallMessage = 128 << 10

const (
	// mediumMessage is the largest size, in bytes, that may pass slow holders. It covers the batches of Kafka clients.
	mediumMessage = 2 << 20
	// largestMessage is what the pool's overdraft is expected to add at most, in bytes.
	largestMessage = 16 << 20
)

// Budget is a node's memory for one kind of payload. It is safe for concurrent use.
type Budget struct{ large, small budgetPool }

// NewBudget returns a budget with pools of the given sizes in bytes.
func NewBudget(large, small int) *Budget {
	b := new(Budget)
	b.large.init(large)
	b.small.init(small)
	return b
}

// Size returns the size of the pool for large messages, in bytes.
func (b *Budget) Size() int { return int(b.large.size) }

// Used returns the bytes that are reserved or charged.
func (b *Budget) Used() int64 { return b.large.usedBytes() + b.small.usedBytes() }

// Waiting returns the bytes of the charges, and of the messages that are not being read. During an alarm, only its end
// frees them.
func (b *Budget) Waiting() int64 { return b.large.waitingBytes() + b.small.waitingBytes() }

func (b *Budget) poolFor(size int) *budgetPool {
	if size > SmallMessage {
		return &b.large
	}
	return &b.small
}

// budgetPool is the part of a Budget for large or for small messages. mu also guards its shares and reservations.
type budgetPool struct {
	size                int64
	publishes, requests perTenant[share]

	mu      sync.Mutex
	used    int64
	charges int64 // the part of used that belongs to charges
	parked  int64 // the part that belongs to reservations that are not active
	holders map[*Reservation]struct{}
	queued  map[*share]struct{} // the shares that have waiters
	isFull  bool                // a reservation waits for the pool, and not only for its own tenant

	overdraft        *Reservation
	requestOverdraft *Reservation
	mediumOverdraft  *Reservation
	sweeping         bool // a timer will call sweep
	starvedShares    int  // shares that have waited for the pool for Patience
}

// share is what one tenant holds of a pool.
type share struct {
	pool        *budgetPool
	account     *Account
	forRequests bool

	used, charges, parked int64
	active                int
	waiters               list.List // *Reservation, by turn
	overdraft             *Reservation
	isStarved             bool // a waiter has waited for Patience
	isStarvedByPool       bool // and other tenants are a cause
}

func (p *budgetPool) init(size int) {
	p.size = int64(size)
	p.holders = make(map[*Reservation]struct{})
	p.queued = make(map[*share]struct{})
}

func (p *budgetPool) usedBytes() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.used
}

func (p *budgetPool) waitingBytes() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.charges + p.parked
}

func (p *budgetPool) shareOf(a *Account, forRequests bool) *share {
	shares := &p.publishes
	if forRequests {
		shares = &p.requests
	}
	return shares.of(a, func() *share { return &share{pool: p, account: a, forRequests: forRequests} })
}

// add changes what the share holds by n bytes. This and the following methods need the pool's mutex.
func (s *share) add(n int64) {
	s.used += n
	s.pool.used += n
	s.account.Add(Buffers, n)
}

// room returns how many more bytes the tenant may hold. It is negative while the tenant holds too much.
func (s *share) room() int64 {
	free := s.pool.size - s.pool.used
	return min((free-s.used)/2, max(s.account.Room(Buffers), minBuffer-s.used))
}

// allows reports whether the tenant's limit lets r become active, if necessary with the tenant's overdraft.
func (s *share) allows(r *Reservation) bool {
	room := s.room()
	if s.overdraft == r || r.missing() <= room {
		return true
	}

	passesCharges := r.size <= mediumMessage && s.pool.used+r.missing() <= s.pool.size-s.pool.size/8
	othersWillRelease := s.active > 0 || (s.charges > 0 && room < 0 && !passesCharges)
	return s.overdraft == nil && !othersWillRelease
}

func (s *share) first() *Reservation { return s.waiters.Front().Value.(*Reservation) }

// starves reports whether the share's memory has kept a reservation of any tenant waiting for Patience.
func (s *share) starves() bool { return s.isStarved || s.pool.starvedShares > 0 }

// starvesOtherTenant is like starves, but ignores the share's own reservations.
func (s *share) starvesOtherTenant() bool {
	if s.isStarvedByPool {
		return s.pool.starvedShares > 1
	}
	return s.pool.starvedShares > 0
}

// grant activates the waiting reservations that fit, in turn. changed is the share whose use has changed.
func (p *budgetPool) grant(changed *share) {
	if p.used <= p.size {
		p.overdraft, p.requestOverdraft, p.mediumOverdraft = nil, nil, nil
	}
	changed.endOverdraftIfWithinLimit()

	p.isFull = false
	for r := p.next(anyWaiter); r != nil; r = p.next(anyWaiter) {
		if !p.admit(r) {
			p.isFull = true
			p.grantRequestOverdraft()
			p.grantMediumOverdraft()
			break
		}
		r.activate()
	}

	if len(p.queued) == 0 {
		p.starvedShares = 0
	} else if !p.sweeping {
		p.sweeping = true
		time.AfterFunc(sweepInterval, p.sweep)
	}
}

func (s *share) endOverdraftIfWithinLimit() {
	if s != nil && s.overdraft != nil && s.room() >= 0 {
		s.overdraft = nil
	}
}

// next returns the waiter with the earliest turn among the eligible ones that their tenants' limits allow, or nil.
func (p *budgetPool) next(isEligible func(*Reservation) bool) (next *Reservation) {
	for s := range p.queued {
		s.endOverdraftIfWithinLimit()
		r := s.first()
		isEarlier := next == nil || r.turn.Before(next.turn)
		if isEarlier && isEligible(r) && s.allows(r) {
			next = r
		}
	}
	return next
}

func anyWaiter(*Reservation) bool { return true }

// admit reports whether the pool has room for r, and gives it the overdraft if it needs that.
func (p *budgetPool) admit(r *Reservation) bool {
	if p.used+r.missing() <= p.size {
		return true
	}
	if p.overdraft != nil || p.used > p.size {
		return false
	}
	p.overdraft = r
	return true
}

// grantRequestOverdraft lets one request pass the charges that fill the pool. They may be publishes that wait for the end
// of an alarm, and the request may be what ends it.
func (p *budgetPool) grantRequestOverdraft() {
	if p.charges == 0 || p.requestOverdraft != nil {
		return
	}
	if r := p.next(func(r *Reservation) bool { return r.isRequest }); r != nil {
		p.requestOverdraft = r
		r.activate()
	}
}

// grantMediumOverdraft lets one message of a tenant that holds little pass the other tenants that fill the pool.
func (p *budgetPool) grantMediumOverdraft() {
	if p.mediumOverdraft != nil {
		return
	}

	room := p.size + largestMessage + p.size/4 - p.used
	isEligible := func(r *Reservation) bool { return r.missing() <= min(room, mediumMessage-r.share.used) }
	if r := p.next(isEligible); r != nil {
		p.mediumOverdraft = r
		r.activate()
	}
}

// activate grants a waiting reservation.
func (r *Reservation) activate() {
	s := r.share
	if r.missing() > s.room() {
		s.overdraft = r
	}

	r.dequeue()
	r.setActive(true)
	r.pace.restart(time.Now(), r.received.Load())
	wakeup.Signal(r.ready)
}

// sweep parks and evicts the holders that keep others waiting. It also notices when an account has more room.
func (p *budgetPool) sweep() {
	now := time.Now()
	var evicted []Sender

	p.mu.Lock()
	p.findStarved(now)
	for r := range p.holders {
		if !p.isFull && r.share.waiters.Len() == 0 {
			continue
		}
		if r.active && r.shouldPark(now) {
			r.setActive(false)
		}
		if r.shouldEvict(now) {
			evicted = append(evicted, r.from)
		}
	}

	p.sweeping = false
	p.grant(nil)
	p.mu.Unlock()

	for _, from := range evicted {
		from.Evict()
	}
}

// findStarved marks the shares in which a reservation has waited for Patience.
func (p *budgetPool) findStarved(now time.Time) {
	p.starvedShares = 0
	for s := range p.queued {
		s.isStarved = false
		for at := s.waiters.Front(); at != nil && !s.isStarved; at = at.Next() {
			s.isStarved = now.Sub(at.Value.(*Reservation).askedAt) >= Patience
		}

		s.isStarvedByPool = s.isStarved && p.isFull && s.allows(s.first())
		if s.isStarvedByPool {
			p.starvedShares++
		}
	}
}
