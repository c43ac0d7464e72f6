// Package dedup detects duplicate publishes by deduplication ID and by Kafka producer
// sequence. Its tables are replicated state and are not safe for concurrent use.
package dedup

import (
	"encoding/binary"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
)

// Limits on stored deduplication IDs.
const (
	idsInPartition = 100_000
	idsInGroup     = 1 << 20 // about 90 MB of memory
	idsSwept       = 16      // expired IDs removed per step

	firstIDs = 8   // capacity of a partition's first chunk
	chunkIDs = 512 // capacity of the largest chunk
)

// TimedID is a deduplication ID with its log time in milliseconds.
type TimedID struct {
	Id   kernel.DedupID
	Time int64
}

// idWindow holds one partition's IDs in arrival order. Chunks are only appended to and
// dropped from the front, so snapshots can share them.
type idWindow struct {
	part       entry.PartitionID
	at         map[kernel.DedupID]int64 // last time each ID was seen
	chunks     [][]TimedID              // oldest first
	head       int                      // entries removed from the first chunk
	len        int
	prev, next *idWindow // ring of non-empty windows
}

// IDTable holds deduplication IDs by partition. It is replicated state, changed only by
// log entries, so every replica detects the same duplicates. Expired IDs are removed on
// the partition's next insert or by Sweep.
type IDTable struct {
	windows                   map[entry.PartitionID]*idWindow
	keep                      func(entry.PartitionID) int64
	ring                      idWindow // sentinel of the ring; ring.next is swept next
	Len                       int
	MaxPerPartition, MaxTotal int // bounds
}

// Init empties the table. keep returns a partition's deduplication window in
// milliseconds; 0 disables deduplication.
func (t *IDTable) Init(keep func(entry.PartitionID) int64) {
	t.windows, t.keep = make(map[entry.PartitionID]*idWindow), keep
	t.ring.prev, t.ring.next = &t.ring, &t.ring
	t.MaxPerPartition, t.MaxTotal = idsInPartition, idsInGroup
}

// Seen reports whether id is a duplicate in the partition. If not, it records the ID,
// and the caller must append the message.
func (t *IDTable) Seen(p entry.PartitionID, id kernel.DedupID, now int64) bool {
	keep := t.keep(p)
	if keep == 0 {
		return false
	}

	w := t.windows[p]
	if w.has(id, now-keep) {
		return true
	}

	if w != nil {
		t.expire(w, now-keep)
	}
	t.evict(t.windows[p])
	w = t.windows[p]
	if w == nil {
		w = t.open(p)
	}
	w.note(TimedID{id, now})
	t.Len++
	return false
}

// open creates a partition's window.
func (t *IDTable) open(p entry.PartitionID) *idWindow {
	w := &idWindow{part: p, at: make(map[kernel.DedupID]int64)}
	t.windows[p] = w
	t.enter(w)
	return w
}

// has reports whether an id was noted at from or later. w may be nil.
func (w *idWindow) has(id kernel.DedupID, from int64) bool {
	if w == nil {
		return false
	}
	at, ok := w.at[id]
	return ok && at >= from
}

// note adds an id at the end.
func (w *idWindow) note(n TimedID) {
	last := len(w.chunks) - 1
	if last < 0 || len(w.chunks[last]) == cap(w.chunks[last]) {
		size := firstIDs
		if last >= 0 {
			size = min(2*cap(w.chunks[last]), chunkIDs)
		}
		w.chunks = append(w.chunks, make([]TimedID, 0, size))
		last++
	}
	w.chunks[last] = append(w.chunks[last], n)
	w.at[n.Id] = n.Time
	w.len++
}

// oldest returns the ID that was noted first. The window must not be empty.
func (w *idWindow) oldest() *TimedID { return &w.chunks[0][w.head] }

// evict removes one ID if a limit is reached. It prefers w, which may be nil, so that a
// busy partition does not evict the IDs of others.
func (t *IDTable) evict(w *idWindow) {
	switch {
	case t.Len < t.MaxTotal && (w == nil || w.len < t.MaxPerPartition):
	case w != nil:
		t.removeOldest(w)
	default:
		t.removeOldest(t.ring.next)
	}
}

// expire removes up to idsSwept IDs older than from.
func (t *IDTable) expire(w *idWindow, from int64) {
	for n := 0; n < idsSwept && w.len > 0 && w.oldest().Time < from; n++ {
		t.removeOldest(w)
	}
}

// removeOldest removes w's oldest ID, and w itself if it becomes empty.
func (t *IDTable) removeOldest(w *idWindow) {
	n := w.oldest()
	if w.at[n.Id] == n.Time { // otherwise the ID expired and was seen again
		delete(w.at, n.Id)
	}
	t.Len--
	w.len--
	if w.len == 0 {
		t.leave(w)
		delete(t.windows, w.part)
		return
	}

	w.head++
	if w.head == len(w.chunks[0]) {
		w.chunks[0] = nil
		w.chunks, w.head = w.chunks[1:], 0
	}
}

// Sweep expires a few IDs. It runs for every log entry so that idle partitions are
// cleaned too.
func (t *IDTable) Sweep(now int64) {
	w := t.ring.next
	if w == &t.ring {
		return
	}
	t.expire(w, now-t.keep(w.part))
	if w.len > 0 {
		t.leave(w)
		t.enter(w)
	}
}

// Limit lowers the time of each ID that is later than now to now. After the clock was set back, they would otherwise
// outlive their window.
func (t *IDTable) Limit(now int64) {
	for w := t.ring.next; w != &t.ring; w = w.next {
		chunks, head := w.chunks, w.head // snapshots may share them
		w.chunks, w.head, w.len = nil, 0, 0
		for _, chunk := range chunks {
			for _, n := range chunk[head:] {
				w.note(TimedID{n.Id, min(n.Time, now)})
			}
			head = 0
		}
	}
}

// Drop forgets the ids of a partition.
func (t *IDTable) Drop(p entry.PartitionID) {
	if w := t.windows[p]; w != nil {
		t.leave(w)
		t.Len -= w.len
		delete(t.windows, p)
	}
}

// enter puts w last in the sweep order.
func (t *IDTable) enter(w *idWindow) {
	w.prev, w.next = t.ring.prev, &t.ring
	w.prev.next, w.next.prev = w, w
}

func (t *IDTable) leave(w *idWindow) {
	w.prev.next, w.next.prev = w.next, w.prev
	w.prev, w.next = nil, nil
}

// Contains reports whether id is within the partition's window at time now.
func (t *IDTable) Contains(p entry.PartitionID, id kernel.DedupID, now int64) bool {
	keep := t.keep(p)
	return keep > 0 && t.windows[p].has(id, now-keep)
}

// IDSnapshot holds one partition's IDs at a log index. It shares immutable chunks with
// the table.
type IDSnapshot struct {
	part   entry.PartitionID
	chunks [][]TimedID
	head   int
	len    int
}

// Snapshot returns all windows in sweep order. Its cost is proportional to the number of
// chunks.
func (t *IDTable) Snapshot() []IDSnapshot {
	var list []IDSnapshot
	for w := t.ring.next; w != &t.ring; w = w.next {
		list = append(list, IDSnapshot{w.part, slices.Clone(w.chunks), w.head, w.len})
	}
	return list
}

// AppendIDs encodes the result of Snapshot.
func AppendIDs(b []byte, list []IDSnapshot) []byte {
	n := binary.MaxVarintLen64
	for i := range list {
		n += 3*binary.MaxVarintLen64 + (len(kernel.DedupID{})+2)*list[i].len
	}
	b = binary.AppendUvarint(slices.Grow(b, n), uint64(len(list)))
	for i := range list {
		b = list[i].appendTo(b)
	}
	return b
}

func (s *IDSnapshot) appendTo(b []byte) []byte {
	b = binary.AppendUvarint(b, uint64(s.part))
	b = binary.AppendUvarint(b, uint64(s.len))
	head, last := s.head, int64(0)
	for _, chunk := range s.chunks {
		for _, n := range chunk[head:] {
			b = append(b, n.Id[:]...)
			b = binary.AppendUvarint(b, uint64(n.Time-last))
			last = n.Time
		}
		head = 0
	}
	return b
}

// Decode reads the encoding of AppendIDs. exists validates partition IDs.
func (t *IDTable) Decode(d *entry.Decoder, exists func(entry.PartitionID) bool) {
	for n := d.CountOf(3); n > 0 && d.Err() == nil; n-- {
		p, count := entry.PartitionID(d.Uint()), d.CountOf(len(kernel.DedupID{})+1)
		if !exists(p) || t.windows[p] != nil || count == 0 {
			d.Fail("deduplication IDs for an unknown partition")
			return
		}

		w := t.open(p)
		for last := int64(0); count > 0 && d.Err() == nil; count-- {
			id := d.DedupID()
			last += d.Offset()
			w.note(TimedID{id, last})
			t.Len++
		}
	}
}
