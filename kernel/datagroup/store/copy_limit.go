package store

import (
	"iter"

	"github.com/trivium-mq/trivium/sharegroup"
)

// A partition may begin with records that were copied from another broker; see Replica.Copy. A length limit counts only
// the records after them, and drops no copied record. The copied offsets have gaps, so their number is unknown, and no
// publisher has put those records into the queue.

// hasCopies reports whether a window may have copied records that are available or waiting.
func (w *window) hasCopies() bool {
	if w.AckFloor() >= w.part.CopiedEnd() {
		return false
	}
	oldest, ok := w.Oldest()
	return !ok || oldest < w.part.CopiedEnd()
}

// length returns how many records of a window count against a length limit.
func (w *window) length() (n int64) {
	if !w.hasCopies() {
		return w.Ready() + w.Delayed()
	}
	for sp := range w.QueuedFrom(w.part.CopiedEnd()) {
		n += sp.Len()
	}
	return n
}

// length returns how many records of a group count against a length limit.
func (sg *shareGroup) length() (n int64) {
	for _, w := range sg.windows {
		n += w.length()
	}
	return n
}

// droppable yields the available records that count against a byte limit. If the window has copies, it also
// yields the waiting ones.
func (w *window) droppable() iter.Seq[sharegroup.Span] {
	if w.hasCopies() {
		return w.QueuedFrom(w.part.CopiedEnd())
	}
	return w.Available()
}

// evict drops up to n records from the head of those that count against a length limit.
//
// With order by key, the head is the oldest record, and not the next one to be delivered. Otherwise the records behind one
// blocked key would fill the queue, and those of all other keys would be dropped.
func (sg *shareGroup) evict(w *window, n int64) int64 {
	switch {
	case w.hasCopies():
		return w.EvictFrom(w.part.CopiedEnd(), n, sharegroup.MaxLen)
	case sg.policy.OrderBy != "":
		return w.EvictOldest(sharegroup.MaxOffset, n, sharegroup.MaxLen)
	}
	return w.EvictHead(n, sharegroup.MaxLen)
}

// measuredFrom returns the first offset whose size may count against a byte limit.
func (w *window) measuredFrom() int64 { return max(w.AckFloor(), w.part.CopiedEnd()) }
