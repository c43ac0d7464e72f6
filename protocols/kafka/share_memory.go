package kafka

import (
	"context"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// shareCopies is how many copies of a record a ShareFetch holds: in the batch that is built, in the finished batches and in
// the encoded response.
const shareCopies = 3

// shareMemory reserves the memory of one ShareFetch before it takes records. A record that finds none stays available to
// the group, and does not count as delivered. The topics of the fetch may call reserve concurrently.
type shareMemory struct {
	claim   *datagroup.FetchClaim
	refused chan struct{} // has a value after a first record has found no memory

	mu        sync.Mutex
	bytes     int  // of the records that have memory
	isWaiting bool // the connection is in the queue for memory
}

func (m *shareMemory) init(claim *datagroup.FetchClaim) {
	m.claim = claim
	m.refused = make(chan struct{}, 1)
}

// reserve returns how many of the first records of a batch fit into limit bytes and have memory. If isFirst is set, the
// first record may exceed limit, and the connection queues for its memory if necessary. reserve does not block.
func (m *shareMemory) reserve(batch []kernel.Delivery, limit int, isFirst bool) int {
	if isFirst {
		limit = max(limit, batch[0].Record.Size)
	}
	_, wanted := countWithin(batch, limit)

	m.mu.Lock()
	defer m.mu.Unlock()
	own := m.claim.Own

	granted := own.Grow(shareCopies*(m.bytes+wanted), account.SmallMessage)/shareCopies - m.bytes
	n, size := countWithin(batch, min(limit, granted))
	m.bytes += size
	own.Set(shareCopies * m.bytes)
	if n > 0 || !isFirst {
		return n
	}

	m.isWaiting = !m.claim.Reserve(shareCopies * batch[0].Record.Size)
	if m.isWaiting {
		wakeup.Signal(m.refused)
		return 0
	}
	m.bytes += batch[0].Record.Size
	return 1
}

// countWithin returns the number and the size of the first records of a batch that fit into limit bytes.
func countWithin(batch []kernel.Delivery, limit int) (n, size int) {
	for ; n < len(batch) && size+batch[n].Record.Size <= limit; n++ {
		size += batch[n].Record.Size
	}
	return n, size
}

// await waits for the connection's turn, if a record has found no memory. The fetch must have no records, and none of its
// topics may be fetching.
func (m *shareMemory) await(ctx context.Context) {
	if !m.isWaiting {
		return
	}
	m.isWaiting = false

	select {
	case <-m.claim.Ready():
	case <-ctx.Done():
	}
	select {
	case <-m.refused:
	default:
	}
}
