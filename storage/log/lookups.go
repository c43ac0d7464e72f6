package log

import (
	"cmp"
	"math/bits"
	"slices"
	"sync/atomic"

	"github.com/trivium-mq/trivium/storage/segment"
)

// Retention, quotas, compaction and statistics repeat the same lookups in a partition's old runs each second. The
// partition caches the latest results, so that only a new lookup reads a file.

// lookups caches those results. Each value is immutable.
type lookups struct {
	positions atomic.Pointer[[]spanPosition] // newest first
	oldest    atomic.Pointer[spanBytes]
	batchTime atomic.Pointer[batchTime]
}

// keptPositions is the number of cached results of locate. It is enough for the start of a partition and the ack floors
// of a few share groups.
const keptPositions = 4

// spanPosition is one run of a span.
type spanPosition struct {
	span   *span
	run    segment.Run
	before int64 // sum of Run.Bytes over the span's earlier runs
}

// locate returns the run of the span r that holds offset.
func (p *Partition) locate(r *run, offset int64) (spanPosition, error) {
	var known []spanPosition
	if list := p.lookups.positions.Load(); list != nil {
		known = *list
	}
	for _, at := range known {
		if at.span == r.span && at.run.Base <= offset && offset < at.run.End {
			return at, nil
		}
	}

	at := spanPosition{span: r.span}
	err := r.visit(func(_ int, one *segment.Run) bool {
		at.before += at.run.Bytes
		at.run = *one
		return one.End <= offset
	})
	if err != nil || at.run.End <= offset {
		return spanPosition{}, cmp.Or(err, errSpan)
	}
	p.lookups.positions.Store(new(slices.Concat([]spanPosition{at}, known[:min(len(known), keptPositions-1)])))
	return at, nil
}

// spanBytes is the size on disk of the records [from, to) of a span.
type spanBytes struct {
	span     *span
	from, to int64
	groups   []segmentBytes
}

// segmentBytes is the size of some adjacent runs, and the ID of the first one's segment.
type segmentBytes struct {
	id    uint64
	bytes int64
}

// oldestBytes returns the size on disk of the records [from, to) of the span r, in groups of 1, 1, 2, 4, 8 and more
// runs, so that the oldest records are attributed most precisely. Records whose runs cannot be read are left out.
func (p *Partition) oldestBytes(r *run, from, to int64) []segmentBytes {
	from, to = max(from, r.Base), min(to, r.End)
	if known := p.lookups.oldest.Load(); known != nil && known.span == r.span && known.from == from && known.to == to {
		return known.groups
	}

	var groups []segmentBytes
	var runs uint
	err := r.visit(func(member int, one *segment.Run) bool {
		if one.End <= from {
			return true
		}
		if bits.Len(runs) == len(groups) {
			groups = append(groups, segmentBytes{id: r.span.index.segments[member].meta.ID})
		}
		groups[len(groups)-1].bytes += part(one, one.Stored, from, to)
		runs++
		return one.End < to
	})
	if err == nil {
		p.lookups.oldest.Store(&spanBytes{r.span, from, to, groups})
	}
	return groups
}

// batchTime is a result of earliestTime.
type batchTime struct{ offset, time int64 }

// earliestTime returns the timestamp (ms) of the batch at or after offset, or its append time if that is
// earlier. ok is false if there is no such batch or its index cannot be read.
func (p *Partition) earliestTime(s snapshot, offset int64) (time int64, ok bool) {
	if known := p.lookups.batchTime.Load(); known != nil && known.offset == offset {
		return known.time, true
	}

	w := walker{p: p, snapshot: s}
	if w.seek(offset) != nil || w.done {
		return 0, false
	}
	time = min(w.entry.MaxTime, w.entry.Appended)
	p.lookups.batchTime.Store(&batchTime{offset, time})
	return time, true
}
