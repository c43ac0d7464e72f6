package status

import (
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel/datagroup/store"
)

func TestQueueHistoryKeepsAnHourWithinItsBudget(t *testing.T) {
	const busy, idle, unused, budget = 50, 51, 52, 1000
	var h queueHistory
	now := time.Unix(1_700_000_000, 0)
	var total int64
	for range 2 * historyLength / sampleEvery {
		now = now.Add(sampleEvery)
		total += 50
		for id := range store.ShareGroupID(busy) {
			h.record(id, now, queueCounts{published: total})
		}
		h.record(idle, now, queueCounts{ready: 7})
		h.record(unused, now, queueCounts{})
		h.finishRound(now, budget)
	}

	spans := 0
	for _, list := range h.queues {
		spans += len(list)
	}
	if spans > budget || len(h.queues[idle]) != 1 || h.queues[unused] != nil {
		t.Errorf("got %d spans, %d of the idle queue and %d of the unused one; want at most %d, 1 and 0",
			spans, len(h.queues[idle]), len(h.queues[unused]), budget)
	}

	points := h.points(0, now, queueCounts{published: total})
	first, last := points[0], points[len(points)-1]
	covered := time.Duration(last.Time-first.Time) * time.Millisecond
	if rate := float64(last.Published-first.Published) / covered.Seconds(); len(points) < 10 ||
		covered < 50*time.Minute || covered > time.Hour || rate != 10 {
		t.Errorf("got %d points over %v at %v/s, want at least 10 over about an hour at 10/s", len(points), covered, rate)
	}

	h.finishRound(now.Add(sampleEvery), budget)
	if len(h.queues) != 0 {
		t.Errorf("histories of deleted queues: got %d, want 0", len(h.queues))
	}
}
