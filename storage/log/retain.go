package log

import (
	"iter"
	"slices"
	"sort"

	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/segment"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// Compaction by offset removes the records that the caller no longer needs, wherever they are
// in the partition. It uses the steps of key compaction, with the live offsets in the step.

// OffsetRange is the offsets from First to Last, inclusive.
type OffsetRange struct{ First, Last int64 }

const (
	// stepRanges limits CompactionStep.Live, and so the size of the command.
	stepRanges = 128 << 10
	// remeasureAfter is the time in ms after which a run that has lost only a few live
	// offsets is measured again. They may have been its largest records.
	remeasureAfter = 10 * 60 * 1000
	// maxMarkerBytes is more than the size of a batch that holds a transaction marker.
	maxMarkerBytes = 96
)

// RetainPolicy tells a Retainer which records are needed.
type RetainPolicy struct {
	// The needed records are those from Limit on and those in Live. The ranges of Live ascend and do not overlap.
	Limit int64
	Live  []OffsetRange
	// Now is a monotonic time in ms.
	Now int64
	// MinBytes is the least that a step must free. StepBytes limits the input of a step, but a step always has at least
	// one run.
	MinBytes, StepBytes int64
	// Retention is set if the steps apply the retention of a queue. A trim removes most of a queue's records without
	// writing anything, so a step then waits until at most the last offset of a run is at or above Limit. It also allows
	// for the other queues that share the run's batches.
	Retention bool
}

// Retainer chooses the steps that compact one partition by offset. It remembers how much of
// each run is dead, so that it need not read the whole partition each time. The zero value is
// ready to use. It is not safe for concurrent use.
type Retainer struct {
	measured map[uint64]measurement // by segment ID
	survey   Survey
}

// Survey describes the runs that a call of Retainer.Next has examined. Sizes are in bytes before compression.
type Survey struct {
	End    int64 // of the last run, or 0
	Bytes  int64 // of all runs
	Dead   int64 // the part of the local runs that is not needed
	Remote int64 // of the runs in the object store, which are not measured
}

// Survey returns what the last call of Next has examined.
func (rt *Retainer) Survey() Survey { return rt.survey }

// measurement is the dead part of a run at one time.
type measurement struct {
	at          int64 // RetainPolicy.Now
	liveOffsets int64
	deadBytes   int64
}

// Next returns the next step for p; ok is false if none is due. A run is due once half of its
// bytes are dead. Next reads runs from disk and calls stop between reads; an error from stop
// is returned. It skips unreadable runs, and returns nothing while a segment is missing.
func (rt *Retainer) Next(p *Partition, policy RetainPolicy, stop func() error) (due DueCompaction, ok bool, err error) {
	rt.survey = Survey{}
	s := p.snapshot()
	if s.absent() || s.expand() != nil {
		return due, false, nil
	}

	rt.forgetReplaced(s.runs)
	var dead int64
	var batches, ranges int
	var before *run // the run that precedes the step
	for i := range s.runs {
		r := &s.runs[i]
		if r.Base >= policy.Limit || (policy.Retention && r.End-1 > policy.Limit) {
			break
		}

		live := joinRanges(overlapping(policy.Live, r.Base, r.End), stepRanges)
		full := due.Bytes+r.Bytes > policy.StepBytes || batches+int(r.Entries) > stepBatches || ranges+len(live) > stepRanges
		if full && dead >= policy.MinBytes && dead > 0 {
			due.More = true
			break
		}

		var m measurement
		if p.log.hasObject(r.seg) { // a step must not depend on the object store
			rt.survey.Remote += r.Bytes
		} else {
			m = rt.measure(p, s.runs[i:i+1], liveSet{s.start, policy.Limit, live}, policy.Now, stop)
		}
		if err := stop(); err != nil {
			return DueCompaction{}, false, err
		}

		rt.survey.End = r.End
		rt.survey.Bytes += r.Bytes
		rt.survey.Dead += m.deadBytes

		sparse := 2*policy.copiedBytes(p, r, r.Bytes-m.deadBytes) <= r.Bytes
		if !sparse && dead >= policy.MinBytes && dead > 0 {
			break
		}

		if !sparse || full {
			due = DueCompaction{}
			dead, batches, ranges = 0, 0, 0
		}
		if !sparse {
			continue
		}

		if due.Bytes == 0 {
			due.First = r.Base
			before = nil
			if i > 0 {
				before = &s.runs[i-1]
			}
		}
		due.End = r.End
		due.add(r)
		dead += m.deadBytes
		batches += int(r.Entries)
		ranges += len(live)
	}

	if dead == 0 || dead < policy.MinBytes {
		return DueCompaction{}, false, nil
	}
	if before != nil && policy.joins(p, before, dead, stepRanges-ranges) {
		due.First = before.Base
		due.add(before)
	}

	due.Partition = p.id
	due.Retention = policy.Retention
	due.Limit = policy.Limit
	due.ByOffset = true
	due.Live = joinRanges(overlapping(policy.Live, due.First, due.End), stepRanges)
	return due, true, nil
}

// copiedBytes returns what it costs to keep some bytes of a run in a step. A step gives its partition a copy of its own.
// If several queues share the run's segment and each does so, the copies together must still be smaller than the segment.
func (policy *RetainPolicy) copiedBytes(p *Partition, r *run, kept int64) int64 {
	if !policy.Retention {
		return kept
	}

	stat, _ := p.log.Segment(r.seg.meta.ID)
	sharers := max(float64(stat.LiveBytes)/float64(max(stat.RawSize, 1)), 1)
	return int64(sharers * float64(kept))
}

// joins reports whether a step that frees dead bytes also rewrites the run before it. That run is usually what the
// previous step has kept. Without this rule, each step for a stuck message would leave one more tiny file.
func (policy *RetainPolicy) joins(p *Partition, before *run, dead int64, spareRanges int) bool {
	if !policy.Retention || p.log.hasObject(before.seg) {
		return false
	}

	isSmall := policy.copiedBytes(p, before, before.Bytes) <= min(dead, policy.MinBytes)/4
	return isSmall && len(overlapping(policy.Live, before.Base, before.End)) <= spareRanges
}

// ExcessEnd returns an offset from which on the records that are not needed take at least keep bytes, or 0 if there is
// none. It measures them, and rather counts too little: the result is the base of a run or of an unflushed batch, and a
// batch or run that cannot be read counts only if none of it is needed. dead is the bytes that it has counted from that
// offset on, which exceed keep by less than one run. It reads from disk as Next does.
func (rt *Retainer) ExcessEnd(p *Partition, policy RetainPolicy, keep int64, stop func() error) (end, dead int64) {
	s := p.snapshot()
	if s.absent() || s.expand() != nil {
		return 0, 0
	}

	live := liveSet{s.start, policy.Limit, policy.Live}
	for i := len(s.head) - 1; i >= 0; i-- {
		batch := &s.head[i]
		if live.count(batch.base, batch.last()+1) == 0 {
			dead += int64(batch.length)
		}
		if dead >= keep {
			return batch.base, dead
		}
	}

	rt.forgetReplaced(s.runs)
	for i := len(s.runs) - 1; i >= 0; i-- {
		r := &s.runs[i]
		switch {
		case live.count(r.Base, r.End) == 0:
			dead += r.Bytes
		case !p.log.hasObject(r.seg):
			dead += rt.measure(p, s.runs[i:i+1], live, policy.Now, stop).deadBytes
		}
		if dead >= keep {
			return r.Base, dead
		}
	}
	return 0, dead
}

// forgetReplaced drops the measurements of runs that were rewritten or trimmed.
func (rt *Retainer) forgetReplaced(runs []run) {
	current := make(map[uint64]measurement, len(rt.measured))
	for i := range runs {
		id := runs[i].seg.meta.ID
		if m, ok := rt.measured[id]; ok {
			current[id] = m
		}
	}
	rt.measured = current
}

// measure returns the dead part of the one run in runs. It reuses the last measurement if
// little has changed since.
func (rt *Retainer) measure(p *Partition, runs []run, live liveSet, now int64, stop func() error) measurement {
	r := &runs[0]
	m := measurement{at: now, liveOffsets: live.count(r.Base, r.End)}
	if m.liveOffsets == r.End-r.Base {
		return m
	}

	if old, ok := rt.measured[r.seg.meta.ID]; ok {
		gone := old.liveOffsets - m.liveOffsets
		if gone == 0 || (gone > 0 && 8*gone < old.liveOffsets && now-old.at < remeasureAfter) {
			return old
		}
	}

	var kept int64
	var it record.Iter
	pace := func(int) error { return stop() }
	err := scanWanted(runs, live.start, r.End, pace, live.mayKeep(r.End), func(e *segment.Entry, batch []byte) error {
		switch n := live.count(e.Base, e.Last()+1); {
		case isAbortMarker(batch):
			kept += int64(len(batch))
		case n == 0 && e.Last()+1 == r.End:
			kept += record.HeaderSize
		case n == 0:
		case n > int64(e.LastDelta):
			kept += int64(len(batch))
		default:
			if err := it.Reset(batch, p.log.decomp); err != nil {
				return err
			}

			var needed, all int64
			for v := it.View(); it.Next(); {
				all += int64(v.Size)
				if live.has(v.Offset) {
					needed += int64(v.Size)
				}
			}

			// The batch may be compressed, so sizes count only as a fraction.
			kept += record.HeaderSize + int64(len(batch)-record.HeaderSize)*needed/max(all, 1)
			return it.Err()
		}
		return nil
	})
	if err != nil {
		return m // readers and the scrubber report unreadable records
	}

	m.deadBytes = r.Bytes - kept
	rt.measured[r.seg.meta.ID] = m
	return m
}

// liveSet is the offsets from start on that are in ranges or at least limit.
type liveSet struct {
	start, limit int64
	ranges       []OffsetRange
}

func (s liveSet) has(offset int64) bool { return s.count(offset, offset+1) > 0 }

// mayKeep returns a function that reports whether a step that ends at end may keep some of a batch. The other
// batches need not be read.
func (s liveSet) mayKeep(end int64) func(*segment.Entry) bool {
	return func(e *segment.Entry) bool {
		mayBeMarker := e.LastDelta == 0 && e.Length <= maxMarkerBytes
		return mayBeMarker || e.Last()+1 == end || s.count(e.Base, e.Last()+1) > 0
	}
}

// isAbortMarker reports whether a batch ends an aborted transaction. A step keeps it, because records of that transaction
// may remain in an earlier run. A client that reads those skips all records of their producer until it sees the marker.
func isAbortMarker(batch []byte) bool {
	marker, ok := record.ParseMarker(batch)
	return ok && !marker.Commit
}

// count returns the number of live offsets in [from, to).
func (s liveSet) count(from, to int64) int64 {
	from = max(from, s.start)
	n := max(to-max(from, s.limit), 0)
	to = min(to, s.limit)
	for _, r := range overlapping(s.ranges, from, to) {
		n += min(r.Last+1, to) - max(r.First, from)
	}
	return n
}

// overlapping returns the ranges that have an offset in [from, to).
func overlapping(ranges []OffsetRange, from, to int64) []OffsetRange {
	if from >= to {
		return nil
	}
	ranges = ranges[sort.Search(len(ranges), func(i int) bool { return ranges[i].Last >= from }):]
	return ranges[:sort.Search(len(ranges), func(i int) bool { return ranges[i].First >= to })]
}

// joinRanges returns at most limit ranges that cover ranges, by closing the shortest gaps.
func joinRanges(ranges []OffsetRange, limit int) []OffsetRange {
	excess := len(ranges) - limit
	if excess <= 0 {
		return ranges
	}

	gaps := make([]int64, len(ranges)-1)
	for i := range gaps {
		gaps[i] = ranges[i+1].First - ranges[i].Last
	}

	slices.Sort(gaps)
	longest := gaps[excess-1]
	shorter, _ := slices.BinarySearch(gaps, longest)

	ties := excess - shorter // gaps of exactly that length to close
	joined := append(make([]OffsetRange, 0, limit), ranges[0])
	for _, r := range ranges[1:] {
		last := &joined[len(joined)-1]
		switch gap := r.First - last.Last; {
		case gap < longest:
			last.Last = r.Last
		case gap == longest && ties > 0:
			last.Last = r.Last
			ties--
		default:
			joined = append(joined, r)
		}
	}
	return joined
}

// Removed yields the offsets that a step by offset removes, in ascending ranges. Abort markers at such offsets stay in
// the log.
func (s *CompactionStep) Removed() iter.Seq[OffsetRange] {
	return func(yield func(OffsetRange) bool) {
		next, end := s.First, min(s.End, s.Limit)
		for _, live := range overlapping(s.Live, next, end) {
			if live.First > next && !yield(OffsetRange{next, live.First - 1}) {
				return
			}
			next = live.Last + 1
		}
		if next < end {
			yield(OffsetRange{next, end - 1})
		}
	}
}

// fillRetained writes the segment of a step that compacts by offset.
func (p *Plan) fillRetained(file vfs.File) error {
	c, step := &p.parts[0], p.compaction
	runs := step.selected(c.runs)
	end := runs[len(runs)-1].End

	// A merge since the step was chosen may have extended the runs beyond what Live describes.
	live := liveSet{c.start, min(step.Limit, step.End), step.Live}
	if runs[0].Base < step.First {
		after := slices.Clone(overlapping(step.Live, step.First, step.End))
		if len(after) > 0 {
			after[0].First = max(after[0].First, step.First)
		}
		live.ranges = slices.Insert(after, 0, OffsetRange{0, step.First - 1})
	}

	keep := func(v *record.View) bool { return live.has(v.Offset) }
	w := runWriter{Writer: segment.NewWriter(file, p.index), pace: p.pace}
	filter := record.Filter{Decompressor: p.log.decomp}
	err := scanWanted(runs, c.start, end, p.pace, live.mayKeep(end), func(e *segment.Entry, batch []byte) error {
		if isAbortMarker(batch) {
			return w.add(e, batch)
		}

		// The step's last batch stays even if it is empty, so that the run keeps its end.
		last := e.Last()+1 == end
		if !last && live.count(e.Base, e.Last()+1) == 0 {
			return nil
		}

		out, _, err := filter.Apply(batch, 0, keep)
		if err != nil {
			return malformed(e, err)
		}
		if !last && record.Count(out) == 0 {
			return nil
		}
		return w.add(e, out)
	})
	if err != nil {
		return err
	}
	return w.finish(c.p.id, 0, 0)
}
