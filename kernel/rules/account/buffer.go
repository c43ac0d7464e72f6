package account

import "sync/atomic"

// Pool groups the buffers for one purpose, such as the output of a protocol. Each tenant has its own Buffer in the
// Pool. A Pool is safe for concurrent use, and must not be copied.
type Pool struct {
	// Limit is the most that a Buffer holds even if its account has more room, in bytes.
	Limit int
	// Node bounds the buffers of all tenants together. It may be nil, and pools may share one.
	Node *NodeLimit

	buffers perTenant[Buffer]
}

// Of returns a tenant's Buffer. Connections without an account share one.
func (p *Pool) Of(a *Account) *Buffer {
	return p.buffers.of(a, func() *Buffer { return &Buffer{account: a, most: int64(p.Limit), node: p.Node} })
}

// NodeLimit bounds the sum of buffers. Without it, each tenant could exceed its own limit by one large message. It is safe
// for concurrent use, and must not be copied. A nil NodeLimit allows everything.
type NodeLimit struct {
	// Bytes is the sum above which nothing larger than minBuffer is reserved. A buffer that holds at most an eighth of
	// it may go on for another third, so that the slow clients of one tenant cannot stop the other tenants.
	Bytes int64

	used   atomic.Int64
	demand demand // of writers
}

func (l *NodeLimit) isFull() bool { return l != nil && l.used.Load() > l.Bytes }

func (l *NodeLimit) add(n int64) {
	if l != nil {
		l.used.Add(n)
	}
}

// allows reports whether a buffer that holds own bytes may add n while all buffers hold used.
func (l *NodeLimit) allows(n, own, used int64) bool {
	holdsLittle := own <= l.Bytes/8
	return n <= minBuffer || used <= l.Bytes || (holdsLittle && used-l.Bytes <= l.Bytes/3)
}

// reserve adds n bytes for a buffer that holds own bytes if the limit allows that, and reports whether it did.
func (l *NodeLimit) reserve(n, own int64) bool {
	if l == nil || l.allows(n, own, l.used.Add(n)-n) {
		return true
	}
	l.used.Add(-n)
	return false
}

// minBuffer is the budget of a Buffer whose account has no room, in bytes. Messages must still flow.
const minBuffer = 1 << 20

// Buffer is a byte budget for the connections of one tenant, and charges its account. It shrinks
// with the account's room. It is safe for concurrent use. A nil Buffer has no limit.
type Buffer struct {
	account *Account
	most    int64
	node    *NodeLimit // may be nil
	used    atomic.Int64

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

// IsScarce reports whether the budget is used up, or that of the node.
func (b *Buffer) IsScarce() bool { return b != nil && (b.Over() || b.node.isFull()) }

// IsAmple reports whether at most half of the budget is in use, and that of the node is not used up.
func (b *Buffer) IsAmple() bool {
	return b == nil || (2*b.used.Load() <= b.limit() && !b.node.isFull())
}

// CanReserve reports whether Reserve would succeed.
func (b *Buffer) CanReserve(n, over int) bool {
	if b == nil {
		return true
	}

	used := b.used.Load()
	nodeAllows := b.node == nil || b.node.allows(int64(n), used, b.node.used.Load())
	return nodeAllows && used <= b.limit()+int64(over)
}

// Reserve reserves n bytes if usage is at most over bytes above the limit, and the NodeLimit allows them. Usage can
// therefore exceed that bound by up to n.
func (b *Buffer) Reserve(n, over int) bool {
	if b == nil {
		return true
	}
	if !b.node.reserve(int64(n), b.used.Load()) {
		return false
	}

	for {
		used := b.used.Load()
		if used > b.limit()+int64(over) {
			b.node.add(-int64(n))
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

	b.used.Add(int64(n))
	b.node.add(int64(n))
	b.account.Add(Buffers, int64(n))
}

// TryAdd reserves n bytes if they fit the limit, or if the budget is unused. It fails while the NodeLimit is exceeded.
func (b *Buffer) TryAdd(n int) bool {
	if b == nil {
		return true
	}
	if b.node.isFull() {
		return false
	}

	for {
		used := b.used.Load()
		if used > 0 && used+int64(n) > b.limit() {
			return false
		}
		if b.used.CompareAndSwap(used, used+int64(n)) {
			b.node.add(int64(n))
			b.account.Add(Buffers, int64(n))
			return true
		}
	}
}
