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
func (ti *TimeIndex) reset(now int64) {
	ti.mu.Lock()
	defer ti.mu.Unlock()
	ti.marks, ti.last = nil, now
}

// limit treats the records whose time is later than now as appended at now, which keeps the marks in order after a clock
// step.
func (ti *TimeIndex) limit(now int64) {
	ti.mu.Lock()
	defer ti.mu.Unlock()
	ti.marks = ti.marks[:ti.firstAfter(now)]
	ti.last = min(ti.last, now)
}

// append notes that the records from offset on are appended at now. It must be
// called before they become readable.
func (ti *TimeIndex) append(now, offset int64, s timeScale) {
	ti.mu.Lock()
	defer ti.mu.Unlock()
	if step := s.step(); offset > 0 && now/step != ti.last/step {
		if len(ti.marks) >= s.marks {
			ti.compact(now, s)
		}
		ti.marks = append(ti.marks, timeMark{ti.last, offset})
	}
	ti.last = now
}

// compact frees at least a quarter of the marks. It first merges those beyond
// the longest age. If that is not enough, it merges marks that are close together
// relative to their age, which keeps the relative error similar for all ages.
func (ti *TimeIndex) compact(now int64, s timeScale) {
	ti.marks = slices.Delete(ti.marks, 0, max(ti.firstAfter(now-s.longest)-1, 0))
	for fraction := int64(s.marks / 2); len(ti.marks) > s.marks*3/4; fraction /= 2 {
		kept, newest := ti.marks[:1], len(ti.marks)-1
		for i := 1; i < newest; i++ {
			next := ti.marks[i+1].time
			if merged := next - kept[len(kept)-1].time; merged*fraction > max(now-next, s.shortest) {
				kept = append(kept, ti.marks[i])
			}
		}
		ti.marks = append(kept, ti.marks[newest])
	}
}

// firstAfter returns the index of the first mark later than time. ti.mu is held.
func (ti *TimeIndex) firstAfter(time int64) int {
	return sort.Search(len(ti.marks), func(i int) bool { return ti.marks[i].time > time })
}

// firstAbove returns the index of the first mark above offset. ti.mu is held.
func (ti *TimeIndex) firstAbove(offset int64) int {
	return sort.Search(len(ti.marks), func(i int) bool { return ti.marks[i].offset > offset })
}

// Before returns the offset below which all records were appended at or before
// time, or MaxInt64 if all were. The answer covers only records that the caller
// saw before the call.
func (ti *TimeIndex) Before(time int64) int64 {
	ti.mu.Lock()
	defer ti.mu.Unlock()
	if ti.last <= time {
		return math.MaxInt64
	}
	if i := ti.firstAfter(time); i > 0 {
		return ti.marks[i-1].offset
	}
	return 0
}

// At returns the latest time at which the record at offset can have been appended.
func (ti *TimeIndex) At(offset int64) int64 {
	ti.mu.Lock()
	defer ti.mu.Unlock()
	if i := ti.firstAbove(offset); i < len(ti.marks) {
		return ti.marks[i].time
	}
	return ti.last
}

// trim drops the marks of records below start.
func (ti *TimeIndex) trim(start int64) {
	ti.mu.Lock()
	defer ti.mu.Unlock()
	ti.marks = slices.Delete(ti.marks, 0, ti.firstAbove(start))
}

func (ti *TimeIndex) appendTo(dst []byte) []byte {
	ti.mu.Lock()
	defer ti.mu.Unlock()
	dst = binary.AppendVarint(dst, ti.last)
	dst = binary.AppendUvarint(dst, uint64(len(ti.marks)))
	for _, m := range ti.marks {
		dst = binary.AppendVarint(dst, m.time)
		dst = binary.AppendUvarint(dst, uint64(m.offset))
	}
	return dst
}

func (ti *TimeIndex) decode(d *entry.Decoder, maxMarks int) {
	ti.last = d.Int()
	for n := d.UpTo(maxMarks); n > 0 && d.Err() == nil; n-- {
		ti.marks = append(ti.marks, timeMark{d.Int(), d.Offset()})
	}
}
