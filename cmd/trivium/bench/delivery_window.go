package bench

import (
	"slices"
	"sync"
	"time"
)

// deliveryWindow limits each publisher to a number of messages that are not yet acknowledged, or have not yet reached all
// their subscribers. A publisher with QoS 0 would otherwise outrun the subscribers, and the broker would discard messages.
// A copy stands for the subscribers that together get each message once.
//
// It is safe for concurrent use. Its methods take whole reads and writes, so that the client stays faster than the broker.
type deliveryWindow struct {
	size     uint64
	latency  histogram // of the oldest message in each read
	progress completion

	mu         sync.Mutex
	publishers []liveCounts
	copies     []*receivedSet
	closed     error
}

// liveCounts counts the messages of one publisher.
type liveCounts struct {
	sent, acknowledged uint64
	delivered          []uint64 // for each copy
	changed            *sync.Cond
}

func (c *liveCounts) open() uint64 {
	return c.sent - min(c.acknowledged, slices.Min(c.delivered), c.sent)
}

// arrival is the header of a delivered message.
type arrival struct {
	publisher uint32
	seq       uint64
	sent      int64
}

func newDeliveryWindow(publishers, copies, size int) *deliveryWindow {
	w := &deliveryWindow{size: uint64(size)}
	for range publishers {
		w.publishers = append(w.publishers, liveCounts{delivered: make([]uint64, copies), changed: sync.NewCond(&w.mu)})
	}
	for range copies {
		w.copies = append(w.copies, newReceivedSet(publishers))
	}
	return w
}

// take waits until a publisher may send, and returns the first sequence number and the count, which is at most limit.
// awaitsAcks says whether the broker acknowledges these messages. The error is that of close.
func (w *deliveryWindow) take(publisher, limit int, awaitsAcks bool) (first uint64, n int, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()

	c := &w.publishers[publisher]
	for w.closed == nil && c.open() >= w.size {
		c.changed.Wait()
	}
	if w.closed != nil {
		return 0, 0, w.closed
	}

	first, n = c.sent, min(limit, int(w.size-c.open()))
	c.sent += uint64(n)
	if !awaitsAcks {
		c.acknowledged = c.sent
	}
	return first, n, nil
}

// acknowledged counts n publishes that the broker has acknowledged.
func (w *deliveryWindow) acknowledged(publisher, n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.publishers[publisher].acknowledged += uint64(n)
	w.publishers[publisher].changed.Signal()
}

// delivered counts the messages of one read.
func (w *deliveryWindow) delivered(copyNumber int, arrivals []arrival) {
	if len(arrivals) == 0 {
		return
	}
	arrived := now()
	w.progress.last.Store(arrived)
	w.latency.addN(time.Duration(arrived-arrivals[0].sent), uint64(len(arrivals)))

	w.mu.Lock()
	defer w.mu.Unlock()
	set := w.copies[copyNumber]
	distinct := set.total()
	for _, a := range arrivals {
		if total := set.receive(a.publisher, a.seq); total > distinct {
			distinct = total
			w.publishers[a.publisher].delivered[copyNumber]++
		}
	}
	for i := range w.publishers {
		if c := &w.publishers[i]; c.open() < w.size {
			c.changed.Signal()
		}
	}
}

// drain waits until all messages of a publisher are acknowledged and delivered. The error is that of close.
func (w *deliveryWindow) drain(publisher int) error {
	w.mu.Lock()
	defer w.mu.Unlock()

	c := &w.publishers[publisher]
	for c.open() > 0 {
		if w.closed != nil {
			return w.closed
		}
		c.changed.Wait()
	}
	return nil
}

// close ends all waits with err, which must not be nil. Only the first call has an effect.
func (w *deliveryWindow) close(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.closed == nil {
		w.closed = err
	}
	for i := range w.publishers {
		w.publishers[i].changed.Signal()
	}
}

// result returns the counts of the run. A message with QoS 0 counts as confirmed once it is sent.
func (w *deliveryWindow) result() Result {
	w.mu.Lock()
	defer w.mu.Unlock()

	res := Result{Checked: true}
	var confirmed []uint64
	for _, c := range w.publishers {
		res.Published += c.sent
		res.Confirmed += c.acknowledged
		confirmed = append(confirmed, c.acknowledged)
	}
	for _, set := range w.copies {
		received, duplicates, lost := set.result(confirmed)
		res.Received += received
		res.Duplicates += duplicates
		res.Lost += lost
	}
	return res
}
