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

// Outcomes lists the offsets below a partition's last stable offset that hold no messages. The last stable offset is the
// first offset of the oldest open Kafka transaction, or else the end of the log. The listed offsets are aborted records,
// the markers that end transactions, and gaps: offsets for which a migration from Kafka had no record to copy; see
// copy.go.
//
// Readers need no lock. The lists of a published value never change: the Machine publishes a successor when it adds or
// trims ranges. Only stableLimit changes in place. A nil *Outcomes lists nothing, and the whole log is stable.
type Outcomes struct {
	// ListedEnd is above all listed offsets. It is the last stable offset as of the latest marker or Copy with a gap, or
	// 0. Later appends do not raise it, so use Stable for the current last stable offset.
	ListedEnd int64
	// ExcludedAhead is the number of markers and aborted records from ListedEnd on. They follow the start of an open
	// transaction, and are listed once they are stable.
	ExcludedAhead int64

	aborted offsetRanges // with their markers
	commits offsetRanges // commit markers and gaps

	// stableLimit caps the result of Stable, and only falls once the value is published. In the partition's current
	// value it is the first offset of the oldest open transaction, or math.MaxInt64. The Machine lowers it before that
	// transaction's first batch becomes readable, so a reader that has seen the batch also sees the limit. successor
	// lowers it in a value that is being replaced.
	stableLimit atomic.Int64
}

// Stable returns the last stable offset of a log that ends at end, or a lower offset if o has been replaced. The caller
// must read end before it loads o. Otherwise it could load nil, and then read an end that includes an open transaction.
func (o *Outcomes) Stable(end int64) int64 {
	if o == nil {
		return end
	}
	return min(end, o.stableLimit.Load())
}

// IsAborted reports whether a stable offset belongs to an aborted transaction.
func (o *Outcomes) IsAborted(offset int64) bool {
	_, ok := o.AbortedRange(offset)
	return ok
}

// AbortedRange returns the range of aborted offsets that contains a stable offset.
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

// successor returns a copy of o for the caller to change and publish. end is the current end of the log.
//
// It also caps o at end. Readers may still use o, as a shard does until it handles the EventOutcomes, but later
// transactions, markers and gaps are recorded only in its successors. Without the cap, such a reader would take their
// offsets for stable messages. The caller must therefore call successor before it extends the log.
func (o *Outcomes) successor(end int64) *Outcomes {
	next := &Outcomes{ListedEnd: o.ListedEnd, ExcludedAhead: o.ExcludedAhead, aborted: o.aborted, commits: o.commits}
	next.stableLimit.Store(o.stableLimit.Load())
	o.stableLimit.Store(o.Stable(end))
	return next
}

// Stable returns the partition's last stable offset, and the outcomes below it. It is safe for
// concurrent use.
func (p *Partition) Stable() (int64, *Outcomes) {
	end := p.Log.End()
	o := p.outcomes.Load()
	return o.Stable(end), o
}

// Needed returns the lowest offset that must not be trimmed, or math.MaxInt64. The partition needs the records of open
// transactions, and those that await forwarding to MQTT subscribers, whether of committed transactions or of plain
// batches; see ForwardRange. It is safe for concurrent use.
func (p *Partition) Needed() int64 {
	if p.outcomes.Load() == nil {
		return math.MaxInt64
	}
	return p.needed.Load()
}
