package status

import (
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
)

const (
	// queueHistorySpans is how many spans, of 56 bytes each, a node keeps in total. They are divided equally among the
	// queues whose counts change, with at least minQueueSpans and at most maxQueueSpans for each.
	queueHistorySpans = 400_000
	minQueueSpans     = 4
	maxQueueSpans     = 240
	historySeconds    = uint32(historyLength / time.Second)
)

// queueCounts holds the figures of a queue's history. Totals instead of rates keep the averages
// exact when spans are dropped.
type queueCounts struct{ ready, unacked, published, delivered, settled, rejected int64 }

func newQueueCounts(c *counts) queueCounts {
	return queueCounts{
		ready:     c[statuspb.Ready],
		unacked:   c[statuspb.Unacked],
		published: c[statuspb.Published],
		delivered: c[statuspb.Delivered],
		settled:   c[statuspb.Settled],
		rejected:  c[statuspb.Rejected],
	}
}

// span is a run of equal samples. Times are in Unix seconds.
type span struct {
	first, last uint32
	queueCounts
}

// queueHistory holds the last hour of the share groups of one leader. An idle queue takes one span,
// and an unused one none. The zero value is ready to use, and it is safe for concurrent use.
type queueHistory struct {
	mu       sync.Mutex
	queues   map[store.ShareGroupID][]span // oldest first
	previous uint32                        // time of the last finished round
	perQueue int                           // limit of spans, or 0 before the first round has finished
}

// record adds the sample of a queue in the current round.
func (h *queueHistory) record(id store.ShareGroupID, now time.Time, current queueCounts) {
	h.mu.Lock()
	defer h.mu.Unlock()

	at := uint32(now.Unix())
	spans := h.queues[id]
	n := len(spans)
	limit := max(h.perQueue, minQueueSpans)
	switch {
	case n == 0 && current == queueCounts{}:
		return
	case n == 0 && h.previous != 0:
		spans = []span{{first: h.previous, last: h.previous}, {at, at, current}}
	case n > 0 && spans[n-1].queueCounts == current:
		spans[n-1].last = at
	case n > 1 && spans[n-1].last-spans[n-2].last < historySeconds/uint32(limit-2):
		spans[n-1] = span{at, at, current}
	default:
		spans = append(spans, span{at, at, current})
	}

	if h.queues == nil {
		h.queues = map[store.ShareGroupID][]span{}
	}
	h.queues[id] = trimSpans(spans, at, limit)
}

// trimSpans drops the spans that ended before the last hour. If more than limit are left, it drops
// every second one.
func trimSpans(spans []span, now uint32, limit int) []span {
	old := 0
	for spans[old].last+historySeconds < now {
		old++
	}

	spans = slices.Delete(spans, 0, old)
	for len(spans) > limit {
		kept := 0
		for i := range spans {
			if i%2 == 0 || i == len(spans)-1 {
				spans[kept] = spans[i]
				kept++
			}
		}
		spans = spans[:kept]
	}
	if cap(spans) > 2*len(spans) {
		return slices.Clone(spans)
	}
	return spans
}

// finishRound forgets the queues that the round at now did not record, and divides budget spans
// among those that change.
func (h *queueHistory) finishRound(now time.Time, budget int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.previous = uint32(now.Unix())
	changing := 1
	for id, spans := range h.queues {
		if spans[len(spans)-1].last != h.previous {
			delete(h.queues, id)
		} else if len(spans) > 1 {
			changing++
		}
	}
	h.perQueue = min(max(budget/changing, minQueueSpans), maxQueueSpans)
}

// points returns the history of a queue, followed by its current counts.
func (h *queueHistory) points(id store.ShareGroupID, now time.Time, current queueCounts) (points []*statuspb.QueuePoint) {
	start := now.Add(-historyLength).UnixMilli()
	add := func(ms int64, c queueCounts) {
		ms = max(ms, start)
		if len(points) == 0 || ms > points[len(points)-1].Time {
			points = append(points, &statuspb.QueuePoint{
				Time:      ms,
				Ready:     c.ready,
				Unacked:   c.unacked,
				Published: c.published,
				Delivered: c.delivered,
				Settled:   c.settled,
				Rejected:  c.rejected,
			})
		}
	}

	h.mu.Lock()
	defer h.mu.Unlock()

	spans := h.queues[id]
	if len(spans) == 0 && h.previous != 0 {
		add(int64(h.previous)*1000, queueCounts{})
	}
	for _, s := range spans {
		add(int64(s.first)*1000, s.queueCounts)
		add(int64(s.last)*1000, s.queueCounts)
	}
	add(now.UnixMilli(), current)
	return points
}
