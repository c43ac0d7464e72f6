package fsm

import (
	"encoding/binary"
	"math"
	"slices"
	"sort"
	"sync"

	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
)

// TimeIndex maps the offsets of a partition to their append times, taken from
// the log entries, in bounded memory. Neighbouring records share the time of the
// newest of them, so a record may look younger than it is but never older:
// nothing expires early. Times are Unix milliseconds.
//
// The state machine writes the index and a shard reads it.
type TimeIndex struct {
	mu    sync.Mutex
	marks []timeMark // ascending in time and offset
	last  int64      // every record was appended at or before this time
}

// timeMark says that all records below offset were appended at or before time.
type timeMark struct {
	time   int64
	offset int64
}

// timeScale sets the precision of a TimeIndex. With a single age, a record looks
// younger by less than age/(marks/2).
type timeScale struct {
	shortest, longest int64 // range of ages that will be queried, in ms
	marks             int   // maximum number of marks
}

// ttlMarks is the maximum number of marks per partition.
const ttlMarks = 1024

// step is the length of the interval whose records share a mark, in ms.
func (s timeScale) step() int64 { return s.shortest/int64(s.marks/2) + 1 }

// reset treats all existing records as appended at now.
func (x *TimeIndex) reset(now int64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.marks, x.last = nil, now
}

// append notes that the records from offset on are appended at now. It must be
// called before they become readable.
func (x *TimeIndex) append(now, offset int64, s timeScale) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if step := s.step(); offset > 0 && now/step != x.last/step {
		if len(x.marks) >= s.marks {
			x.compact(now, s)
		}
		x.marks = append(x.marks, timeMark{x.last, offset})
	}
	x.last = now
}

// compact frees at least a quarter of the marks. It first merges those beyond
// the longest age. If that is not enough, it merges marks that are close together
// relative to their age, which keeps the relative error similar for all ages.
func (x *TimeIndex) compact(now int64, s timeScale) {
	x.marks = slices.Delete(x.marks, 0, max(x.firstAfter(now-s.longest)-1, 0))
	for fraction := int64(s.marks / 2); len(x.marks) > s.marks*3/4; fraction /= 2 {
		kept, newest := x.marks[:1], len(x.marks)-1
		for i := 1; i < newest; i++ {
			next := x.marks[i+1].time
			if merged := next - kept[len(kept)-1].time; merged*fraction > max(now-next, s.shortest) {
				kept = append(kept, x.marks[i])
			}
		}
		x.marks = append(kept, x.marks[newest])
	}
}

// firstAfter returns the index of the first mark later than time. x.mu is held.
func (x *TimeIndex) firstAfter(time int64) int {
	return sort.Search(len(x.marks), func(i int) bool { return x.marks[i].time > time })
}

// firstAbove returns the index of the first mark above offset. x.mu is held.
func (x *TimeIndex) firstAbove(offset int64) int {
	return sort.Search(len(x.marks), func(i int) bool { return x.marks[i].offset > offset })
}

// Before returns the offset below which all records were appended at or before
// time, or MaxInt64 if all were. The answer covers only records that the caller
// saw before the call.
func (x *TimeIndex) Before(time int64) int64 {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.last <= time {
		return math.MaxInt64
	}
	if i := x.firstAfter(time); i > 0 {
		return x.marks[i-1].offset
	}
	return 0
}

// At returns the latest time at which the record at offset can have been appended.
func (x *TimeIndex) At(offset int64) int64 {
	x.mu.Lock()
	defer x.mu.Unlock()
	if i := x.firstAbove(offset); i < len(x.marks) {
		return x.marks[i].time
	}
	return x.last
}

// trim drops the marks of records below start.
func (x *TimeIndex) trim(start int64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.marks = slices.Delete(x.marks, 0, x.firstAbove(start))
}

func (x *TimeIndex) appendTo(dst []byte) []byte {
	x.mu.Lock()
	defer x.mu.Unlock()
	dst = binary.AppendVarint(dst, x.last)
	dst = binary.AppendUvarint(dst, uint64(len(x.marks)))
	for _, m := range x.marks {
		dst = binary.AppendVarint(dst, m.time)
		dst = binary.AppendUvarint(dst, uint64(m.offset))
	}
	return dst
}

func (x *TimeIndex) decode(d *entry.Decoder, maxMarks int) {
	x.last = d.Int()
	for n := d.UpTo(maxMarks); n > 0 && d.Err() == nil; n-- {
		x.marks = append(x.marks, timeMark{d.Int(), d.Offset()})
	}
}
