package kafka

import (
	"context"
	"sync"

	"golang.org/x/sync/semaphore"
)

// decodingReserve is the memory for decoding, in bytes, that a node has beyond the decodedMemory of one tenant.
const decodingReserve = 32 << 20

// decodingMemory is the memory for the large requests that are being handled. A handler may take long, for example to
// look up 200,000 groups. A request therefore waits first for the other requests of its tenant, and only then for the
// node, of which one tenant cannot hold everything. It is safe for concurrent use.
type decodingMemory struct {
	node *semaphore.Weighted

	mu      sync.Mutex
	tenants map[string]*tenantDecoding // those with a request that holds or awaits memory
}

type tenantDecoding struct {
	bytes    *semaphore.Weighted
	requests int // guarded by decodingMemory.mu
}

func newDecodingMemory() *decodingMemory {
	return &decodingMemory{
		node:    semaphore.NewWeighted(decodedMemory + decodingReserve),
		tenants: make(map[string]*tenantDecoding),
	}
}

// reserve waits for n bytes, at most decodedMemory. Unless it fails, the caller must call release.
func (m *decodingMemory) reserve(ctx context.Context, tenant string, n int64) (release func(), err error) {
	if n == 0 {
		return func() {}, nil
	}

	t := m.enter(tenant)
	if err := t.bytes.Acquire(ctx, n); err != nil {
		m.leave(tenant)
		return nil, err
	}

	releaseTenant := func() {
		t.bytes.Release(n)
		m.leave(tenant)
	}
	if err := m.node.Acquire(ctx, n); err != nil {
		releaseTenant()
		return nil, err
	}

	return func() {
		m.node.Release(n)
		releaseTenant()
	}, nil
}

func (m *decodingMemory) enter(tenant string) *tenantDecoding {
	m.mu.Lock()
	defer m.mu.Unlock()

	t := m.tenants[tenant]
	if t == nil {
		t = &tenantDecoding{bytes: semaphore.NewWeighted(decodedMemory)}
		m.tenants[tenant] = t
	}
	t.requests++
	return t
}

func (m *decodingMemory) leave(tenant string) {
	m.mu.Lock()
	defer m.mu.Unlock()

	t := m.tenants[tenant]
	t.requests--
	if t.requests == 0 {
		delete(m.tenants, tenant)
	}
}
