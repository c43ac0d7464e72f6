package store

import (
	"math"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/sharegroup"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/record"
)

// A priority queue is an ordinary log, so Kafka reads it in publish order. The leader reads each record's priority
// header once and indexes it in the share group, which is called ranking the record. The index is not persisted: a new
// leader rebuilds it from the unsettled records, in steps, before it delivers.

const (
	// rankBudget bounds the bytes that one group reads for its index per shard step. Each record is charged rankOverhead
	// bytes on top of its size.
	rankBudget   = 4 << 20
	rankOverhead = 128

	// highestNormal is the highest priority that a quorum queue treats as normal.
	highestNormal = 4
)

// levelOf returns a record's priority level in a group.
func (sg *shareGroup) levelOf(v *record.View) int {
	priority := parsePriority(priorityHeader(v))
	switch {
	case !sg.limits.Quorum:
		return priority
	case priority > highestNormal:
		return 1
	}
	return 0
}

// priorityHeader returns the value of a record's priority under either name, or nil.
func priorityHeader(v *record.View) []byte {
	value, ok := v.Header(kernel.HeaderPriority)
	if !ok {
		value, _ = v.Header(kernel.HeaderPriorityAlias)
	}
	return value
}

// parsePriority parses a decimal number from 0 to 255. Anything else is priority 0.
func parsePriority(value []byte) (n int) {
	for _, c := range value {
		n = n*10 + int(c-'0')
		if c < '0' || c > '9' || n > math.MaxUint8 {
			return 0
		}
	}
	return n
}

// mayPrioritize reports whether unsettled records of a window can have priorities.
func (sg *shareGroup) mayPrioritize(w *window) bool {
	return sg.policy.Levels > 0 && w.part.Prioritized.Load() > w.AckFloor()
}

// rank extends a group's priority index within the step's budget, and queues the group
// again if records remain.
func (s *shard) rank(sg *shareGroup) (progressed bool) {
	for _, w := range sg.windows {
		if _, unranked := w.Unranked(); !unranked {
			continue
		}
		progressed = true
		s.rankBelow(sg, w, math.MaxInt64, rankBudget)
		if _, unranked := w.Unranked(); unranked {
			s.queue(sg)
		}
	}
	return progressed
}

// rankBelow indexes a window's records below an offset, reading up to budget bytes.
func (s *shard) rankBelow(sg *shareGroup, w *window, below int64, budget int) {
	defer w.releasePeek()
	for ; budget > 0; budget -= rankOverhead {
		next, unranked := w.Unranked()
		if !unranked || next >= below {
			return
		}

		if w.peekCursor == nil {
			w.peekCursor = w.part.Log.Cursor()
		}
		w.peekCursor.SeekTo(next)

		switch v, err := w.peekCursor.Next(); {
		case sg.stallForRead(w, err):
			return
		case err != nil: // delivery discards the records
			last := undecodableEnd(err, next)
			for ; unranked && next <= last; next, unranked = w.Unranked() {
				w.Rank(0)
			}
		case v == nil:
			w.Hole(next, w.known-1)
		case v.Offset > next:
			w.Hole(next, v.Offset-1)
		default:
			w.Rank(sg.levelOf(v))
			budget -= v.Size
		}
	}
}

// reacquire gives a record back to a consumer with sharegroup.Group.Reacquire. It first indexes the earlier records,
// which would otherwise lose their priorities.
func (s *shard) reacquire(sg *shareGroup, id sharegroup.ConsumerID, at kernel.RecordID) bool {
	if w := sg.window(at.Partition); w != nil {
		s.rankBelow(sg, w, at.Offset+1, math.MaxInt)
	}
	return sg.group.Reacquire(id, at.Partition, at.Offset)
}

// cursorFor returns the cursor that reaches an offset fastest. Weighted priorities
// alternate between two places in the log, so they use two cursors.
func (w *window) cursorFor(offset int64, alternating bool) *log.Cursor {
	if alternating && w.cursor != nil && (offset < w.cursor.Offset() || offset > w.cursor.Offset()+pumpBudget) {
		w.cursor, w.otherCursor = w.otherCursor, w.cursor
	}
	if w.cursor == nil {
		w.cursor = w.part.Log.Cursor()
	}
	return w.cursor
}
