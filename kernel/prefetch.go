package kernel

import (
	"math"
	"slices"
	"sync"
)

// SharedPrefetch limits the unacked deliveries of several consumers together, across
// groups. Each delivery takes one unit, which its ack returns. Idle consumers hold no
// units, and waiting ones are served in order. It is safe for concurrent use.
type SharedPrefetch struct {
	mu       sync.Mutex
	limit    int
	free     int // negative after the limit was lowered
	waiting  []PrefetchWaiter
	woken    map[PrefetchWaiter]struct{} // woken, but has not called Take yet
	deferred map[PrefetchWaiter]struct{} // served first at their next Take

	// Only a proxy uses these.
	report func(unused, wanted int)
	wanted int  // n of the last Take
	asked  bool // wanted was reported, and no Put has followed
}

// PrefetchWaiter is a consumer that waits for units. It must be a pointer.
type PrefetchWaiter interface {
	// Wake asks the consumer to call Take again. It must not block or call the
	// SharedPrefetch.
	Wake()
}

// NewSharedPrefetch returns a limit of that many units; 0 means unlimited.
func NewSharedPrefetch(limit int) *SharedPrefetch {
	limit = poolLimit(limit)
	return &SharedPrefetch{
		limit:    limit,
		free:     limit,
		woken:    make(map[PrefetchWaiter]struct{}),
		deferred: make(map[PrefetchWaiter]struct{}),
	}
}

// NewPrefetchProxy returns a stand-in for a SharedPrefetch on another node. The proxy serves one consumer and has no
// units of its own. It calls report to hand back the units that the consumer did not use, or to request the units that
// the consumer waits for. A request is not repeated until Put has answered it. report must not block or call the proxy.
func NewPrefetchProxy(report func(unused, wanted int)) *SharedPrefetch {
	p := NewSharedPrefetch(0)
	p.free, p.report = 0, report
	return p
}

// IsProxy reports whether NewPrefetchProxy has made p. A proxy without units may get some after a round trip.
func (p *SharedPrefetch) IsProxy() bool { return p.report != nil }

func poolLimit(n int) int {
	if n <= 0 {
		return math.MaxInt32
	}
	return n
}

// SetLimit changes the limit; 0 means unlimited. Units in use are not recalled.
func (p *SharedPrefetch) SetLimit(n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.free += poolLimit(n) - p.limit
	p.limit = poolLimit(n)
	p.wakeWaiters()
}

// Add accounts for n units already in use, regardless of the limit.
func (p *SharedPrefetch) Add(n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.free -= n
}

// Take takes up to n units. A consumer that gets none is woken when it is next in line.
// Return must always follow.
func (p *SharedPrefetch) Take(m PrefetchWaiter, n int) int {
	p.mu.Lock()
	defer p.mu.Unlock()

	_, first := p.woken[m]
	_, deferred := p.deferred[m]
	first = first || deferred
	delete(p.woken, m)
	if n <= 0 {
		return 0
	}

	delete(p.deferred, m)
	p.wanted = n
	got := min(n, p.free)
	if got <= 0 || (!first && len(p.waiting)+len(p.woken) > 0) { // others were first
		p.wait(m, first)
		return 0
	}
	p.free -= got
	return got
}

// Return gives back n unused units of the last Take. If more is set, the consumer rejoins the wait queue.
func (p *SharedPrefetch) Return(m PrefetchWaiter, n int, more bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.free += n
	if more {
		p.wait(m, false)
	}
	p.wakeWaiters()
}

// Defer gives a consumer that could not use its units priority at its next Take. No
// units are reserved meanwhile.
func (p *SharedPrefetch) Defer(m PrefetchWaiter) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.deferred[m] = struct{}{}
}

// Put releases n units and wakes waiting consumers.
func (p *SharedPrefetch) Put(n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.free += n
	p.asked = false
	p.wakeWaiters()
}

// Forget removes a consumer from the wait queue.
func (p *SharedPrefetch) Forget(m PrefetchWaiter) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.woken, m)
	delete(p.deferred, m)
	for i, o := range p.waiting {
		if o == m {
			p.waiting = append(p.waiting[:i], p.waiting[i+1:]...)
			break
		}
	}
	p.wakeWaiters()
}

// wait adds m to the wait queue. With first, m goes to the front even if it is already waiting. The caller holds p.mu.
func (p *SharedPrefetch) wait(m PrefetchWaiter, first bool) {
	at := slices.Index(p.waiting, m)
	switch {
	case at < 0 && first:
		p.waiting = slices.Insert(p.waiting, 0, m)
	case at < 0:
		p.waiting = append(p.waiting, m)
	case first:
		copy(p.waiting[1:at+1], p.waiting[:at])
		p.waiting[0] = m
	}
}

// wakeWaiters wakes as many consumers as there are free units. Once no woken consumer is left, a proxy also reports its
// unused or wanted units. The caller holds p.mu.
func (p *SharedPrefetch) wakeWaiters() {
	for len(p.waiting) > 0 && p.free > len(p.woken) {
		m := p.waiting[0]
		p.waiting[0] = nil
		p.waiting = p.waiting[1:]
		p.woken[m] = struct{}{}
		m.Wake()
	}

	if p.report == nil || len(p.woken) > 0 {
		return
	}
	if p.free > 0 {
		p.report(p.free, 0)
		p.free = 0
	} else if len(p.waiting) > 0 && !p.asked {
		p.asked = true
		p.report(0, p.wanted)
	}
}
