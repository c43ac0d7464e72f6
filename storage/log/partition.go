package log

import (
	"fmt"
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/trivium-mq/trivium/storage/segment"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// ref locates a batch in the head, the part of a partition that is not flushed yet. The field order keeps the struct at
// 40 bytes.
type ref struct {
	base          int64
	maxTS         int64
	body          *Body
	off           uint32
	length        uint32
	lastDelta     int32
	logAppendTime bool // see segment.Entry
}

func (r *ref) last() int64 { return r.base + int64(r.lastDelta) }

// entry returns the batch's index entry, without Pos and Shared.
func (r *ref) entry() segment.Entry {
	return segment.Entry{
		Base:          r.base,
		Length:        int32(r.length),
		LastDelta:     r.lastDelta,
		MaxTime:       r.maxTS,
		Appended:      r.body.time,
		LogAppendTime: r.logAppendTime,
	}
}

// run is the part of a partition that is stored in one segment. In Partition.runs, it may also be a
// span of several runs.
type run struct {
	segment.Run
	seg  *segmentFile // nil for a span
	span *span
}

// watch is a reader waiting for End to exceed offset.
type watch struct {
	offset int64
	ch     chan<- struct{}
}

// Partition is an ordered sequence of records: runs in segments, oldest first, followed
// by the head. Only the log's writer may call Link and Trim; all other methods are safe
// for concurrent use.
//
// The slices are never modified in place (they only grow beyond the length that
// snapshots see), so a reader copies the slice headers under the lock and then reads
// without it.
type Partition struct {
	id    uint64
	log   *Log
	start atomic.Int64
	end   atomic.Int64
	size  atomic.Int64 // bytes of the batches in runs and head

	appended  atomic.Int64 // bytes linked since the log was opened
	headSaved atomic.Int64 // bytes by which packs have shortened the head

	dropped atomic.Bool
	lookups lookups

	mu          sync.Mutex
	runs        []run
	runsVersion uint32 // counts the changes of runs
	head        []ref
	watches     []watch

	// Owned by the writer.
	dirty    bool  // listed in Log.dirty
	captured int64 // End at the last BeginFlush; records below belong to a plan
	trimmed  int   // references dropped from the front of the head's backing array
}

// ID returns the partition's ID in its log.
func (p *Partition) ID() uint64 { return p.id }

// Start returns the lowest readable offset.
func (p *Partition) Start() int64 { return p.start.Load() }

// End returns the offset that the next record will get.
func (p *Partition) End() int64 { return p.end.Load() }

// Dropped reports whether the partition has been dropped, so that it will never grow again.
func (p *Partition) Dropped() bool { return p.dropped.Load() }

// Bytes returns the size of the partition's batches. A batch in the head counts until it is entirely below Start. A
// batch in a segment counts until its whole run is below Start; see also Log.ReleaseTrimmed.
func (p *Partition) Bytes() int64 { return p.size.Load() }

// Appended returns the size of the batches that were linked since the log was opened.
func (p *Partition) Appended() int64 { return p.appended.Load() }

// Link appends the batch of length bytes at position off in body. Its records have the
// offsets base to base+lastDelta, and maxTS is their highest timestamp in ms. The caller
// has validated the batch. Link panics if base is below End, because offsets are never
// reused.
//
// A batch that goes to several partitions must be linked to them consecutively, so that it is recognized as shared and
// stored once.
func (p *Partition) Link(base int64, body *Body, off, length int, lastDelta int32, maxTS int64) {
	p.link(base, body, off, length, lastDelta, maxTS, false)
}

// LinkWithAppendTime appends a batch like Link, but its records get the body's time as their timestamp (KIP-32) when
// they are read from this partition. Other partitions that share the batch are not affected.
func (p *Partition) LinkWithAppendTime(base int64, body *Body, off, length int, lastDelta int32) {
	p.link(base, body, off, length, lastDelta, body.time, true)
}

func (p *Partition) link(base int64, body *Body, off, length int, lastDelta int32, maxTS int64, logAppendTime bool) {
	if base < p.end.Load() || lastDelta < 0 || off < 0 || length <= 0 || off+length > body.size {
		panic(fmt.Sprintf("log: link of offset %d, end %d, batch [%d,+%d) of %d bytes",
			base, p.end.Load(), off, length, body.size))
	}
	body.link(off)
	if !p.dirty && p.log.source != nil { // see Log.unflushed
		p.dirty = true
		p.log.dirty = append(p.log.dirty, p)
	}
	p.size.Add(int64(length))
	p.appended.Add(int64(length))

	stored := length
	if body.packed != nil {
		stored = body.packed.length
		p.headSaved.Add(int64(length - stored))
	}
	p.log.headBytes.Add(int64(stored))

	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.head) == cap(p.head) {
		p.trimmed = 0 // append moves the head to a new array
	}
	p.head = append(p.head, ref{
		base:          base,
		maxTS:         maxTS,
		body:          body,
		off:           uint32(off),
		length:        uint32(length),
		lastDelta:     lastDelta,
		logAppendTime: logAppendTime,
	})
	end := base + int64(lastDelta) + 1
	p.end.Store(end)
	if p.watches != nil {
		p.wake(func(w watch) bool { return end > w.offset })
	}
}

// Trim advances Start to start, but not beyond End, and releases the batches and runs
// that are entirely below it. It never moves Start back.
func (p *Partition) Trim(start int64) {
	start = min(start, p.end.Load())
	if start <= p.start.Load() {
		return
	}
	p.mu.Lock()
	p.start.Store(start)
	p.trimRuns()
	refs := sort.Search(len(p.head), func(i int) bool { return p.head[i].last() >= start })
	goneRefs := p.cutHead(refs)
	p.wake(func(watch) bool { return true })
	p.mu.Unlock()

	p.releaseRefs(goneRefs)
	unlink(goneRefs)
}

// setRuns replaces the runs. The caller holds mu.
func (p *Partition) setRuns(runs []run) {
	if len(runs) == 0 {
		runs = nil
	}
	p.runs = runs
	p.runsVersion++
}

// appendRun adds a run after the others. The caller holds mu.
func (p *Partition) appendRun(r run) {
	runs := p.runs
	if n := len(runs); n == cap(runs) { // grow by a quarter, because append would double the capacity
		runs = append(make([]run, 0, n+n/4+1), runs...)
	}
	p.setRuns(append(runs, r))
	p.hold(&r)
}

// trimRuns releases the runs that are entirely below Start. The caller holds mu.
func (p *Partition) trimRuns() {
	start := p.start.Load()
	if n := sort.Search(len(p.runs), func(i int) bool { return p.runs[i].End > start }); n > 0 {
		p.releaseRuns(p.runs[:n])
		p.setRuns(p.runs[n:])
	}
	if len(p.runs) > 0 && p.runs[0].span != nil && p.runs[0].span.firstEnd <= start {
		p.log.indexes.addCut(p)
	}
}

// cutHead removes and returns the first n references. It reallocates the backing array
// when most of it is unused.
func (p *Partition) cutHead(n int) []ref {
	gone := p.head[:n]
	p.head = p.head[n:]
	p.trimmed += n
	if len(p.head) == 0 {
		p.head, p.trimmed = nil, 0
	} else if p.trimmed > len(p.head)+16 {
		p.head, p.trimmed = slices.Clone(p.head), 0
	}
	return gone
}

// unlink releases the bodies of refs.
func unlink(refs []ref) {
	for i := range refs {
		refs[i].body.unlink()
	}
}

// hold adds a run to the size counters.
func (p *Partition) hold(r *run) {
	p.size.Add(r.Bytes)
	p.log.count(r, 1)
}

// releaseRuns subtracts removed runs from the size counters. The caller holds mu.
func (p *Partition) releaseRuns(runs []run) {
	for i := range runs {
		r := &runs[i]
		p.size.Add(-r.Bytes)
		if r.span != nil {
			p.log.indexes.addDead(*r)
		} else {
			p.log.count(r, -1)
		}
	}
}

// releaseRefs subtracts removed references from the size counters.
func (p *Partition) releaseRefs(refs []ref) {
	var bytes, stored int64
	for i := range refs {
		bytes += int64(refs[i].length)
		stored += refs[i].storedLength()
	}

	p.headSaved.Add(stored - bytes)
	p.log.headBytes.Add(-stored)
	if p.log.source == nil {
		p.log.bytes.Add(-refOverhead * int64(len(refs)))
	}
	p.size.Add(-bytes)
}

// drop releases all data. Readers then get ErrDropped.
func (p *Partition) drop() {
	p.mu.Lock()
	head := p.head
	p.head = nil
	p.releaseRuns(p.runs)
	p.setRuns(nil)
	p.dropped.Store(true)
	p.wake(func(watch) bool { return true })
	p.mu.Unlock()
	p.releaseRefs(head)
	unlink(head)
}

// Watch sends on ch once, without blocking, when End exceeds offset, Start moves or the
// partition is dropped. It sends immediately if End already exceeds offset or the
// partition was dropped. ch must have capacity 1 and may watch many partitions.
func (p *Partition) Watch(offset int64, ch chan<- struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.dropped.Load() || p.end.Load() > offset {
		wakeup.Signal(ch)
		return
	}
	p.watches = append(p.watches, watch{offset, ch})
}

// Unwatch cancels the pending watches of ch.
func (p *Partition) Unwatch(ch chan<- struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.watches = slices.DeleteFunc(p.watches, func(w watch) bool { return w.ch == ch })
	if len(p.watches) == 0 {
		p.watches = nil
	}
}

// wake signals and removes the watches that match. The caller holds mu.
func (p *Partition) wake(wants func(watch) bool) {
	p.watches = slices.DeleteFunc(p.watches, func(w watch) bool {
		if !wants(w) {
			return false
		}
		wakeup.Signal(w.ch)
		return true
	})
	if len(p.watches) == 0 {
		p.watches = nil
	}
}
