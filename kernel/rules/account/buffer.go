package account

import (
	"sync"
	"sync/atomic"
)

// Pool groups the buffers for one purpose, such as the output of a protocol. Each tenant has its own Buffer in the
// Pool. A Pool is safe for concurrent use, and must not be copied.
type Pool struct {
	// Limit is the most that a Buffer holds even if its account has more room, in bytes.
	Limit int

	once   sync.Once
	shared *Buffer
}

// Of returns a tenant's Buffer. Connections without an account share one.
func (p *Pool) Of(a *Account) *Buffer {
	if a == nil {
		p.once.Do(func() { p.shared = &Buffer{most: int64(p.Limit)} })
		return p.shared
	}
	b, ok := a.buffers.Load(p)
	if !ok {
		b, _ = a.buffers.LoadOrStore(p, &Buffer{account: a, most: int64(p.Limit)})
	}
	return b.(*Buffer)
}

// minBuffer is the budget of a Buffer whose account has no room, in bytes. Messages must still flow.
const minBuffer = 1 << 20

// Buffer is a byte budget for the connections of one tenant, and charges its account. It shrinks
// with the account's room. It is safe for concurrent use. A nil Buffer has no limit.
type Buffer struct {
	account *Account
	most    int64
	used    atomic.Int64

	queue    queue
	backlog  Backlog
	demand   demand // of writers
	payloads payloads
}

func (b *Buffer) limit() int64 {
	return min(b.most, max(b.used.Load()+b.account.Room(Buffers), minBuffer))
}

// Used returns the number of reserved bytes.
func (b *Buffer) Used() int64 {
	if b == nil {
		return 0
	}
	return b.used.Load()
}

// Over reports whether the budget is used up.
func (b *Buffer) Over() bool { return b != nil && b.used.Load() > b.limit() }

// CanReserve reports whether usage is at most over bytes above the limit, in which case Reserve
// would succeed.
func (b *Buffer) CanReserve(over int) bool { return b == nil || b.used.Load() <= b.limit()+int64(over) }

// Reserve reserves n bytes if usage is at most over bytes above the limit. Usage can
// therefore exceed that bound by up to n.
func (b *Buffer) Reserve(n, over int) bool {
	if b == nil {
		return true
	}
	for {
		used := b.used.Load()
		if used > b.limit()+int64(over) {
			return false
		}
		if b.used.CompareAndSwap(used, used+int64(n)) {
			b.account.Add(Buffers, int64(n))
			return true
		}
	}
}

// Limit returns the budget in bytes, 0 if there is none.
func (b *Buffer) Limit() int {
	if b == nil {
		return 0
	}
	return int(b.limit())
}

// Add reserves n bytes regardless of the limit. A negative n releases bytes.
func (b *Buffer) Add(n int) {
	if b == nil || n == 0 {
		return
	}

	b.charge(int64(n))
	if n < 0 && b.queue.waiting.Load() > 0 {
		b.queue.mu.Lock()
		defer b.queue.mu.Unlock()
		b.grant()
	}
}

func (b *Buffer) charge(n int64) {
	b.used.Add(n)
	b.account.Add(Buffers, n)
}

// TryAdd reserves n bytes if they fit the limit, or if the budget is unused.
func (b *Buffer) TryAdd(n int) bool {
	if b == nil {
		return true
	}

	for {
		used := b.used.Load()
		if used > 0 && used+int64(n) > b.limit() {
			return false
		}
		if b.used.CompareAndSwap(used, used+int64(n)) {
			b.account.Add(Buffers, int64(n))
			return true
		}
	}
}
