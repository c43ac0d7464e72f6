package dedup

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement/internal/entry"
)

// Bounds of what is remembered of the ids of messages.
const (
	idsInPartition = 100_000
	idsInGroup     = 1 << 20 // about 90 MB of memory
	idsSwept       = 16      // that are too old go at once

	firstIDs = 8   // room of the first chunk of a partition
	chunkIDs = 512 // and of the largest
)

// notedID is an id and when it was noted, in ms by the times of the entries.
type NotedID struct {
	Id   kernel.DedupID
	Time int64
}

// idWindow is the ids of one partition. The chunks have them as they were noted, are
// only appended to and cut off in front: what a checkpoint has taken of them stays as
// it is.
type idWindow struct {
	part       entry.PartitionID
	at         map[kernel.DedupID]int64 // time that each was last noted
	chunks     [][]NotedID              // oldest first
	head       int                      // gone from the first chunk
	len        int
	prev, next *idWindow // ring of those that have any
}

// idWindows remember the ids of messages, by partition. They are part of the machine's
// state, so that every replica recognises the same repeats: whatever changes them
// is a matter of the log. An id too old goes when the next comes to its partition, or
// an entry later in its turn (sweep).
type IDTable struct {
	windows                   map[entry.PartitionID]*idWindow
	keep                      func(entry.PartitionID) int64
	ring                      idWindow // root: next is swept next
	Len                       int
	MaxPerPartition, MaxTotal int // bounds
}

// Init empties the table. keep returns a partition's deduplication window in
// milliseconds; 0 disables deduplication.
func (x *IDTable) Init(keep func(entry.PartitionID) int64) {
	x.windows, x.keep = make(map[entry.PartitionID]*idWindow), keep
	x.ring.prev, x.ring.next = &x.ring, &x.ring
	x.MaxPerPartition, x.MaxTotal = idsInPartition, idsInGroup
}

// repeated says whether the message with an id is in the partition, as far as is
// remembered; if not, it is noted: the caller appends it.
func (x *IDTable) Seen(p entry.PartitionID, id kernel.DedupID, now int64) bool {
	keep := x.keep(p)
	if keep == 0 {
		return false
	}
	w := x.windows[p]
	if w.has(id, now-keep) {
		return true
	}
	if w != nil {
		x.age(w, now-keep)
	}
	x.makeRoom(x.windows[p])
	if w = x.windows[p]; w == nil {
		w = x.open(p)
	}
	w.note(NotedID{id, now})
	x.Len++
	return false
}

// open begins to remember ids of a partition.
func (x *IDTable) open(p entry.PartitionID) *idWindow {
	w := &idWindow{part: p, at: make(map[kernel.DedupID]int64)}
	x.windows[p] = w
	x.enter(w)
	return w
}

// has says whether an id was noted at from or later. w may be nil.
func (w *idWindow) has(id kernel.DedupID, from int64) bool {
	if w == nil {
		return false
	}
	at, ok := w.at[id]
	return ok && at >= from
}

// note adds an id at the end.
func (w *idWindow) note(n NotedID) {
	last := len(w.chunks) - 1
	if last < 0 || len(w.chunks[last]) == cap(w.chunks[last]) {
		size := firstIDs
		if last >= 0 {
			size = min(2*cap(w.chunks[last]), chunkIDs)
		}
		w.chunks = append(w.chunks, make([]NotedID, 0, size))
		last++
	}
	w.chunks[last] = append(w.chunks[last], n)
	w.at[n.Id] = n.Time
	w.len++
}

// oldest returns the id noted first; there is one.
func (w *idWindow) oldest() *NotedID { return &w.chunks[0][w.head] }

// makeRoom forgets an id if there are too many: of w if it has any, else of the one whose
// turn it is, so that nobody makes others forget theirs. w may be nil.
func (x *IDTable) makeRoom(w *idWindow) {
	switch {
	case x.Len < x.MaxTotal && (w == nil || w.len < x.MaxPerPartition):
	case w != nil:
		x.forget(w)
	default:
		x.forget(x.ring.next)
	}
}

// age forgets what was noted before from, some of it.
func (x *IDTable) age(w *idWindow, from int64) {
	for n := 0; n < idsSwept && w.len > 0 && w.oldest().Time < from; n++ {
		x.forget(w)
	}
}

// forget forgets the oldest id of w. The last one takes w along.
func (x *IDTable) forget(w *idWindow) {
	n := w.oldest()
	if w.at[n.Id] == n.Time { // else it was too old when it came again
		delete(w.at, n.Id)
	}
	x.Len--
	w.len--
	if w.len == 0 {
		x.leave(w)
		delete(x.windows, w.part)
		return
	}
	if w.head++; w.head == len(w.chunks[0]) {
		w.chunks[0] = nil
		w.chunks, w.head = w.chunks[1:], 0
	}
}

// sweep is called for every entry: what is too old goes, a little at a time, also
// where nothing comes any more.
func (x *IDTable) Sweep(now int64) {
	w := x.ring.next
	if w == &x.ring {
		return
	}
	if x.age(w, now-x.keep(w.part)); w.len > 0 {
		x.leave(w)
		x.enter(w)
	}
}

// drop forgets the ids of a partition.
func (x *IDTable) Drop(p entry.PartitionID) {
	if w := x.windows[p]; w != nil {
		x.leave(w)
		x.Len -= w.len
		delete(x.windows, p)
	}
}

// enter puts w where its turn comes last.
func (x *IDTable) enter(w *idWindow) {
	w.prev, w.next = x.ring.prev, &x.ring
	w.prev.next, w.next.prev = w, w
}

func (x *IDTable) leave(w *idWindow) {
	w.prev.next, w.next.prev = w.next, w.prev
	w.prev, w.next = nil, nil
}

// Contains reports whether id is within the partition's window at time now.
func (x *IDTable) Contains(p entry.PartitionID, id kernel.DedupID, now int64) bool {
	keep := x.keep(p)
	return keep > 0 && x.windows[p].has(id, now-keep)
}
