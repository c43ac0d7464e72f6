package sharegroup

import (
	"bytes"
	"iter"
	"math/bits"
	"slices"
	"sync"
)

const (
	chunkSize = 4096
	chunkMask = chunkSize - 1
)

// chunk holds the priority levels of chunkSize consecutive offsets. A level byte is
// meaningful only while the offset's bit in unread is set.
type chunk struct {
	base   int64
	count  int
	unread [chunkSize / 64]uint64
	level  [chunkSize]uint8
}

// chunks recycles empty chunks between windows.
var chunks = sync.Pool{New: func() any { return new(chunk) }}

func (c *chunk) has(i int64) bool { return c.unread[i>>6]&(1<<(i&63)) != 0 }

// seek returns the first index at or after i whose bit equals set, or chunkSize.
func (c *chunk) seek(i int64, set bool) int64 {
	for ; i < chunkSize; i = i&^63 + 64 {
		word := c.unread[i>>6]
		if !set {
			word = ^word
		}
		word >>= i & 63
		if word != 0 {
			return i + int64(bits.TrailingZeros64(word))
		}
	}
	return chunkSize
}

// levelIndex is a set of unread offsets, each with a priority level. It takes 9 bits per
// offset. Offsets are added in ascending order, so the search for each level's oldest
// record only moves forward.
type levelIndex struct {
	chunks   []*chunk // sorted by base; none is empty
	lastUsed int      // index of the chunk used last
	levels   []levelQueue
	top      int // no level above top has records
	count    int64
}

// levelQueue describes the records of one level.
type levelQueue struct {
	count int64
	from  int64 // the level has no record below this offset
}

// search returns the index of the first chunk that ends after offset.
func (x *levelIndex) search(offset int64) int {
	base := offset &^ chunkMask
	if x.lastUsed >= len(x.chunks) || x.chunks[x.lastUsed].base != base {
		x.lastUsed, _ = slices.BinarySearchFunc(x.chunks, base, func(c *chunk, base int64) int { return compare(c.base, base) })
	}
	return x.lastUsed
}

// add inserts an offset that is higher than all others.
func (x *levelIndex) add(offset int64, level int) {
	if n := len(x.chunks); n == 0 || x.chunks[n-1].base != offset&^chunkMask {
		c := chunks.Get().(*chunk)
		c.base = offset &^ chunkMask
		x.chunks = append(x.chunks, c)
	}

	c, i := x.chunks[len(x.chunks)-1], offset&chunkMask
	c.unread[i>>6] |= 1 << (i & 63)
	c.level[i] = uint8(level)
	c.count++
	q := &x.levels[level]
	q.count++
	if q.count == 1 {
		q.from = offset
	}
	x.top = max(x.top, level)
	x.count++
}

// levelOf returns the level of an offset, and false if the offset is not in the set.
func (x *levelIndex) levelOf(offset int64) (level int, ok bool) {
	if k := x.search(offset); k < len(x.chunks) {
		if c := x.chunks[k]; c.base <= offset && c.has(offset-c.base) {
			return int(c.level[offset-c.base]), true
		}
	}
	return 0, false
}

// remove deletes the offsets in first..last.
func (x *levelIndex) remove(first, last int64) {
	from := x.search(first)
	to, emptied := from, false
	for ; to < len(x.chunks) && x.chunks[to].base <= last; to++ {
		c := x.chunks[to]
		for i, end := max(first-c.base, 0), min(last-c.base, chunkMask); i <= end; i++ {
			if c.has(i) {
				c.unread[i>>6] &^= 1 << (i & 63)
				c.count--
				x.levels[c.level[i]].count--
				x.count--
			}
		}

		if c.count == 0 {
			chunks.Put(c)
			x.chunks[to], emptied = nil, true
		}
	}

	if emptied {
		kept := slices.DeleteFunc(x.chunks[from:to], func(c *chunk) bool { return c == nil })
		x.chunks = slices.Delete(x.chunks, from+len(kept), to)
	}
}

// highest returns the highest level that has records, or -1.
func (x *levelIndex) highest() int {
	if x.count == 0 {
		return -1
	}
	for x.levels[x.top].count == 0 {
		x.top--
	}
	return x.top
}

// first returns the lowest offset in a level. The level must have records.
func (x *levelIndex) first(level int) int64 {
	q := &x.levels[level]
	q.from = x.find(level, q.from)
	return q.from
}

// find returns the lowest offset of a level at or after from. There must be one.
func (x *levelIndex) find(level int, from int64) int64 {
	for k := x.search(from); ; k++ {
		c := x.chunks[k]
		for i := max(from-c.base, 0); ; i++ {
			n := bytes.IndexByte(c.level[i:], uint8(level))
			if n < 0 {
				break
			}
			i += int64(n)
			if c.has(i) {
				return c.base + i
			}
		}
	}
}

// spans yields the offsets as ascending ranges. The set must not change meanwhile.
func (x *levelIndex) spans() iter.Seq[Span] {
	return func(yield func(Span) bool) {
		for _, c := range x.chunks {
			for i := c.seek(0, true); i < chunkSize; {
				end := c.seek(i, false)
				if !yield(Span{c.base + i, c.base + end - 1}) {
					return
				}
				i = c.seek(end, true)
			}
		}
	}
}

// front returns the range with the lowest offsets.
func (x *levelIndex) front() (Span, bool) {
	for sp := range x.spans() {
		return sp, true
	}
	return Span{}, false
}
