package store

import (
	"iter"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/sharegroup"
)

// This file has the sums that length limits use. Dropping the head, refusing a publish and Replica.Room all ask it.
//
// A record counts while it is ready, delayed, or behind an earlier record. A held record does not count, nor does a dead
// letter that waits without AtLeastOnce. The records from an open transaction on count as soon as they are stored, but
// cannot be dropped before it ends.
//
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

// length returns how many stable records of a group count against a length limit.
func (sg *shareGroup) length() int64 {
	n := sg.limitedDeadLetters()
	for _, w := range sg.windows {
		n += w.length()
	}
	return n
}

// limitedDeadLetters returns how many pending dead letters count against a length limit.
func (sg *shareGroup) limitedDeadLetters() int64 {
	if !sg.limitsDeadLetters() {
		return 0
	}
	return sg.waitingDead()
}

// limitsDeadLetters reports whether pending dead letters count against the length limits. Dropping the head would only make
// more of them.
func (sg *shareGroup) limitsDeadLetters() bool {
	return sg.limits.AtLeastOnce && sg.limits.Overflow != kernel.DropHead
}

// lengthBytes returns the payload size of the records that length counts.
func (sg *shareGroup) lengthBytes() int64 {
	n := sg.deadLetterBytes
	for _, w := range sg.windows {
		n += w.lengthBytes()
	}
	return n
}

// lengthBytes returns the payload size of a window's available and waiting records.
func (w *window) lengthBytes() (n int64) {
	if !w.Leading() {
		return 0
	}
	if w.Waiting() > 0 && !w.hasCopies() {
		n = w.WaitingBytes(func(offset int64) int64 { return w.measured(w.known).size(offset, offset) })
	}
	s := w.measured(w.known)
	for sp := range w.droppable() {
		n += s.size(sp.First, sp.Last)
	}
	return n
}

// accountedEnd returns the offset from which each further offset of the log adds one to the length.
func (w *window) accountedEnd() int64 { return w.known + w.part.excludedAhead() }

// bytesAhead returns the payload size of the records between those that the window knows and end.
func (w *window) bytesAhead(end int64) int64 {
	s := w.measured(max(end, w.known))
	return s.to(end) - s.to(w.known)
}

// measuring reports whether the sizes of some records are not known yet.
func (sg *shareGroup) measuring() bool {
	return slices.ContainsFunc(sg.windows, func(w *window) bool { return w.sizes != nil && w.sizes.partial })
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
