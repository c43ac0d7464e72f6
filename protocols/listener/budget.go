package listener

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"
)

// ErrBudget is reported for a connection that is refused because a limit was reached.
var ErrBudget = errors.New("too many connections")

// Budget is a limit on connections open at one time. Safe for concurrent use;
// a nil Budget has no limit.
type Budget struct {
	limit int64
	open  atomic.Int64
}

// NewBudget returns a budget of n connections; n <= 0 is no limit.
func NewBudget(n int) *Budget { return &Budget{limit: int64(n)} }

// Open returns how many connections are open.
func (b *Budget) Open() int64 {
	if b == nil {
		return 0
	}
	return b.open.Load()
}

func (b *Budget) acquire() bool {
	if b == nil {
		return true
	}
	if n := b.open.Add(1); b.limit > 0 && n > b.limit {
		b.open.Add(-1)
		return false
	}
	return true
}

func (b *Budget) release() {
	if b != nil {
		b.open.Add(-1)
	}
}

// acquireAll counts one connection in every budget. A connection in u, which may be nil, gives way
// if one is full. Otherwise acquireAll counts none and returns an error that wraps ErrBudget.
func acquireAll(budgets []*Budget, u *Unauthenticated) error {
	for i, b := range budgets {
		for !b.acquire() {
			if u.displaceFrom(b) {
				continue
			}
			for _, taken := range budgets[:i] {
				taken.release()
			}
			return fmt.Errorf("%w (limit %d)", ErrBudget, b.limit)
		}
	}
	return nil
}

// clientOf returns the key under which Unauthenticated counts addr.
func clientOf(addr net.Addr) netip.Addr {
	tcp, ok := addr.(*net.TCPAddr)
	if !ok {
		return netip.Addr{}
	}
	ip := tcp.AddrPort().Addr().Unmap().WithZone("")
	if ip.Is6() && !ip.IsLoopback() {
		if p, err := ip.Prefix(64); err == nil {
			return p.Addr()
		}
	}
	return ip
}

// acceptLimiter limits the accept rate, with a burst of one second. Excess connections
// wait in the socket's backlog, where they use no broker memory.
type acceptLimiter struct {
	interval      time.Duration // 0 = no limit
	mu            sync.Mutex
	reservedUntil time.Time // end of the last reserved interval
}

func newAcceptLimiter(perSecond int) *acceptLimiter {
	if perSecond <= 0 {
		return &acceptLimiter{}
	}
	return &acceptLimiter{interval: time.Second / time.Duration(perSecond)}
}

// delay reserves one accept and returns how long the caller must wait for it.
func (l *acceptLimiter) delay(now time.Time) time.Duration {
	if l.interval == 0 {
		return 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if saved := now.Add(-time.Second); l.reservedUntil.Before(saved) {
		l.reservedUntil = saved // idle time earns at most one second of burst
	}
	l.reservedUntil = l.reservedUntil.Add(l.interval)
	return max(l.reservedUntil.Sub(now), 0)
}
