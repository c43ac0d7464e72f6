package log

import (
	"sync"
	"sync/atomic"
	"unsafe"

	"github.com/trivium-mq/trivium/storage/segment"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// Cache holds data that can be reread or recomputed: bodies of log entries, batches and index pages of segments, and
// decompressed batches. One cache serves all logs of a node and limits the total size of that data in bytes. Evicted
// slices stay valid for readers that still hold them. The cache also limits the number of files that the logs keep
// open, and the batches that their cursors hold.
//
// Eviction uses the second-chance algorithm. See cacheLimit for how much it holds.
type Cache struct {
	files openFiles
	held  heldBatches

	mu     sync.Mutex
	limit  cacheLimit
	size   int64
	ring   item // sentinel of the eviction list; ring.next is the newest item
	blocks map[blockKey]*blockItem
}

// item is a cache entry. prev, next and size are guarded by Cache.mu.
type item struct {
	prev, next *item
	size       int64
	used       atomic.Bool
	data       atomic.Pointer[[]byte] // nil once evicted
	key        blockKey               // zero for a Body, which embeds its item
}

// blockItem is an item that is found by its key.
type blockItem struct {
	item
	entries []segment.Entry // in place of data, for an index page
}

// blockKey identifies a cached block by the origin of its bytes.
type blockKey struct {
	log   *Log
	kind  blockKind
	index uint64 // segment ID or log index
	pos   int64  // position in the segment or entry
}

type blockKind uint8

const (
	blockPage    blockKind = iota + 1 // index page of a segment
	blockBatch                        // batch or block of a segment, decompressed
	blockRunPage                      // page of an index file
	blockRecords                      // record section of a head batch, decompressed

	// The remaining kinds are not keys of Cache.blocks. They only identify misses for cacheLimit.
	blockBody       // body that a reader needed
	blockPeekedBody // body that a flush or a scan needed
)

// itemOverhead is the estimated memory use of an item without its data, in bytes.
const itemOverhead = 128

// DefaultCacheBytes is the default maximum size of a cache.
const DefaultCacheBytes = 64 << 20

// NewCache returns a cache of at most max bytes; 0 means DefaultCacheBytes.
func NewCache(max int64) *Cache {
	if max <= 0 {
		max = DefaultCacheBytes
	}
	c := &Cache{limit: newCacheLimit(max), blocks: make(map[blockKey]*blockItem)}
	c.ring.prev, c.ring.next = &c.ring, &c.ring
	c.files.limit = OpenFileBudget(vfs.OpenFileLimit())
	c.held.limit = DefaultReaderBytes
	c.held.slots = make(map[*batchSlot]struct{})
	c.held.holders = make(map[batchMemory]int)
	return c
}

// Bytes returns the size of the cached data.
func (c *Cache) Bytes() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.size
}

// get returns the item's bytes, or nil.
func (it *item) get() []byte {
	p := it.data.Load()
	if p == nil {
		return nil
	}
	if !it.used.Load() {
		it.used.Store(true)
	}
	return *p
}

// put stores data in the item and evicts other items as needed.
func (c *Cache) put(it *item, data []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.link(it, data, int64(cap(data)))
}

func (c *Cache) link(it *item, data []byte, size int64) {
	if it.next != nil {
		c.unlink(it)
	}
	it.data.Store(&data)
	it.size = size + itemOverhead
	it.prev, it.next = &c.ring, c.ring.next
	it.prev.next, it.next.prev = it, it
	c.size += it.size
	c.evict(it)
}

// evict removes items until the cache is within its limit. It keeps newest, which the
// caller is about to use.
func (c *Cache) evict(newest *item) {
	for limit := c.limit.bytes(); c.size > limit; {
		it := c.ring.prev
		if it == newest || it == &c.ring {
			return
		}
		if it.used.Swap(false) {
			it.prev.next, it.next.prev = it.next, it.prev
			it.prev, it.next = &c.ring, c.ring.next
			it.prev.next, it.next.prev = it, it
			continue
		}
		c.unlink(it)
	}
}

func (c *Cache) unlink(it *item) {
	it.prev.next, it.next.prev = it.next, it.prev
	it.prev, it.next = nil, nil
	it.data.Store(nil)
	c.size -= it.size
	if it.key.log != nil {
		delete(c.blocks, it.key)
	}
}

// remove drops an item that is no longer needed.
func (c *Cache) remove(it *item) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if it.next != nil {
		c.unlink(it)
	}
}

// block returns a cached block, or calls read and caches the result. Concurrent misses
// of one block may each call read.
func (c *Cache) block(key blockKey, read func() ([]byte, error)) ([]byte, error) {
	if it, data := c.find(key); it != nil {
		return data, nil
	}
	data, err := read()
	if err != nil {
		return nil, err
	}
	c.add(key, &blockItem{}, data, int64(cap(data)))
	return data, nil
}

// page returns a cached, decoded index page, or calls read and caches the result.
func (c *Cache) page(key blockKey, read func() ([]segment.Entry, error)) ([]segment.Entry, error) {
	if it, _ := c.find(key); it != nil {
		return it.entries, nil
	}
	entries, err := read()
	if err != nil {
		return nil, err
	}
	c.add(key, &blockItem{entries: entries}, nil, int64(cap(entries))*int64(unsafe.Sizeof(segment.Entry{})))
	return entries, nil
}

// find returns the item with a key and its bytes, or nil.
func (c *Cache) find(key blockKey) (*blockItem, []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if it := c.blocks[key]; it != nil {
		return it, it.get()
	}
	return nil, nil
}

// add stores an item, unless a concurrent reader has already stored an item with the key.
func (c *Cache) add(key blockKey, it *blockItem, data []byte, size int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.blocks[key] == nil {
		c.limit.recordMiss(key, size)
		it.key = key
		c.blocks[key] = it
		c.link(&it.item, data, size)
	}
}

// recordMiss records that a body was read from its Source.
func (c *Cache) recordMiss(b *Body, kind blockKind) {
	c.mu.Lock()
	defer c.mu.Unlock()

	key := blockKey{log: b.log, kind: kind, index: b.index}
	if b.packed != nil {
		key.pos = int64(b.packed.off)
	}
	c.limit.recordMiss(key, int64(b.size))
}

// forget drops all blocks of a closed log.
func (c *Cache) forget(l *Log) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for key, it := range c.blocks {
		if key.log == l {
			c.unlink(&it.item)
		}
	}
}
