package log

import (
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
	stepRanges = 16 << 10
	// remeasureAfter is the time in ms after which a run that has lost only a few live
	// offsets is measured again. They may have been its largest records.
	remeasureAfter = 10 * 60 * 1000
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
}

// Retainer chooses the steps that compact one partition by offset. It remembers how much of
// each run is dead, so that it need not read the whole partition each time. The zero value is
// ready to use. It is not safe for concurrent use.
type Retainer struct {
	measured map[uint64]measurement // by segment ID
}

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
	s := p.snapshot()
	if s.absent() || s.expand() != nil {
		return due, false, nil
	}

	rt.forgetReplaced(s.runs)
	var dead int64
	var batches, ranges int
	for i := range s.runs {
		r := &s.runs[i]
		if r.Base >= policy.Limit {
			break
		}

		live := joinRanges(overlapping(policy.Live, r.Base, r.End), stepRanges)
		full := due.Bytes+r.Bytes > policy.StepBytes || batches+int(r.Entries) > stepBatches || ranges+len(live) > stepRanges
		if full && dead >= policy.MinBytes && dead > 0 {
			due.More = true
			break
		}

		var m measurement
		if !p.log.hasObject(r.seg) { // a step must not depend on the object store
			m = rt.measure(p, s.runs[i:i+1], liveSet{s.start, policy.Limit, live}, policy.Now, stop)
		}
		if err := stop(); err != nil {
			return DueCompaction{}, false, err
		}

		sparse := 2*m.deadBytes >= r.Bytes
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
		}
		due.End = r.End
		due.Bytes += r.Bytes
		dead += m.deadBytes
		batches += int(r.Entries)
		ranges += len(live)
	}

	if dead == 0 || dead < policy.MinBytes {
		return DueCompaction{}, false, nil
	}
	due.Partition = p.id
	due.Limit = policy.Limit
	due.ByOffset = true
	due.Live = joinRanges(overlapping(policy.Live, due.First, due.End), stepRanges)
	return due, true, nil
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
	err := scanRuns(runs, live.start, r.End, pace, func(e *segment.Entry, batch []byte) error {
		switch n := live.count(e.Base, e.Last()+1); {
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
	err := scanRuns(runs, c.start, end, p.pace, func(e *segment.Entry, batch []byte) error {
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
