package fsm

import (
	"iter"
	"math"
	"sync/atomic"

	"github.com/trivium-mq/trivium/storage/log"
)

// maxCommitMarkers limits the commit markers that a partition lists. A share group that starts
// before the oldest one counts the earlier markers as messages until it reaches them.
const maxCommitMarkers = 1 << 14

// Outcomes lists the offsets below a partition's last stable offset that hold no messages: aborted records, markers, and
// the gaps of a copy. The Machine replaces a partition's Outcomes with a new value at each marker or gap. It is safe for
// concurrent use. A nil *Outcomes stands for a partition that has had no such offsets.
type Outcomes struct {
	// Below is the last stable offset when the value was made. All listed offsets are lower.
	Below int64
	// Above is the number of markers and aborted records from Below on.
	Above int64

	aborted offsetRanges // with their markers
	commits offsetRanges // markers, and the gaps of a copy
	// limit is the offset up to which the lists are complete and no transaction is open. It is set
	// before a record at that offset is linked.
	limit atomic.Int64
}

// Stable returns the last stable offset of a log that ends at end. The caller must read end
// before it loads o.
func (o *Outcomes) Stable(end int64) int64 {
	if o == nil {
		return end
	}
	return min(end, o.limit.Load())
}

// IsAborted reports whether a stable offset belongs to an aborted transaction.
func (o *Outcomes) IsAborted(offset int64) bool {
	_, ok := o.AbortedRange(offset)
	return ok
}

// AbortedRange returns the run of aborted offsets that contains a stable offset.
func (o *Outcomes) AbortedRange(offset int64) (_ log.OffsetRange, ok bool) {
	if o == nil {
		return log.OffsetRange{}, false
	}
	return o.aborted.find(offset)
}

// Excluded yields the listed offsets from the given one on, in ascending ranges.
func (o *Outcomes) Excluded(from int64) iter.Seq[log.OffsetRange] {
	return func(yield func(log.OffsetRange) bool) {
		if o == nil {
			return
		}

		a := o.aborted.search(from)
		c := o.commits.search(from)
		for a < o.aborted.len() || c < o.commits.len() {
			var r log.OffsetRange
			if c == o.commits.len() || (a < o.aborted.len() && o.aborted.at(a).First < o.commits.at(c).First) {
				r = o.aborted.at(a)
				a++
			} else {
				r = o.commits.at(c)
				c++
			}

			r.First = max(r.First, from)
			if !yield(r) {
				return
			}
		}
	}
}

// LastMessage returns the highest offset below end that is not listed. It may be below the
// start of the log.
func (o *Outcomes) LastMessage(end int64) int64 {
	offset := end - 1
	for o != nil {
		r, ok := o.aborted.find(offset)
		if !ok {
			r, ok = o.commits.find(offset)
		}
		if !ok {
			break
		}
		offset = r.First - 1
	}
	return offset
}

// successor returns a copy of o, and keeps o from covering offsets from end on.
func (o *Outcomes) successor(end int64) *Outcomes {
	next := &Outcomes{Below: o.Below, Above: o.Above, aborted: o.aborted, commits: o.commits}
	next.limit.Store(o.limit.Load())
	o.limit.Store(o.Stable(end))
	return next
}

// Stable returns the partition's last stable offset, and the outcomes below it. It is safe for
// concurrent use.
func (p *Partition) Stable() (int64, *Outcomes) {
	end := p.Log.End()
	o := p.outcomes.Load()
	return o.Stable(end), o
}

// Needed returns the lowest offset that a transaction needs, because it is open or has not been
// forwarded, or math.MaxInt64. It is safe for concurrent use.
func (p *Partition) Needed() int64 {
	if p.outcomes.Load() == nil {
		return math.MaxInt64
	}
	return p.needed.Load()
}
