package fsm

import (
	"encoding/binary"
	"iter"
	"sort"

	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/storage/log"
)

// offsetRanges is an ascending list of ranges that neither overlap nor adjoin. Copies share memory, and may be read
// without a lock while the newest copy is changed: add writes only beyond the length of their slices. The zero value is
// empty.
type offsetRanges struct {
	earlier []log.OffsetRange // only appended to and cut at the front
	last    log.OffsetRange   // kept apart because it may grow
	filled  bool              // last is set
}

func (rs *offsetRanges) len() int {
	if !rs.filled {
		return 0
	}
	return len(rs.earlier) + 1
}

func (rs *offsetRanges) at(i int) log.OffsetRange {
	if i < len(rs.earlier) {
		return rs.earlier[i]
	}
	return rs.last
}

// add appends a range that lies above all others.
func (rs *offsetRanges) add(r log.OffsetRange) {
	switch {
	case !rs.filled:
		rs.filled = true
	case rs.last.Last+1 == r.First:
		r.First = rs.last.First
	default:
		rs.earlier = append(rs.earlier, rs.last)
	}
	rs.last = r
}

// search returns the index of the first range that ends at or after offset.
func (rs *offsetRanges) search(offset int64) int {
	return sort.Search(rs.len(), func(i int) bool { return rs.at(i).Last >= offset })
}

// find returns the range that contains offset.
func (rs *offsetRanges) find(offset int64) (_ log.OffsetRange, ok bool) {
	i := rs.search(offset)
	if i == rs.len() || rs.at(i).First > offset {
		return log.OffsetRange{}, false
	}
	return rs.at(i), true
}

// from yields the parts of the ranges that lie at or above offset.
func (rs *offsetRanges) from(offset int64) iter.Seq[log.OffsetRange] {
	return func(yield func(log.OffsetRange) bool) {
		for i := rs.search(offset); i < rs.len(); i++ {
			r := rs.at(i)
			r.First = max(r.First, offset)
			if !yield(r) {
				return
			}
		}
	}
}

// dropFront removes the first n ranges.
func (rs *offsetRanges) dropFront(n int) {
	switch {
	case n <= 0:
	case n >= rs.len():
		*rs = offsetRanges{}
	default:
		rs.earlier = rs.earlier[n:]
	}
}

// appendTo encodes the number of ranges, and for each its distance from the previous one and its
// length minus one.
func (rs *offsetRanges) appendTo(b []byte) []byte {
	b = binary.AppendUvarint(b, uint64(rs.len()))
	var previous int64
	for r := range rs.from(0) {
		b = binary.AppendUvarint(b, uint64(r.First-previous))
		b = binary.AppendUvarint(b, uint64(r.Last-r.First))
		previous = r.Last
	}
	return b
}

func decodeOffsetRanges(d *entry.Decoder) (rs offsetRanges) {
	for n := d.CountOf(2); n > 0 && d.Err() == nil; n-- {
		first := d.ToOffset(uint64(rs.last.Last) + uint64(d.Offset()))
		rs.add(log.OffsetRange{First: first, Last: d.ToOffset(uint64(first) + uint64(d.Offset()))})
	}
	return rs
}
