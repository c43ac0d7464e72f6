package account

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
)

const (
	// capacityPercent is the part of the node's limit that may be in use before no account can grow.
	// It is below the memory alarm.
	capacityPercent = 64
	// freeMultiple is the most that an account may hold, as a multiple of the free memory.
	freeMultiple = 4
	// reserveDivisor sizes two reserves. However large the heap is, a tenant may hold 1/reserveDivisor of the node's
	// limit, and as much of each kind of memory that it needs to consume a backlog (see nodeRoom). A tenant that has used
	// up its quota may still hold 1/reserveDivisor of the quota for each such kind but Connections (see quotaRoom).
	reserveDivisor = 64
	// slowDivisor exempts small tenants: only a tenant that holds at least 1/slowDivisor of the node's limit is slowed.
	slowDivisor = 16
	// assumedLimit stands in for the limit of a node whose memory is unknown, in bytes.
	assumedLimit = 16 << 30
)

// Ledger holds the accounts of a node. It is safe for concurrent use.
type Ledger struct {
	limit     atomic.Int64
	total     atomic.Int64 // of all accounts
	uncharged atomic.Int64 // the part of the heap that no account holds
	refused   atomic.Pointer[Account]
	slowed    atomic.Pointer[Account]

	mu       sync.Mutex
	accounts map[string]*Account
}

// NewLedger returns a ledger for a node whose memory limit is not known yet.
func NewLedger() *Ledger {
	l := &Ledger{accounts: make(map[string]*Account)}
	l.SetLimit(0)
	return l
}

// SetLimit sets the node's memory limit in bytes; 0 means unknown.
func (l *Ledger) SetLimit(limit int64) { l.limit.Store(cmp.Or(limit, assumedLimit)) }

// SetHeap records the bytes that a garbage collection has just found in use.
func (l *Ledger) SetHeap(live int64) { l.uncharged.Store(max(live-l.total.Load(), 0)) }

// Limit returns the node's memory limit in bytes.
func (l *Ledger) Limit() int64 { return l.limit.Load() }

func (l *Ledger) capacity() int64 { return l.limit.Load() / 100 * capacityPercent }
func (l *Ledger) reserve() int64  { return l.limit.Load() / reserveDivisor }
func (l *Ledger) free() int64     { return l.capacity() - l.total.Load() - l.uncharged.Load() }

// Of returns the account of a tenant, or nil if l is nil. Bytes must be released to the Account that
// was charged, because the name of a deleted tenant may get a new one.
func (l *Ledger) Of(tenant string) *Account {
	if l == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	a := l.accounts[tenant]
	if a == nil {
		a = &Account{ledger: l, tenant: tenant}
		a.quota.Store(kernel.Unlimited)
		l.accounts[tenant] = a
	}
	return a
}

// Forget removes the account of a deleted tenant. What it still holds counts until it is released.
func (l *Ledger) Forget(tenant string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.accounts, tenant)
}

// List returns the accounts that hold memory, the largest first.
func (l *Ledger) List() (list []Usage) {
	if l == nil {
		return nil
	}
	l.mu.Lock()
	for _, a := range l.accounts {
		if u := a.Usage(); u.Total > 0 {
			list = append(list, u)
		}
	}
	l.mu.Unlock()
	slices.SortFunc(list, func(a, b Usage) int { return cmp.Or(cmp.Compare(b.Total, a.Total), cmp.Compare(a.Tenant, b.Tenant)) })
	return list
}

// TakeRefused returns the account that was refused last since the previous call, or nil.
func (l *Ledger) TakeRefused() *Account { return l.refused.Swap(nil) }

// Slowed returns the account whose tenant's publishes must be slowed, or nil. It costs one atomic load.
func (l *Ledger) Slowed() *Account { return l.slowed.Load() }

// UpdateSlowed chooses the tenant that Slowed returns. The largest tenant is slowed while no memory is free and another
// tenant has connections, which a memory alarm would block too.
func (l *Ledger) UpdateSlowed() {
	var slowed *Account
	if l.free() <= 0 {
		list := l.List()
		connected := func(u Usage) bool { return u.ByKind[Connections] > 0 }
		if len(list) > 1 && list[0].Total >= l.limit.Load()/slowDivisor && slices.ContainsFunc(list[1:], connected) {
			slowed = l.Of(list[0].Tenant)
		}
	}
	l.slowed.Store(slowed)
}
