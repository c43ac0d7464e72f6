package log

import (
	"errors"
	"fmt"
	"slices"
)

// ErrNotAdjacent is returned if a live segment lies between the segments to merge.
var ErrNotAdjacent = errors.New("log: segments are not adjacent")

// Merge begins rewriting segments into one file, which keeps the batches that are live at the given log index. The
// index becomes the ID of the file. ids must be adjacent in the order of Segments; an unknown ID is treated as a
// segment without live data. Writer only.
//
// The plan is written and installed in order with flushes, but has no checkpoint. Sweep
// removes the source segments once no retained checkpoint lists them.
//
// Older plans may still be creating the sources, so Write resolves them. The output
// depends only on the state at index.
func (l *Log) Merge(index uint64, ids ...uint64) *Plan {
	plan := &Plan{log: l, index: index, manifest: Manifest{Index: index}, ids: slices.Clone(ids), merge: true}
	for _, p := range l.parts {
		if start := p.start.Load(); start < p.end.Load() {
			plan.parts = append(plan.parts, capture{p: p, start: start, held: p.snapshot().runs})
		}
	}
	for _, id := range ids {
		if s, missing := l.wanted(id); s != nil && !missing {
			plan.present = append(plan.present, s)
		}
	}
	l.begin(plan)
	return plan
}

// prepare resolves the runs that a merge writes. Older plans must be installed. Records
// trimmed or dropped after the plan's index are written too, so that all replicas write
// the same file.
func (p *Plan) prepare() error {
	if p.prepared {
		return nil
	}
	if err := p.checkOlderInstalled(); err != nil {
		return err
	}

	resolve := p.prepareMerge
	if p.compaction != nil {
		resolve = p.prepareCompaction
	} else if p.drops {
		resolve = p.prepareDrop
	}
	if !p.resolved {
		if err := resolve(); err != nil {
			return err
		}
		p.resolved = true
	}

	err := p.separateSources()
	p.prepared = err == nil
	return err
}

func (p *Plan) prepareMerge() error {
	if err := p.log.ReleaseTrimmed(); err != nil { // the leader may have skipped segments that are dead
		return err
	}
	sources, err := p.adjacentSources()
	if err != nil {
		return err
	}

	at := make(map[uint64]int, len(p.parts))
	for i := range p.parts {
		at[p.parts[i].p.id] = i
		p.parts[i].runs = nil // a failed attempt may have added runs
	}

	for _, s := range sources {
		runs, err := p.log.runTable(s)
		if errors.Is(err, ErrCorrupt) && slices.Contains(p.present, s) {
			runs, err = heldRuns(s, p.parts, err)
		}
		if err != nil {
			return err
		}

		for _, r := range runs {
			i, ok := at[r.Partition]
			if !ok || r.End <= p.parts[i].start || p.log.supersededOf(r.Partition).has(s.meta.ID) {
				continue
			}
			p.parts[i].runs = append(p.parts[i].runs, run{Run: r, seg: s})
			p.parts[i].end = r.End
		}
	}

	p.parts = slices.DeleteFunc(p.parts, func(c capture) bool { return len(c.runs) == 0 })
	p.sources = sources
	return nil
}

func (p *Plan) checkOlderInstalled() error {
	p.log.mu.RLock()
	defer p.log.mu.RUnlock()
	if slices.ContainsFunc(p.needs, func(older *Plan) bool { return !older.installed && !older.aborted }) {
		return fmt.Errorf("%w: merge %d before an older plan is installed", ErrOrder, p.index)
	}
	return nil
}

// adjacentSources returns the segments to merge and checks that no live or missing
// segment lies between them. It ignores dead segments, because each node removes those
// at a different time.
func (p *Plan) adjacentSources() ([]*segmentFile, error) {
	l := p.log
	l.mu.RLock()
	defer l.mu.RUnlock()

	var found []*segmentFile
	between, absent := false, false
	for _, s := range l.segments {
		wanted := slices.Contains(p.ids, s.meta.ID)
		switch {
		case s.replaced:
		case wanted && s.file() == nil:
			return nil, fmt.Errorf("%w: %s", ErrMissing, SegmentName(s.meta.ID))
		case wanted && absent:
			return nil, fmt.Errorf("%w: between segments %x", ErrMissing, p.ids)
		case wanted && between:
			return nil, fmt.Errorf("%w: %x", ErrNotAdjacent, p.ids)
		case wanted:
			found = append(found, s)
		case s.file() == nil: // a missing segment may be live
			absent = len(found) > 0
		case s.runs.Load() == 0:
		case len(found) > 0:
			between = true
		}
	}
	return found, nil
}

// runsIn returns the index range of the partition's runs in the given segments. The
// caller holds mu.
func (p *Partition) runsIn(segments []*segmentFile) (from, to int) {
	in := func(r run) bool { return slices.Contains(segments, r.seg) }
	from = slices.IndexFunc(p.runs, in)
	if from < 0 {
		return 0, 0
	}
	to = from
	for to < len(p.runs) && in(p.runs[to]) {
		to++
	}
	return from, to
}

// replace substitutes the merged run for its source runs. If all of those were trimmed
// or dropped, the merged run is dead too and is not added.
func (p *Partition) replace(sources []*segmentFile, r run) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if from, to := p.runsIn(sources); from < to {
		p.hold(&r)
		p.releaseRuns(p.runs[from:to])
		p.setRuns(slices.Concat(p.runs[:from], []run{r}, p.runs[to:]))
	}
}

// AbortMerge cancels a merge or compaction step that cannot be written. The
// sources stay unchanged. The caller must still call Release. Writer only.
func (l *Log) AbortMerge(p *Plan) error {
	at := slices.Index(l.plans, p)
	if at < 0 || !p.merge {
		return fmt.Errorf("%w: plan %d is not a pending merge", ErrOrder, p.index)
	}
	l.plans = slices.Delete(l.plans, at, at+1)
	p.aborted = true
	l.aborted = max(l.aborted, p.index)
	l.indexes.endRewrite(p)
	for _, later := range l.plans {
		later.needs = slices.DeleteFunc(later.needs, func(q *Plan) bool { return q == p })
	}
	if p.seg != nil {
		return errors.Join(p.seg.file().Close(), l.fs.Remove(l.path(p.index)))
	}
	return nil
}
