package rest

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/trivium-mq/trivium/protocols/admin/api"
)

const (
	// defaultMemory and minMemory are the default and the minimum of Config.Memory.
	defaultMemory = 256 << 20
	minMemory     = 64 << 20
	// MemoryTimeout is how long a request waits for memory.
	MemoryTimeout = 15 * time.Second
	// maxRequests limits one user's requests that hold or wait for memory in one pool.
	maxRequests = 512
)

var errNoMemory = Unavailable("too many concurrent requests or unread responses (see the setting memory.http)")

// memoryBudget bounds the memory of all authenticated requests and their responses. A request
// starts with a fixed allowance from the small pool, and exchanges it for memory from the large
// pool if it needs more, so small requests never wait behind large ones.
type memoryBudget struct {
	size         int64
	small, large *memoryPool
}

func newMemoryBudget(size int64) *memoryBudget {
	size = max(size, minMemory)
	return &memoryBudget{size: size, small: newMemoryPool(size/4, 8), large: newMemoryPool(size/4*3, 3)}
}

// allowance returns the memory that a request starts with. The allowance of a read is larger, because the size of a
// listing is known only after it has been built.
func (b *memoryBudget) allowance(read bool) int64 {
	if read {
		return b.small.share / 8
	}
	return b.small.share / 32
}

// memoryPool is a fixed amount of memory, divided into equal shares. One user may hold at most one share. It is safe for
// concurrent use.
type memoryPool struct {
	free  *semaphore.Weighted
	share int64

	mu      sync.Mutex
	holders map[string]*holding // the users that hold or wait for memory
}

// holding tracks a user's use of a pool: the memory that the user may still acquire, and its number of requests.
type holding struct {
	user     string
	free     *semaphore.Weighted
	requests int
}

func newMemoryPool(size, shares int64) *memoryPool {
	return &memoryPool{free: semaphore.NewWeighted(size), share: size / shares, holders: map[string]*holding{}}
}

// acquire waits for n bytes, or for the user's whole share if that is less. A request for no bytes is only counted, and
// never waits. The error is errNoMemory.
func (p *memoryPool) acquire(ctx context.Context, user string, n int64) (reservation, error) {
	r := p.join(user)
	if r.pool == nil {
		return r, errNoMemory
	}
	if n == 0 {
		return r, nil
	}

	ctx, cancel := context.WithTimeout(ctx, MemoryTimeout)
	defer cancel()

	// The user's share comes first, so that one user's backlog does not queue ahead of others.
	n = min(n, p.share)
	if r.holding.free.Acquire(ctx, n) != nil {
		r.release()
		return r, errNoMemory
	}
	if p.free.Acquire(ctx, n) != nil {
		r.holding.free.Release(n)
		r.release()
		return r, errNoMemory
	}

	r.bytes = n
	return r, nil
}

// join counts a request, and returns its empty reservation. It returns the zero reservation if the user already has
// maxRequests requests.
func (p *memoryPool) join(user string) reservation {
	p.mu.Lock()
	defer p.mu.Unlock()

	h := p.holders[user]
	if h == nil {
		h = &holding{user: user, free: semaphore.NewWeighted(p.share)}
		p.holders[user] = h
	}
	if h.requests == maxRequests {
		return reservation{}
	}
	h.requests++
	return reservation{pool: p, holding: h}
}

// reservation is the memory that one request holds. The zero value holds none.
type reservation struct {
	pool    *memoryPool
	holding *holding
	bytes   int64
}

// shrink returns all but n bytes to the pool.
func (r *reservation) shrink(n int64) {
	if excess := r.bytes - n; excess > 0 {
		r.holding.free.Release(excess)
		r.pool.free.Release(excess)
		r.bytes = n
	}
}

// release returns all memory to the pool. It may be called repeatedly.
func (r *reservation) release() {
	p := r.pool
	if p == nil {
		return
	}
	r.shrink(0)

	p.mu.Lock()
	defer p.mu.Unlock()
	r.holding.requests--
	if r.holding.requests == 0 {
		delete(p.holders, r.holding.user)
	}
	*r = reservation{}
}

// isMetered reports whether the request starts with an allowance. Public operations get none, so that anonymous clients
// cannot use up the memory of users.
func (q *Request) isMetered() bool {
	return !q.Operation.Unmetered && q.Operation.Role != api.RolePublic
}

// admit reserves the memory that an authorized request starts with: its allowance, or what the
// largest response of its route has needed.
func (q *Request) admit() (err error) {
	if !q.isMetered() {
		return nil
	}
	n := q.budget.allowance(q.Operation.IsRead())
	if q.Operation.IsRead() && q.route.largest.Load() > n {
		q.memory, err = q.budget.large.acquire(q.Context(), q.user, q.route.largest.Load())
		return err
	}
	q.memory, err = q.budget.small.acquire(q.Context(), q.user, n)
	return err
}

// Reserve waits until the request may allocate n bytes in total. It holds no memory while it waits.
func (q *Request) Reserve(n int64) error {
	if !q.covers(n) {
		q.memory.release()
	}
	return q.Charge(n)
}

// Charge waits until the request holds n bytes in total, some of which it has allocated already. Unlike Reserve, it
// keeps the request's allowance while it waits, which limits the number of such waiting requests.
func (q *Request) Charge(n int64) error {
	if q.covers(n) {
		return nil
	}
	large := q.budget.large
	if q.memory.pool == large { // two requests that wait for more could block each other
		q.memory.release()
	}
	r, err := large.acquire(q.Context(), q.user, n)
	q.memory.release()
	q.memory = r
	return err
}

func (q *Request) covers(n int64) bool { return q.memory.bytes >= min(n, q.budget.large.share) }

// ChargeResponse charges a read for the n bytes of the response that it has built. The route remembers its largest
// response, and later reads reserve that much before they start.
func (q *Request) ChargeResponse(n int64) error {
	if !q.Operation.IsRead() || !q.isMetered() { // a change that was made must not be reported as refused
		return nil
	}
	for old := q.route.largest.Load(); n > old && !q.route.largest.CompareAndSwap(old, n); {
		old = q.route.largest.Load()
	}
	return q.Charge(n)
}

// Keep releases what the request has reserved beyond n bytes and its allowance.
func (q *Request) Keep(n int64) { q.memory.shrink(n + q.budget.allowance(q.Operation.IsRead())) }

// ReleaseMemory releases all that the request has reserved.
func (q *Request) ReleaseMemory() {
	q.memory.release()
	q.payload.Release()
}

// Budget returns the memory budget of all requests and responses, in bytes.
func (q *Request) Budget() int64 { return q.budget.size }
