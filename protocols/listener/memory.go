package listener

import (
	"sync"
	"sync/atomic"
	"time"
)

// Memory is a byte budget for the buffers of all connections of one front-end. It is safe
// for concurrent use. A nil Memory has no limit.
type Memory struct {
	limit   int64
	used    atomic.Int64
	waiting atomic.Int32

	mu    sync.Mutex
	freed chan struct{} // closed when bytes are released; nil while there is no waiter
}

// NewMemory returns a budget of limit bytes.
func NewMemory(limit int) *Memory { return &Memory{limit: int64(limit)} }

// Used returns the number of reserved bytes.
func (m *Memory) Used() int64 {
	if m == nil {
		return 0
	}
	return m.used.Load()
}

// Over reports whether the budget is used up.
func (m *Memory) Over() bool { return m != nil && m.used.Load() > m.limit }

// CanReserve reports whether usage is at most over bytes above the limit, in which case Reserve
// would succeed.
func (m *Memory) CanReserve(over int) bool { return m == nil || m.used.Load() <= m.limit+int64(over) }

// Reserve reserves n bytes if usage is at most over bytes above the limit. Usage can
// therefore exceed that bound by up to n.
func (m *Memory) Reserve(n, over int) bool {
	if m == nil {
		return true
	}
	for {
		used := m.used.Load()
		if used > m.limit+int64(over) {
			return false
		}
		if m.used.CompareAndSwap(used, used+int64(n)) {
			return true
		}
	}
}

// Limit returns the budget in bytes, 0 if there is none.
func (m *Memory) Limit() int {
	if m == nil {
		return 0
	}
	return int(m.limit)
}

// Add reserves n bytes regardless of the limit. A negative n releases bytes.
func (m *Memory) Add(n int) {
	if m == nil || n == 0 {
		return
	}
	m.used.Add(int64(n))
	if n > 0 || m.waiting.Load() == 0 {
		return
	}
	m.mu.Lock()
	if m.freed != nil {
		close(m.freed)
		m.freed = nil
	}
	m.mu.Unlock()
}

// Take reserves n bytes within the limit, blocking for at most wait or until stop is
// closed. An unused budget grants any size, so that an oversized request can still
// succeed.
func (m *Memory) Take(n int, wait time.Duration, stop <-chan struct{}) bool {
	if m == nil || m.try(n) {
		return true
	}
	m.waiting.Add(1)
	defer m.waiting.Add(-1)
	limit := time.NewTimer(wait)
	defer limit.Stop()
	for {
		m.mu.Lock()
		if m.freed == nil {
			m.freed = make(chan struct{})
		}
		freed := m.freed
		m.mu.Unlock()
		if m.try(n) { // bytes may have been released before the channel existed
			return true
		}
		select {
		case <-freed:
		case <-limit.C:
			return false
		case <-stop:
			return false
		}
	}
}

func (m *Memory) try(n int) bool {
	for {
		used := m.used.Load()
		if used > 0 && used+int64(n) > m.limit {
			return false
		}
		if m.used.CompareAndSwap(used, used+int64(n)) {
			return true
		}
	}
}
