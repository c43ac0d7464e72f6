package log

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/segment"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// Compaction removes the records of a partition that a later record with the same key
// supersedes. A pass maps the keys of an uncompacted range to their last offsets, then
// rewrites all runs below the end of that range, oldest first, in steps of bounded size.
//
// A step writes its runs into a new segment and marks them as superseded in their old
// ones. Other partitions' data is not copied; merges reclaim the dead space later.
//
// All progress is stored in the run tables (segment.Run.Compacted), so a pass resumes after
// a restart or on another leader. The output of a step depends only on its command and on
// the state at its log index.

// CompactionStep describes one step. The leader chooses it with NextCompaction and
// replicates it, and every replica passes it to Compact.
type CompactionStep struct {
	Partition uint64
	// First and End select the runs that overlap [First, End).
	First, End int64
	// Limit is the end of the compacted range. Records from Limit on are not removed, and supersede no others.
	Limit int64
	// Now is the time in ms at which delete horizons are evaluated. A delete horizon is the time from which a batch's
	// tombstones may be removed. Horizon becomes the delete horizon of tombstones that are compacted for the first
	// time.
	Now, Horizon int64
	// ByOffset makes the step ignore keys, Now and Horizon. It removes the records in [First, End)
	// that are below Limit and in none of the ascending ranges in Live. See Retainer.
	ByOffset bool
	Live     []OffsetRange
	// Retention is RetainPolicy.Retention. It does not affect what the step writes.
	Retention bool
	// Aborted reports whether the transactional batch at base, which is below Limit, was aborted. The records of such a
	// batch are removed and supersede nothing. Each replica sets Aborted from its own state; nil means that no batch
	// was aborted.
	Aborted func(base int64) bool
}

// isAborted reports whether the batch at base holds aborted records.
func (s *CompactionStep) isAborted(base int64, batch []byte) bool {
	return s.Aborted != nil && record.IsTransactional(batch) && !record.IsControl(batch) && s.Aborted(base)
}

// CompactionPolicy tells NextCompaction when a pass is due.
type CompactionPolicy struct {
	// Limit is the lowest offset that must not be compacted.
	Limit int64
	// DirtyRatio is the uncompacted fraction of the bytes below Limit that starts a pass.
	DirtyRatio float64
	// Overdue is a time in ms. A pass starts if the timestamp or the append time of the first uncompacted batch is not
	// later than Overdue.
	Overdue int64
	// Now is the current time and TombstoneAge the time for which tombstones stay, in ms.
	Now, TombstoneAge int64
	// StepBytes limits the input of a step. A step always has at least one run, even if that run is larger.
	StepBytes int64
}

const (
	// stepBatches limits the batches of a step, whose index is held in memory.
	stepBatches = 512 << 10
	// passSteps limits the uncompacted bytes of one pass, in multiples of StepBytes, unless
	// the compacted part is larger. Flushes wait while the keys are read.
	passSteps = 4
	// compactionRead is the size of one read in bytes.
	compactionRead = 1 << 20
)

// DueCompaction is a step that NextCompaction found to be due.
type DueCompaction struct {
	CompactionStep
	Bytes int64 // size of its input before compression
	Space int64 // the disk space that a copy of its input may need, in bytes
	More  bool  // the pass has further steps
}

// add counts a run as a part of the step's input.
func (due *DueCompaction) add(r *run) {
	// A step compresses again what it keeps, perhaps less well. Without this bound, a run that has shrunk ten times could
	// need more space than the disk has.
	const maxGrowth = 2
	due.Bytes += r.Bytes
	due.Space += min(r.Bytes, maxGrowth*r.Stored)
}

// MayCompact reports whether NextCompaction may find a step. It judges old runs by the totals of their spans,
// so a repeated call does no I/O.
func (p *Partition) MayCompact(policy CompactionPolicy) bool {
	s := p.snapshot()
	if s.absent() || len(s.runs) == 0 {
		return false
	}

	first := s.runs[0].Run
	if r := &s.runs[0]; r.span != nil {
		at, err := p.locate(r, max(s.start, r.Base))
		if err != nil {
			return false
		}
		first = at.run
	}

	limit, clean := min(policy.Limit, s.runs[len(s.runs)-1].End), cleanOffset(s.runs, s.start)
	if limit > clean && (first.Compacted > clean || p.passTarget(s, clean, limit, &policy) > 0) {
		return true
	}
	return slices.ContainsFunc(s.runs, func(r run) bool { return r.hasExpired(policy.Now, min(clean, limit)) })
}

// hasExpired reports whether a run has tombstones that a step up to target may remove at now. For a span, the result
// may be true although none of the span's runs has such tombstones.
func (r *run) hasExpired(now, target int64) bool {
	end := r.End
	if r.span != nil {
		end = r.span.firstEnd
	}
	return r.Horizon != 0 && r.Horizon <= now && min(end, r.Compacted) <= target
}

// NextCompaction returns the partition's next compaction step; ok is false if none is due.
// It may read index pages. It returns nothing while a segment of the log is missing.
func (p *Partition) NextCompaction(policy CompactionPolicy) (due DueCompaction, ok bool) {
	if !p.MayCompact(policy) {
		return due, false
	}

	s := p.snapshot()
	if s.absent() || s.expand() != nil || len(s.runs) == 0 {
		return due, false
	}

	limit, clean := min(policy.Limit, s.runs[len(s.runs)-1].End), cleanOffset(s.runs, s.start)
	target := min(s.runs[0].Compacted, limit) // above clean while a pass is in progress
	if target <= clean && limit > clean {
		target = p.passTarget(s, clean, limit, &policy)
	}

	first := slices.IndexFunc(s.runs, func(r run) bool { return max(r.Compacted, s.start) < target })
	end := target
	if first < 0 { // no pass is due, but tombstones may have expired
		target = min(clean, limit)
		first = slices.IndexFunc(s.runs, func(r run) bool { return r.hasExpired(policy.Now, target) })
		if first < 0 {
			return due, false
		}
		end = s.runs[first].End
	}

	due.CompactionStep = CompactionStep{
		Partition: p.id,
		First:     s.runs[first].Base,
		Limit:     target,
		Now:       policy.Now,
		Horizon:   policy.Now + policy.TombstoneAge,
	}

	batches := 0
	for i, r := range s.runs[first:] {
		if r.Base >= end {
			break
		}
		batches += int(r.Entries)
		if i > 0 && (due.Bytes+r.Bytes > policy.StepBytes || batches > stepBatches) {
			due.More = true
			break
		}
		due.End = r.End
		due.add(&r)
	}
	return due, true
}

// cleanOffset returns the offset below which no record supersedes another.
func cleanOffset(runs []run, start int64) int64 {
	clean := int64(math.MaxInt64)
	for i := range runs {
		clean = min(clean, runs[i].Compacted)
	}
	return max(clean, start)
}

// passTarget returns the offset up to which a new pass should compact, or 0 if none is due.
func (p *Partition) passTarget(s snapshot, clean, limit int64, policy *CompactionPolicy) int64 {
	var cleanBytes, dirtyBytes float64
	target := limit
	for i := range s.runs {
		r := &s.runs[i]
		cleanBytes += float64(r.CleanBytes)
		if n := min(r.End, limit) - r.Compacted; n > 0 {
			dirtyBytes += float64(r.Bytes-r.CleanBytes) * float64(n) / float64(r.End-r.Compacted)
			if r.End > clean && dirtyBytes >= max(float64(passSteps*policy.StepBytes), cleanBytes) {
				target = min(target, r.End)
			}
		}
	}
	if dirtyBytes >= policy.DirtyRatio*(dirtyBytes+cleanBytes) {
		return target
	}

	if policy.Overdue < 0 {
		return 0
	}
	if time, ok := p.earliestTime(s, clean); ok && time <= policy.Overdue {
		return target
	}
	return 0
}

// Unflushed returns the size of the partition's head in bytes and the timestamp (ms) of its
// first batch, or its append time if that is earlier. Both are 0 if the head is empty.
func (p *Partition) Unflushed() (bytes, timestamp int64) {
	s := p.snapshot()
	if len(s.head) == 0 {
		return 0, 0
	}
	bytes = p.size.Load()
	for i := range s.runs {
		bytes -= s.runs[i].Bytes
	}
	return max(bytes, 1), min(s.head[0].maxTS, s.head[0].body.time)
}

// compaction is the state of a plan that runs a CompactionStep.
type compaction struct {
	CompactionStep
	clean int64 // cleanOffset of the partition at the plan's index
	last  int64 // last offset of the partition at that index
	runs  []run // the partition's runs at that index; nil if older plans were still changing them

	superseded supersededRanges // the partition's superseded ranges after the step
}

// Compact begins a compaction step at the given log index, which becomes the ID of the new
// file. The plan is used like that of Merge. Writer only.
func (l *Log) Compact(index uint64, step CompactionStep) *Plan {
	plan := &Plan{
		log:        l,
		index:      index,
		manifest:   Manifest{Index: index},
		merge:      true,
		compaction: &compaction{CompactionStep: step},
	}
	if p := l.parts[step.Partition]; p != nil {
		plan.parts = []capture{{p: p, start: p.start.Load()}}
		plan.compaction.last = p.End() - 1
		if s := p.snapshot(); len(l.plans) == 0 && !s.absent() {
			plan.compaction.runs = s.runs
		}
	}
	l.begin(plan)
	return plan
}

// prepareCompaction resolves the runs of a step. Older plans must be installed.
func (p *Plan) prepareCompaction() error {
	if p.Empty() {
		return nil
	}

	c, step := &p.parts[0], p.compaction
	runs, err := p.runsAtIndex(c)
	if err != nil {
		return err
	}

	c.runs, step.clean = runs, cleanOffset(runs, c.start)
	for _, r := range step.selected(runs) {
		p.sources = append(p.sources, r.seg)
	}

	if len(p.sources) == 0 {
		p.parts = nil
		return nil
	}
	step.superseded = p.log.supersededOf(step.Partition).after(p.index, &step.CompactionStep, runs)
	return nil
}

// selects reports whether the step rewrites a run.
func (s *CompactionStep) selects(r *run) bool { return r.End > s.First && r.Base < s.End }

// selected returns the runs that the step rewrites.
func (c *compaction) selected(runs []run) []run {
	return slices.DeleteFunc(slices.Clone(runs), func(r run) bool { return !c.selects(&r) })
}

// runsAtIndex returns the runs that a partition had at the plan's index, including those
// that were trimmed or dropped since.
func (p *Plan) runsAtIndex(c *capture) ([]run, error) {
	now := c.p.snapshot()
	if now.absent() {
		return nil, fmt.Errorf("%w: compaction needs all segments", ErrMissing)
	}
	if now.start == c.start && !now.dropped {
		return expand(now.runs, c.start)
	}
	if runs, err := expand(p.compaction.runs, c.start); err == nil && len(runs) > 0 {
		return runs, nil
	}

	p.log.mu.RLock()
	listed := p.listed()
	p.log.mu.RUnlock()

	var runs []run
	superseded := p.log.supersededOf(c.p.id)
	for _, s := range listed {
		if superseded.has(s.meta.ID) {
			continue
		}

		table, err := s.file().Runs()
		if err != nil {
			return nil, err
		}
		for _, r := range table {
			if r.Partition == c.p.id && r.End > c.start {
				runs = append(runs, run{Run: r, seg: s})
			}
		}
	}
	return runs, nil
}

// offsets returns the map of the keys from offset from up to the step's limit, or up to
// where the map became full.
//
// The steps of a pass share one map. A replica that restarts during the pass rebuilds it,
// possibly from a higher offset, and still removes the same records: keys below from
// supersede nothing in the step's runs, and earlier steps kept the last record of each key.
func (p *Plan) offsets(c *capture, from int64) (*offsetMap, error) {
	l, limit := p.log, p.compaction.Limit
	if m := l.offsets; m != nil && m.partition == c.p.id && m.from <= from && m.to == limit {
		return m, nil
	}

	l.offsets = nil
	m := newOffsetMap(int(min(max(limit-from, 0), int64(l.compactionKeys))))
	m.partition = c.p.id
	m.from = from
	m.to = limit
	var it record.Iter
	errFull := errors.New("offset map is full")
	err := scanRuns(c.runs, from, limit, p.pace, func(e *segment.Entry, batch []byte) error {
		if p.compaction.isAborted(e.Base, batch) {
			return nil
		}

		if it.Reset(batch, l.decomp) == nil {
			it.SkipTo(from)
		}
		for v := it.View(); it.Next() && v.Offset < limit; {
			if v.Key != nil && !v.IsControl() && !m.put(v.Key, v.Offset) {
				m.to = v.Offset
				return errFull
			}
		}
		return malformed(e, it.Err())
	})
	if err != nil && err != errFull {
		return nil, err
	}
	return m, nil
}

// malformed wraps an error in the records of a batch; nil stays nil.
func malformed(e *segment.Entry, err error) error {
	if err == nil {
		return nil
	}
	return &DecodeError{First: e.Base, Last: e.Last(), Err: err}
}

// scanRuns calls fn for each batch of runs that overlaps [from, to), bypassing the cache. The
// batch is valid only during the call. pace may be nil.
func scanRuns(runs []run, from, to int64, pace func(int) error, fn func(*segment.Entry, []byte) error) error {
	return scanWanted(runs, from, to, pace, func(*segment.Entry) bool { return true }, fn)
}

// scanWanted is like scanRuns, but does not read the batches for which wanted returns false.
func scanWanted(
	runs []run,
	from, to int64,
	pace func(int) error,
	wanted func(*segment.Entry) bool,
	fn func(*segment.Entry, []byte) error,
) error {
	var (
		pending []segment.Entry // not read yet
		size    int             // total length of the pending batches
		buf     []byte
		blocks  segment.RecentBlocks
		current segment.Entry // declared here, so that passing it to wanted allocates only once
	)
	read := func(r *run) (err error) {
		if buf, err = r.seg.waitingFile().Batches(buf[:0], &blocks, pending...); err != nil {
			return err
		}

		for i, rest := 0, buf; i < len(pending); i++ {
			e := &pending[i]
			applyAppendTime(rest[:e.Length], e)
			if err := fn(e, rest[:e.Length]); err != nil {
				return err
			}
			rest = rest[e.Length:]
		}

		pending, size = pending[:0], 0
		if pace != nil {
			return pace(0) // lets the caller cancel
		}
		return nil
	}

	for i := range runs {
		r := &runs[i]
		if r.End <= from || r.Base >= to {
			continue
		}

		one := capture{start: from, runs: runs[i : i+1]}
		err := one.each(func(_ source, e segment.Entry) error {
			current = e
			if e.Base >= to || !wanted(&current) {
				return nil
			}
			if size >= compactionRead {
				if err := read(r); err != nil {
					return err
				}
			}
			pending = append(pending, e)
			size += int(e.Length)
			return nil
		})

		if err == nil {
			err = read(r)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// fillCompacted writes the segment of a step.
func (p *Plan) fillCompacted(file vfs.File) error {
	c, step := &p.parts[0], p.compaction
	if step.ByOffset {
		return p.fillRetained(file)
	}

	runs := step.selected(c.runs)
	from, end := cleanOffset(runs, c.start), runs[len(runs)-1].End
	keys, err := p.offsets(c, from)
	if err != nil {
		return err
	}

	p.log.offsets = nil
	if end < keys.to {
		p.log.offsets = keys // for the next step of the pass
	}
	var (
		w       = runWriter{Writer: segment.NewWriter(file, p.index), pace: p.pace}
		filter  = record.Filter{Decompressor: p.log.decomp}
		horizon int64 // earliest delete horizon of the remaining tombstones
		expired bool  // the horizon of the current batch has passed
		aborted bool  // the current batch was aborted
	)

	// A tombstone may be removed only when no older record of its key remains, which is the case below step.clean. As
	// in Kafka, the partition's last record always stays, because some clients start again from the beginning when a
	// log ends in an empty batch.
	keep := func(v *record.View) bool {
		switch {
		case v.Offset < c.start, aborted && v.Offset < keys.to:
			return false
		case v.Offset >= keys.to || v.Offset == step.last || v.Key == nil:
			return true
		}
		return !(expired && v.IsTombstone() && v.Offset < step.clean) && !keys.supersedes(v.Key, v.Offset)
	}

	compacted := max(from, keys.to)
	err = scanRuns(runs, c.start, end, p.pace, func(e *segment.Entry, batch []byte) error {
		if record.IsControl(batch) {
			if step.markerExpired(e) && e.Last()+1 < end {
				return nil
			}
			return w.add(e, batch)
		}

		aborted = step.isAborted(e.Base, batch)
		old, fresh := record.DeleteHorizon(batch), int64(0)
		expired = old != 0 && old <= step.Now
		if e.Last() < keys.to {
			fresh = step.Horizon
		}

		out, tombstones, err := filter.Apply(batch, fresh, keep)
		if err != nil {
			return malformed(e, err)
		}

		// The step's last batch stays even if it is empty, so that the run keeps its end.
		if record.Count(out) == 0 && e.Last()+1 < end {
			return nil
		}

		// An expired tombstone that stays as the last record waits for the next pass.
		waits := expired && e.Last() == step.last && e.Last() < step.clean
		if tombstones && e.Last() < compacted && !waits {
			horizon = earlierHorizon(horizon, record.DeleteHorizon(out))
		}
		return w.add(e, out)
	})
	if err != nil {
		return err
	}
	return w.finish(c.p.id, compacted, horizon)
}

// markerExpired reports whether a transaction marker may be removed. A consumer needs an abort marker only after
// aborted records, which an earlier pass has removed, and never needs a commit marker. Like tombstones, markers stay
// for a while so that readers in progress are not affected.
func (c *compaction) markerExpired(e *segment.Entry) bool {
	age := c.Horizon - c.Now
	return e.Last() < c.clean && e.Last() != c.last && e.Appended+age <= c.Now
}

// runWriter writes the segment of a step, which has one run.
type runWriter struct {
	*segment.Writer
	pace    func(bytes int) error // may be nil
	index   []segment.Entry
	unpaced int
}

// add writes what remains of the batch that e describes.
func (w *runWriter) add(e *segment.Entry, batch []byte) error {
	w.index = append(w.index, segment.Entry{
		Base:      e.Base,
		Length:    int32(len(batch)),
		LastDelta: e.LastDelta,
		MaxTime:   record.MaxTimestamp(batch),
		Appended:  e.Appended,
	})

	var err error
	if e.Packed {
		err = w.Repack(batch)
	} else {
		err = w.Append(batch, nil)
	}
	if err != nil {
		return err
	}

	w.unpaced += len(batch)
	if w.unpaced < windowBytes || w.pace == nil {
		return nil
	}

	n := w.unpaced
	w.unpaced = 0
	return w.pace(n)
}

// finish writes the index of the run and ends the file.
func (w *runWriter) finish(partition uint64, compacted, horizon int64) error {
	w.BeginRun(partition)
	w.SetCompacted(compacted, horizon)
	for i, e := range w.index {
		w.Add(e, i)
	}
	if err := w.EndRun(); err != nil {
		return err
	}
	_, _, err := w.Finish()
	return err
}

// earlierHorizon returns the earlier of two delete horizons, where 0 is none.
func earlierHorizon(a, b int64) int64 {
	if a == 0 || (b != 0 && b < a) {
		return b
	}
	return a
}

// listCompacted adds the segment of an installed step to the plan's manifest, after the step's source segments. The
// sources stay listed, because other partitions may have runs in them. The caller holds Log.mu.
func (p *Plan) listCompacted(step *Plan) {
	for i, meta := range slices.Backward(p.manifest.Segments) {
		if slices.ContainsFunc(step.sources, func(s *segmentFile) bool { return s.meta.ID == meta.ID }) {
			p.manifest.Segments = slices.Insert(p.manifest.Segments, i+1, step.seg.meta)
			p.pin(step.seg)
			return
		}
	}
}
