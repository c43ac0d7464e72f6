package account

import (
	"context"
	"sync"
)

// Charges tracks the memory of one kind that a table holds for several tenants, so that all of it can be released at
// once, as at the end of a leader's term. It is safe for concurrent use.
type Charges struct {
	ledger *Ledger
	kind   Kind

	mu      sync.Mutex
	tenants map[string]*charge // nil once released
}

type charge struct {
	account *Account
	bytes   int64
}

// Until returns Charges that are released when ctx ends. Calls of Add after that are ignored.
func (l *Ledger) Until(ctx context.Context, k Kind) *Charges {
	c := &Charges{ledger: l, kind: k, tenants: make(map[string]*charge)}
	context.AfterFunc(ctx, c.release)
	return c
}

// Add charges n bytes to a tenant regardless of any limit, or releases bytes if n is negative. It does nothing if c is
// nil.
func (c *Charges) Add(tenant string, n int64) {
	if c == nil {
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	if c.tenants == nil {
		return
	}
	t := c.tenants[tenant]
	if t == nil {
		t = &charge{account: c.ledger.Of(tenant)}
		c.tenants[tenant] = t
	}

	t.bytes += n
	t.account.Add(c.kind, n)
	if t.bytes == 0 {
		delete(c.tenants, tenant)
	}
}

func (c *Charges) release() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, t := range c.tenants {
		t.account.Add(c.kind, -t.bytes)
	}
	c.tenants = nil
}
