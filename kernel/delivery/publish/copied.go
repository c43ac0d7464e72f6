package publish

import (
	"fmt"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/storage/record"
)

// minCopied is how many batches copiedBatches remembers at least.
const minCopied = 16384

// batchID identifies a stored batch. A partition gives a retry the offset of the original.
type batchID struct {
	partition datagroup.Partition
	offset    int64
}

// copyID returns the deduplication ID of the copies of an idempotent producer's batch. It includes
// the producer's fields, because a recovered data group may assign an offset again.
func copyID(id batchID, batch []byte) kernel.DedupID {
	return kernel.NewDedupID(fmt.Appendf(nil, "%x %d %d %d %d %d", id.partition.Topic[:], id.partition.Index, id.offset,
		record.ProducerID(batch), record.ProducerEpoch(batch), record.BaseSequence(batch)))
}

// copiedBatches holds the latest batches of idempotent producers whose copies are all stored, so
// that a retry through this node is not copied again. It is safe for concurrent use.
type copiedBatches struct {
	mu           sync.Mutex
	newer, older map[batchID]struct{}
}

func (c *copiedBatches) add(id batchID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.newer == nil || len(c.newer) == minCopied {
		c.older = c.newer
		c.newer = make(map[batchID]struct{})
	}
	c.newer[id] = struct{}{}
}

func (c *copiedBatches) has(id batchID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, newer := c.newer[id]
	_, older := c.older[id]
	return newer || older
}
