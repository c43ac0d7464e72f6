package tier

import (
	"cmp"
	"container/list"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/storage/log"
)

const (
	defaultCacheBytes = 64 << 20
	blockSize         = 256 << 10
	requestBlocks     = 8 // most blocks that one request loads

	// slowLoad is the time after which readers are told that a load may take long.
	slowLoad = 5 * time.Second
	// retryDelay is the pause before bytes that failed to load or were damaged are requested again.
	retryDelay = time.Second
	// roomDelay is the pause of a reader for whose blocks there is no room.
	roomDelay = 20 * time.Millisecond
	// A block that was loaded but not read yet may be evicted for another reader after unreadGrace, and for read-ahead
	// after unreadAge.
	unreadGrace = time.Second
	unreadAge   = 10 * time.Second
)

var errSlow = errors.New("the object store is slow to answer")

// object is a segment in the store.
type object struct {
	key  string
	meta log.SegmentMeta
	// damaged is called, without locks, if the object is absent or too short.
	damaged func(log.SegmentMeta, error)
}

// blockLen returns the size of the block at index i.
func (o *object) blockLen(i int64) int64 { return min(blockSize, o.meta.Size-i*blockSize) }

type blockID struct {
	key   string
	index int64
}

// block is a part of an object. It is either loading or in one of the cache's lists.
type block struct {
	id      blockID
	size    int64
	data    []byte // set once load is nil; guarded by cache.mu
	load    *load
	list    *list.List
	element *list.Element
	listed  time.Time
}

// load is a request for adjacent blocks, or the pause after it has failed.
type load struct {
	ready chan struct{} // closed and replaced at each change
	err   error         // see log.PendingError
	done  bool
}

// notify wakes the readers. The caller holds cache.mu.
func (l *load) notify(err error) {
	close(l.ready)
	l.ready = make(chan struct{})
	l.err = err
}

// finish wakes the readers for the last time. The caller holds cache.mu.
func (l *load) finish() {
	l.done = true
	close(l.ready)
}

// cache holds blocks of objects, and loads them in the background. Its limit includes the blocks that
// are loading. Blocks that were read are evicted first, so that concurrent readers make progress.
type cache struct {
	ctx    context.Context
	bucket *Bucket
	limit  int64

	mu        sync.Mutex
	blocks    map[blockID]*block
	size      int64     // total size of all blocks
	usedBytes int64     // total size of the blocks in used
	unread    list.List // loaded and not read since, oldest first
	used      list.List // least recently read first
	expiring  map[blockID]chan struct{}
}

func newCache(ctx context.Context, b *Bucket) *cache {
	return &cache{
		ctx:      ctx,
		bucket:   b,
		limit:    cmp.Or(b.cfg.CacheBytes, defaultCacheBytes),
		blocks:   make(map[blockID]*block),
		expiring: make(map[blockID]chan struct{}),
	}
}

func (c *cache) bytes() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.size
}

// read implements log.Remote.Read.
func (c *cache) read(o *object, buf []byte, pos int64) *log.PendingError {
	if len(buf) == 0 {
		return nil
	}

	c.mu.Lock() // also during the copy, because an evicted block's buffer is reused
	defer c.mu.Unlock()

	var room [8][]byte
	parts, pending := c.get(o, pos/blockSize, (pos+int64(len(buf))-1)/blockSize, room[:0])
	if pending != nil {
		return pending
	}

	parts[0] = parts[0][pos%blockSize:]
	for _, part := range parts {
		buf = buf[copy(buf, part):]
	}
	return nil
}

// get appends the blocks first to last to parts. If some are absent, it starts to load them. The
// caller holds mu for as long as it uses the blocks.
func (c *cache) get(o *object, first, last int64, parts [][]byte) ([][]byte, *log.PendingError) {
	complete := true
	for i := first; i <= last && complete; i++ {
		b := c.blocks[blockID{o.key, i}]
		complete = b != nil && b.load == nil
	}

	to := &c.used
	if !complete {
		to = &c.unread // the reader will be back for them
	}
	for i := first; i <= last; i++ {
		if b := c.blocks[blockID{o.key, i}]; b != nil && b.load == nil {
			// A waiting reader must not restart unreadGrace for its blocks. Otherwise readers that each hold a part of
			// what they need could fill the cache forever.
			if complete || b.list != to {
				c.moveTo(to, b)
			}
			parts = append(parts, b.data)
		}
	}

	if complete {
		return parts, nil
	}

	// A batch that is larger than the cache exceeds the limit, because it could not be read otherwise.
	limit := max(c.limit, (last-first+1)*blockSize)
	for need := c.absentBytes(o, first, last); c.makeRoom(need, limit, unreadGrace); {
		absent := c.absentBytes(o, first, last) // absent exceeds need if makeRoom has evicted blocks of this very range.
		if absent == need {
			c.startLoads(o, first, last)
			break
		}
		need = absent
	}

	for i := first; i <= last; i++ {
		if b := c.blocks[blockID{o.key, i}]; b != nil && b.load != nil {
			return nil, &log.PendingError{Segment: o.meta.ID, Ready: b.load.ready, Err: b.load.err}
		}
	}

	ready := make(chan struct{})
	time.AfterFunc(roomDelay, func() { close(ready) })
	return nil, &log.PendingError{Segment: o.meta.ID, Ready: ready, Err: c.bucket.Outage()}
}

// readAhead starts to load a range, as far as it fits. It leaves a quarter of the cache to the
// blocks that are being read.
func (c *cache) readAhead(o *object, pos, n int64) {
	if c.bucket.Outage() != nil {
		return
	}

	end := (min(pos+n, o.meta.Size) - 1) / blockSize
	c.mu.Lock()
	defer c.mu.Unlock()

	for b := oldest(&c.unread, unreadAge); b != nil; b = oldest(&c.unread, unreadAge) {
		c.moveTo(&c.used, b)
	}
	for first := pos / blockSize; first <= end; {
		last := min(first-first%requestBlocks+requestBlocks-1, end)
		if need := c.absentBytes(o, first, last); need > 0 {
			if c.size-c.usedBytes+need > c.limit*3/4 || !c.makeRoom(need, c.limit, unreadAge) {
				return
			}
			if c.absentBytes(o, first, last) > need { // makeRoom has evicted blocks of this range
				return
			}
			c.startLoads(o, first, last)
		}
		first = last + 1
	}
}

func (c *cache) absentBytes(o *object, first, last int64) (n int64) {
	for i := first; i <= last; i++ {
		if c.blocks[blockID{o.key, i}] == nil {
			n += o.blockLen(i)
		}
	}
	return n
}

// oldest returns the first block of l if it has been there for the given time, or else nil.
func oldest(l *list.List, age time.Duration) *block {
	if e := l.Front(); e != nil && time.Since(e.Value.(*block).listed) >= age {
		return e.Value.(*block)
	}
	return nil
}

// makeRoom evicts blocks until n more bytes fit, and reports whether they do. It evicts an unread block only if the
// block has been unread for at least age.
func (c *cache) makeRoom(n, limit int64, age time.Duration) bool {
	for n > 0 && c.size+n > limit {
		b := cmp.Or(oldest(&c.used, 0), oldest(&c.unread, age))
		if b == nil {
			return false
		}
		c.remove(b)
	}
	return true
}

// moveTo puts a block at the end of a list, or in none if to is nil.
func (c *cache) moveTo(to *list.List, b *block) {
	b.listed = time.Now()
	if b.list == to && to != nil {
		to.MoveToBack(b.element)
		return
	}

	if b.list == &c.used {
		c.usedBytes -= b.size
	}
	if b.list != nil {
		b.list.Remove(b.element)
	}

	b.list = to
	if to != nil {
		b.element = to.PushBack(b)
	}
	if to == &c.used {
		c.usedBytes += b.size
	}
}

func (c *cache) remove(b *block) {
	c.moveTo(nil, b)
	delete(c.blocks, b.id)
	c.size -= b.size
	if len(b.data) == blockSize {
		blockBuffers.Put((*[blockSize]byte)(b.data))
	}
}

// blockBuffers holds the buffers of evicted blocks that have the full size.
var blockBuffers = sync.Pool{New: func() any { return new([blockSize]byte) }}

func newBuffer(size int64) []byte {
	if size == blockSize {
		return blockBuffers.Get().(*[blockSize]byte)[:]
	}
	return make([]byte, size)
}

// startLoads requests the absent blocks from first to last.
func (c *cache) startLoads(o *object, first, last int64) {
	for i := first; i <= last; {
		l := &load{ready: make(chan struct{}), err: c.bucket.Outage()}
		var blocks []*block
		for ; i <= last && len(blocks) < requestBlocks && c.blocks[blockID{o.key, i}] == nil; i++ {
			b := &block{id: blockID{o.key, i}, size: o.blockLen(i), load: l}
			c.blocks[b.id] = b
			c.size += b.size
			blocks = append(blocks, b)
		}
		if len(blocks) == 0 {
			i++
			continue
		}
		go c.run(*o, l, blocks)
	}
}

// run carries out a load.
func (c *cache) run(o object, l *load, blocks []*block) {
	buffers := make([][]byte, len(blocks))
	for i, b := range blocks {
		buffers[i] = newBuffer(b.size)
	}

	c.watch(l)
	err := c.bucket.readFull(c.ctx, o.key, blocks[0].id.index*blockSize, buffers...)
	c.bucket.observe(err)
	if isDamage(err) {
		o.damaged(o.meta, err)
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	if err != nil {
		l.notify(err)
		time.AfterFunc(retryDelay, func() { c.discard(l, blocks) }) // use a timer, so that no goroutine outlives the Bucket
		return
	}

	for i, b := range blocks {
		b.data = buffers[i]
		b.load = nil
		c.moveTo(&c.unread, b)
	}
	l.finish()
}

// discard ends a failed load, so that its blocks can be requested again.
func (c *cache) discard(l *load, blocks []*block) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, b := range blocks {
		c.remove(b)
	}
	l.finish()
}

// watch periodically wakes the readers of a slow load with an error, so that readers that cannot wait give up.
func (c *cache) watch(l *load) {
	time.AfterFunc(slowLoad, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if !l.done {
			l.notify(cmp.Or(l.err, errSlow))
			c.watch(l)
		}
	})
}

// expire drops the blocks of a damaged range after a pause, and then closes the returned channel. During the pause the
// blocks' other bytes are still served, and the range is not downloaded again.
func (c *cache) expire(key string, pos, n int64) <-chan struct{} {
	first := blockID{key, pos / blockSize}
	c.mu.Lock()
	defer c.mu.Unlock()

	if ready := c.expiring[first]; ready != nil {
		return ready
	}
	ready := make(chan struct{})
	c.expiring[first] = ready
	time.AfterFunc(retryDelay, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		for id := first; id.index*blockSize < pos+n; id.index++ {
			if b := c.blocks[id]; b != nil && b.load == nil {
				c.remove(b)
			}
		}
		delete(c.expiring, first)
		close(ready)
	})
	return ready
}
