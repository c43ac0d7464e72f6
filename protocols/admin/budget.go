package admin

import (
	"context"
	"net/http"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
)

const (
	// defaultMemory and minMemory are the default and the least Config.Memory.
	defaultMemory = 256 << 20
	minMemory     = 64 << 20
	// memoryTimeout is how long a request waits for memory.
	memoryTimeout = 15 * time.Second
	// maxRequests limits one user's requests that hold or wait for memory in one pool.
	maxRequests = 512
)

var errNoMemory = &apiError{http.StatusServiceUnavailable, "unavailable", "too many concurrent requests or unread responses (see the setting memory.http)"}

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

// allowance returns the memory that a request starts with. That of a read is larger, because the
// size of a listing is known only after it has been built.
func (b *memoryBudget) allowance(read bool) int64 {
	if read {
		return b.small.share / 8
	}
	return b.small.share / 32
}

// memoryPool is a number of bytes of which one user may hold only a share. It is safe for
// concurrent use.
type memoryPool struct {
	free  *semaphore.Weighted
	share int64

	mu    sync.Mutex
	users map[string]*userShare // users that hold or wait for memory
}

type userShare struct {
	free     *semaphore.Weighted
	requests int
}

func newMemoryPool(size, shares int64) *memoryPool {
	return &memoryPool{free: semaphore.NewWeighted(size), share: size / shares, users: map[string]*userShare{}}
}

// acquire waits for n bytes, or for the user's whole share if that is less. The error is
// errNoMemory.
func (p *memoryPool) acquire(ctx context.Context, user string, n int64) (reservation, error) {
	r := reservation{pool: p, user: user, own: p.join(user)}
	if r.own == nil {
		return reservation{}, errNoMemory
	}

	ctx, cancel := context.WithTimeout(ctx, memoryTimeout)
	defer cancel()

	n = min(n, p.share)
	// The user's share comes first, so that a user's backlog does not queue ahead of other users.
	if r.own.free.Acquire(ctx, n) == nil {
		if p.free.Acquire(ctx, n) == nil {
			r.bytes = n
			return r, nil
		}
		r.own.free.Release(n)
	}
	r.release()
	return reservation{}, errNoMemory
}

// join counts a request of user. It returns nil if the user has too many.
func (p *memoryPool) join(user string) *userShare {
	p.mu.Lock()
	defer p.mu.Unlock()
	own := p.users[user]
	if own == nil {
		own = &userShare{free: semaphore.NewWeighted(p.share)}
		p.users[user] = own
	}
	if own.requests == maxRequests {
		return nil
	}
	own.requests++
	return own
}

// reservation is the memory that one request holds. The zero value holds none.
type reservation struct {
	pool  *memoryPool
	user  string
	own   *userShare
	bytes int64
}

// shrink returns all but n bytes to the pool.
func (r *reservation) shrink(n int64) {
	if excess := r.bytes - n; excess > 0 {
		r.pool.free.Release(excess)
		r.own.free.Release(excess)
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
	r.own.requests--
	if r.own.requests == 0 {
		delete(p.users, r.user)
	}
	*r = reservation{}
}

// admit reserves the memory that an authorized request starts with: its allowance, or what the
// largest response of its route has needed.
func (c *call) admit() (err error) {
	n := c.s.memory.allowance(c.isRead())
	if c.isRead() && c.largest.Load() > n {
		c.memory, err = c.s.memory.large.acquire(c.r.Context(), c.user.Name, c.largest.Load())
		return err
	}
	c.memory, err = c.s.memory.small.acquire(c.r.Context(), c.user.Name, n)
	return err
}

// reserve waits until the request may allocate n bytes in total. It holds no memory while it waits.
func (c *call) reserve(n int64) error {
	if !c.covers(n) {
		c.memory.release()
	}
	return c.charge(n)
}

// charge is reserve for a request that has allocated some of the memory already. It keeps its
// allowance while it waits, which limits the number of such requests.
func (c *call) charge(n int64) error {
	if c.covers(n) {
		return nil
	}
	large := c.s.memory.large
	if c.memory.pool == large { // two requests that wait for more could block each other
		c.memory.release()
	}
	r, err := large.acquire(c.r.Context(), c.user.Name, n)
	c.memory.release()
	c.memory = r
	return err
}

func (c *call) covers(n int64) bool { return c.memory.bytes >= min(n, c.s.memory.large.share) }

// chargeResponse is charge for the n bytes that a read has built. Later reads of the same route
// reserve as much before they start.
func (c *call) chargeResponse(n int64) error {
	if !c.isRead() { // a change must not be reported as refused
		return nil
	}
	for old := c.largest.Load(); n > old && !c.largest.CompareAndSwap(old, n); {
		old = c.largest.Load()
	}
	return c.charge(n)
}

// keep releases what the request has reserved beyond n bytes and its allowance.
func (c *call) keep(n int64) { c.memory.shrink(n + c.s.memory.allowance(c.isRead())) }
