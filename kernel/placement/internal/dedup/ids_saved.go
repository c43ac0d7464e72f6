package dedup

import (
	"encoding/binary"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement/internal/entry"
)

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
func (x *IDTable) Snapshot() []IDSnapshot {
	var list []IDSnapshot
	for w := x.ring.next; w != &x.ring; w = w.next {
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

func (f *IDSnapshot) appendTo(b []byte) []byte {
	b = binary.AppendUvarint(b, uint64(f.part))
	b = binary.AppendUvarint(b, uint64(f.len))
	head, last := f.head, int64(0)
	for _, chunk := range f.chunks {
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
func (x *IDTable) Decode(d *entry.Decoder, exists func(entry.PartitionID) bool) {
	for n := d.Count(3); n > 0 && d.Err == nil; n-- {
		p, count := entry.PartitionID(d.Uvarint()), d.Count(len(kernel.DedupID{})+1)
		if !exists(p) || x.windows[p] != nil || count == 0 {
			d.Fail("deduplication IDs for an unknown partition")
			return
		}
		w := x.open(p)
		for last := int64(0); count > 0 && d.Err == nil; count-- {
			id := d.DedupID()
			last += d.Offset()
			w.note(TimedID{id, last})
			x.Len++
		}
	}
}
