package log

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/storage/record"
)

// A Cursor keeps its current batch between two reads, so that it does not decompress the batch again for each record.
// But a batch may expand to 64 MiB, a node may have a million cursors, and the owner of a cursor may never read again.
//
// A cursor therefore reaches such a batch only through a slot that other goroutines may clear. A cursor that finds its
// slot empty reads the batch again, usually from the Cache. Nobody waits for memory, and the records that a cursor has
// returned stay valid, because clearing a slot changes no bytes.
//
// These invariants hold:
//
//   - The batches in all slots are within the limit, or they are one batch. A batch in several slots counts once.
//   - The slot of a cursor that has not read for idleRelease is empty.
const (
	idleRelease = time.Second
	// idleSweeps is the number of times that the slots are examined within idleRelease.
	idleSweeps = 4
)

// DefaultReaderBytes is the default limit of the batches that the cursors of a Cache hold.
const DefaultReaderBytes = 256 << 20

// heldBatch is the position of one cursor in a batch.
type heldBatch struct {
	// These belong to the cursor.
	it    record.Iter
	block []byte // see walker.block

	memory     batchMemory
	idleSweeps atomic.Int32 // since the last read
}

// batchMemory identifies the bytes that a heldBatch keeps in memory.
type batchMemory struct {
	first *byte
	size  int
}

func memoryOf(data []byte) batchMemory {
	if len(data) == 0 {
		return batchMemory{}
	}
	return batchMemory{&data[0], cap(data)}
}

// batchSlot is where a cursor keeps its heldBatch. Only heldBatches stores to it.
type batchSlot struct{ atomic.Pointer[heldBatch] }

// heldBatches tracks the slots that are not empty. It is safe for concurrent use.
type heldBatches struct {
	mu       sync.Mutex
	limit    int64
	bytes    int64
	slots    map[*batchSlot]struct{}
	holders  map[batchMemory]int // the number of slots with each batch
	sweeping bool                // a timer will call sweep
}

// LimitReaders sets the most bytes that the cursors of all logs of c hold together, in addition to the cached data. One
// batch may exceed it. 0 means DefaultReaderBytes.
func (c *Cache) LimitReaders(bytes int64) {
	if bytes <= 0 {
		bytes = DefaultReaderBytes
	}

	c.held.mu.Lock()
	defer c.held.mu.Unlock()
	c.held.limit = bytes
}

// hold puts a batch into a slot, and empties other slots while the limit is exceeded.
func (h *heldBatches) hold(slot *batchSlot, batch *heldBatch) {
	h.mu.Lock()
	defer h.mu.Unlock()

	h.empty(slot)
	slot.Store(batch)
	h.slots[slot] = struct{}{}
	h.holders[batch.memory]++
	if h.holders[batch.memory] == 1 {
		h.bytes += int64(batch.memory.size)
	}

	// The order is random. Cursors take turns, so the one that has read least recently is the next to need its batch.
	for other := range h.slots {
		if h.bytes <= h.limit || len(h.holders) == 1 {
			break
		}
		if other.Load().memory != batch.memory {
			h.empty(other)
		}
	}

	if !h.sweeping {
		h.sweeping = true
		time.AfterFunc(idleRelease/idleSweeps, h.sweep)
	}
}

// release empties a slot.
func (h *heldBatches) release(slot *batchSlot) {
	if slot.Load() == nil {
		return
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	h.empty(slot)
}

// empty is release for a caller that holds mu.
func (h *heldBatches) empty(slot *batchSlot) {
	batch := slot.Swap(nil)
	if batch == nil {
		return
	}

	delete(h.slots, slot)
	h.holders[batch.memory]--
	if h.holders[batch.memory] == 0 {
		delete(h.holders, batch.memory)
		h.bytes -= int64(batch.memory.size)
	}
}

// sweep empties the slots of idle cursors.
func (h *heldBatches) sweep() {
	h.mu.Lock()
	defer h.mu.Unlock()

	for slot := range h.slots {
		if slot.Load().idleSweeps.Add(1) >= idleSweeps {
			h.empty(slot)
		}
	}

	h.sweeping = len(h.slots) > 0
	if h.sweeping {
		time.AfterFunc(idleRelease/idleSweeps, h.sweep)
	}
}
