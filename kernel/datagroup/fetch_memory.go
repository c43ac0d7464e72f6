package datagroup

import (
	"context"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/account"
)

// A fetch takes what is free of the node's memory for fetches, and reads no more than that. If its first batch does not
// fit, it gives that memory back and asks for the batch alone. All fetches that want such a batch share one buffer, so only
// the first of them needs memory. If there is none, the fetch waits in the queue of the budget.
//
// These invariants hold:
//
//   - Nothing is read before its memory is charged, and no fetch waits for memory while it holds some.
//   - A consumer keeps its place in the queue from one request to the next, and no other fetch takes free memory past it.
//   - A holder that keeps others waiting gives way: a wait for more records ends, a shared batch takes no further fetches,
//     and a client that does not read is evicted; see account.Watch.

const (
	// SmallRead is the most that a fetch reads, in bytes, while the memory for large fetches is exhausted.
	SmallRead = 64 << 10
	// MaxOwnBatch is the size in bytes up to which a fetch reads an oversized first batch into its own buffer.
	MaxOwnBatch = 2 << 20
	// remoteBatch is reserved for a batch on another node, whose size is known only once it has arrived.
	remoteBatch = 16 << 20
)

// FetchMemory is a node's memory for the records of fetch responses. It is safe for concurrent use.
type FetchMemory struct {
	*account.Budget

	mu      sync.Mutex
	batches map[batchKey]*sharedBatch // those that further fetches may use
	added   kernel.Notifier           // batches has a new element
}

// NewFetchMemory returns a memory of size bytes. Small fetches get another quarter of that.
func NewFetchMemory(size int) *FetchMemory {
	return &FetchMemory{
		Budget:  account.NewBudget(size, size/4),
		batches: make(map[batchKey]*sharedBatch),
	}
}

// batchKey identifies the first batch of a fetch.
type batchKey struct {
	partition Partition
	offset    int64
	epoch     int32
	size      int // in bytes, or remoteBatch
	committed bool
}

// sharedBatch is a batch that fetches are reading or sending.
type sharedBatch struct {
	key     batchKey
	charge  *account.Charge
	created time.Time
	users   int // guarded by FetchMemory.mu

	loaded chan struct{} // closed once the following fields are set; they do not change afterwards
	part   LogPart
	data   []byte
}

// FetchClaim is the part of a FetchMemory that one connection holds or waits for. It is for one fetch at a time, and is not
// safe for concurrent use.
type FetchClaim struct {
	// Own is the charge for the buffer of the current fetch.
	Own *account.Charge

	memory *FetchMemory
	tenant *account.Account
	place  *account.Reservation
	batch  *sharedBatch // that the current fetch uses instead of a buffer, or nil
}

// Claim returns the claim of a tenant's connection, which the caller must close. tenant may be nil.
func (m *FetchMemory) Claim(tenant *account.Account) *FetchClaim {
	return &FetchClaim{Own: m.Charge(tenant), memory: m, tenant: tenant, place: m.Reserve(tenant, nil)}
}

// Reserve adds size bytes to Own if it is the connection's turn, and reports whether it was. Otherwise the connection
// waits in the queue, and the caller must ask again after Ready, or call StepAside.
func (c *FetchClaim) Reserve(size int) bool {
	if !c.place.Allocate(size, size) {
		return false
	}
	c.Own.Add(size)
	c.place.Release()
	return true
}

// Ready returns a channel that has a value when Reserve may succeed.
func (c *FetchClaim) Ready() <-chan struct{} { return c.place.Ready() }

// StepAside says that the current fetch waits for no more memory. The connection keeps its place for its next fetch.
func (c *FetchClaim) StepAside() { c.place.StepAside() }

// IsShared reports whether LogRead.Data is a shared batch, which must not be modified or reused.
func (c *FetchClaim) IsShared() bool { return c.batch != nil }

// Held returns the charge that pays for the records of the current fetch.
func (c *FetchClaim) Held() *account.Charge {
	if c.batch != nil {
		return c.batch.charge
	}
	return c.Own
}

// Release frees the memory of the current fetch.
func (c *FetchClaim) Release() {
	c.Own.Set(0)
	b, m := c.batch, c.memory
	if b == nil {
		return
	}
	c.batch = nil

	m.mu.Lock()
	defer m.mu.Unlock()
	b.users--
	if b.users == 0 {
		m.forget(b)
		b.charge.Set(0)
	}
}

// Close frees all memory and leaves the queue. It does nothing if c is nil.
func (c *FetchClaim) Close() {
	if c != nil {
		c.Release()
		c.place.Release()
	}
}

// forget keeps further fetches from using b. The caller holds mu.
func (m *FetchMemory) forget(b *sharedBatch) {
	if m.batches[b.key] == b {
		delete(m.batches, b.key)
	}
}

// share makes the current fetch a user of a batch, and returns that once it is loaded. It calls load unless another fetch
// has done so. It returns nil if the connection has to wait for memory first; see await.
func (c *FetchClaim) share(key batchKey, load func() (LogPart, []byte)) *sharedBatch {
	b, isNew := c.join(key)
	if b == nil {
		return nil
	}
	c.batch = b
	c.place.Release()

	if isNew {
		b.part, b.data = load()
		b.charge.Set(cap(b.data))
		close(b.loaded)
	}
	<-b.loaded
	return b
}

// join counts the fetch as a user of the batch with a key. If there is none, it creates one if it is the connection's turn.
func (c *FetchClaim) join(key batchKey) (b *sharedBatch, isNew bool) {
	m := c.memory
	m.mu.Lock()
	defer m.mu.Unlock()

	b = m.batches[key]
	if b != nil && time.Since(b.created) >= account.Patience && b.charge.Starves() {
		m.forget(b) // or a series of fetches could keep it for ever
		b = nil
	}
	if b != nil {
		b.users++
		return b, false
	}

	if !c.place.Allocate(key.size, key.size) {
		return nil, false
	}
	b = &sharedBatch{key: key, charge: m.Charge(c.tenant), created: time.Now(), users: 1, loaded: make(chan struct{})}
	b.charge.Add(key.size)
	m.batches[key] = b
	m.added.Broadcast()
	return b, true
}

// await waits until share may succeed for a key, other has a value or ctx ends.
func (c *FetchClaim) await(ctx context.Context, key batchKey, other <-chan struct{}) {
	m := c.memory
	for {
		m.mu.Lock()
		exists, added := m.batches[key] != nil, m.added.Wait()
		m.mu.Unlock()
		if exists {
			return
		}

		select {
		case <-added:
			continue
		case <-c.place.Ready():
		case <-other:
		case <-ctx.Done():
		}
		return
	}
}

// starvationCheck is how often a fetch that waits for more records checks whether others lack its memory.
const starvationCheck = time.Second

// awaitWhileHolding waits until ready has a value. It returns false if ctx ends first, or if other fetches have waited too
// long for the memory of this one.
func (c *FetchClaim) awaitWhileHolding(ctx context.Context, ready <-chan struct{}) bool {
	for !c.Own.Starves() {
		select {
		case <-ready:
			return ctx.Err() == nil
		case <-ctx.Done():
			return false
		case <-time.After(starvationCheck):
		}
	}
	return false
}

// readShared reads the first batch of the fetch, which belongs to part and does not fit the memory that the fetch was
// granted. p is nil if the part is remote. It reports whether the fetch now has that batch, and so is complete.
func (l *logReader) readShared(ctx context.Context, part *LogPart, p Log, size int) bool {
	r := l.r
	if r.Claim == nil || l.wanted != nil {
		return false
	}

	l.admit(0)
	key := batchKey{Partition{part.Topic, part.Index}, part.Offset, part.Epoch, size, r.Committed}
	b := r.Claim.share(key, func() (LogPart, []byte) { return l.loadBatch(context.WithoutCancel(ctx), *part, p, size) })
	switch {
	case b == nil:
		l.wanted = &key
	case b.part.Err != nil:
		part.fail(b.part.Err)
	default:
		part.Offset = b.part.Offset
	}

	if b == nil || b.part.Bytes == 0 { // the other partitions may have records
		r.Claim.Release()
		l.admit(r.MaxBytes)
		return false
	}

	r.Data = b.data
	part.Chunks = b.part.Chunks
	part.Bytes = b.part.Bytes
	part.Records = b.part.Records
	part.aborted = b.part.aborted
	part.End = max(part.End, part.Offset)
	l.total, l.strict, l.isShared = part.Bytes, true, true
	return true
}

// loadBatch reads one batch of a part into a new buffer.
func (l *logReader) loadBatch(ctx context.Context, part LogPart, p Log, size int) (LogPart, []byte) {
	part.MaxBytes = 1
	r := &LogRead{Revision: l.r.Revision, MaxBytes: 1, Committed: l.r.Committed}
	single := &logReader{r: r, client: l.client}
	single.admit(r.MaxBytes)

	if p == nil {
		single.readRemote(ctx, part.Location, []*LogPart{&part})
	} else {
		r.Data = make([]byte, 0, size)
		single.readPart(ctx, &part, p)
	}
	return part, r.Data
}
