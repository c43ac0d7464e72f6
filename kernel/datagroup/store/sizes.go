package store

import (
	"sort"

	"github.com/trivium-mq/trivium/sharegroup"
)

// sizes holds the payload sizes of the unsettled records of a window with a byte limit, in 8 bytes per record. It is
// filled on first use and as records arrive. Settled records are dropped from time to time, wherever they are, so the
// result for a settled record is either its size or 0.
type sizes struct {
	from, end int64       // the offsets that were measured
	ranges    []sizeRange // the offsets that have an element in sums, ascending
	sums      []int64     // each is the bytes of its record and all earlier ones
	// partial means that further records cannot be read now. They count as empty.
	partial bool
}

// sizeRange is consecutive offsets in sizes. Its elements of sizes.sums end where those of the next range begin.
type sizeRange struct {
	first int64
	index int64 // of first in sizes.sums
}

// spareSizes is how many settled records sizes may always keep.
const spareSizes = 1024

// count returns the number of elements of sums that belong to offsets below the given one.
func (s *sizes) count(offset int64) int64 {
	next := sort.Search(len(s.ranges), func(i int) bool { return s.ranges[i].first >= offset })
	if next == 0 {
		return 0
	}

	end := int64(len(s.sums))
	if next < len(s.ranges) {
		end = s.ranges[next].index
	}
	r := s.ranges[next-1]
	return min(r.index+offset-r.first, end)
}

// sum returns the bytes of the first n records.
func (s *sizes) sum(n int64) int64 {
	if n == 0 {
		return 0
	}
	return s.sums[n-1]
}

// to returns the bytes of the records below offset. Only the difference between two results has a meaning.
func (s *sizes) to(offset int64) int64 { return s.sum(s.count(offset)) }

// size returns the bytes of first..last.
func (s *sizes) size(first, last int64) int64 { return s.to(last+1) - s.to(first) }

// add appends the size of a record that follows all others.
func (s *sizes) add(offset, size int64) {
	n := int64(len(s.sums))
	last := len(s.ranges) - 1
	if last < 0 || offset-s.ranges[last].first != n-s.ranges[last].index {
		s.ranges = append(s.ranges, sizeRange{offset, n})
	}
	s.sums = append(s.sums, s.sum(n)+size)
}

// dropSettled drops the records that a window has settled, once they are the majority.
func (s *sizes) dropSettled(w *sharegroup.Window) {
	n := int64(len(s.sums))
	if n <= spareSizes || n <= spareSizes+2*w.Unsettled(s.end) {
		return
	}

	old := *s
	s.ranges, s.sums = nil, nil
	for i, r := range old.ranges {
		end := n
		if i+1 < len(old.ranges) {
			end = old.ranges[i+1].index
		}

		for span := range w.UnsettledIn(r.first, r.first+end-r.index) {
			for offset := span.First; offset <= span.Last; offset++ {
				at := r.index + offset - r.first
				s.add(offset, old.sum(at+1)-old.sum(at))
			}
		}
	}
}

// measured returns the sizes of the unsettled records below end.
func (w *window) measured(end int64) *sizes {
	if w.sizes == nil || w.sizes.from < w.part.CopiedEnd() {
		w.sizes = &sizes{from: w.measuredFrom(), end: w.measuredFrom()}
	}

	s := w.sizes
	s.dropSettled(w.Window)
	if s.end >= end {
		return s
	}

	if w.peekCursor == nil {
		w.peekCursor = w.part.Log.Cursor()
	}
	defer w.releasePeek()

	s.partial = false
	for span := range w.UnsettledIn(s.end, end) {
		s.end = span.First
		if !w.measureUpTo(span.Last + 1) {
			s.partial = true
			return s
		}
	}
	s.end = end
	return s
}

// measureUpTo extends w.sizes to end. It returns false if a record cannot be read now. Missing and undecodable records
// count as empty.
func (w *window) measureUpTo(end int64) bool {
	for s := w.sizes; s.end < end; {
		w.peekCursor.SeekTo(s.end)
		v, err := w.peekCursor.Next()
		switch {
		case w.part.awaitReadable(err):
			return false
		case err != nil:
			s.end = min(end, undecodableEnd(err, s.end)+1)
		case v == nil || v.Offset >= end:
			s.end = end
		default:
			s.add(v.Offset, int64(len(v.Value)))
			s.end = v.Offset + 1
		}
	}
	return true
}
