package log

import (
	"fmt"
	"sort"

	"github.com/trivium-mq/trivium/storage/segment"
)

// AppendBoundary divides a partition by the time at which its records were appended.
type AppendBoundary struct {
	// Offset is at least Start. The records below Offset were appended before the given time, and the other records at
	// or after that time.
	Offset int64
	// Next is a lower bound, in ms, for the append times of the partition's current records from Offset on.
	Next int64
}

// AppendBoundary finds the first record in the offsets [from, to) that was appended at or after
// time (ms), or else the end of that range or of the partition. The append times in the range must
// not decrease, and its limits must not be inside a batch. Record timestamps play no part. It reads
// index pages only if the boundary is inside a run.
//
// With a *PendingError, the boundary is still valid but may be too low.
func (p *Partition) AppendBoundary(time, from, to int64) (AppendBoundary, error) {
	for try := 1; ; try++ {
		w := walker{p: p, snapshot: p.snapshot()}
		b, err := w.appendBoundary(boundarySearch{time, from, to})
		b.Offset = max(b.Offset, from, w.start)
		if err == nil {
			return b, nil
		}
		if !stale(err) || try == maxTries {
			return b, fmt.Errorf("log: partition %d at append time %d: %w", p.id, time, p.log.readerError(err))
		}
	}
}

// boundarySearch holds the arguments of Partition.AppendBoundary.
type boundarySearch struct{ time, from, to int64 }

// reached reports whether the batch with an offset and an append time is at or beyond the boundary.
func (s boundarySearch) reached(offset, appended int64) bool {
	return offset >= s.to || (offset >= s.from && appended >= s.time)
}

func (w *walker) appendBoundary(s boundarySearch) (AppendBoundary, error) {
	b := AppendBoundary{Next: s.time}
	if w.dropped {
		return b, ErrDropped
	}

	if i := sort.Search(len(w.head), func(i int) bool { return s.reached(w.head[i].base, w.head[i].body.time) }); i > 0 {
		b.Offset = w.head[i-1].last() + 1
		if i < len(w.head) {
			b.Next = w.head[i].body.time
		}
		return b, nil
	}

	match := func(r *segment.Run) bool { return s.reached(r.End-1, r.LastAppended) }
	i := sort.Search(len(w.runs), func(i int) bool { return match(&w.runs[i].Run) })
	if i > 0 {
		b.Offset = w.runs[i-1].End
	}
	if err := w.enterItem(i, match); err != nil {
		return b, err
	}
	if !w.inHead() && w.run.Base > w.runs[i].Base { // inside a span
		b.Offset = w.run.Base
	}

	switch {
	case !w.inHead() && !s.reached(w.run.Base, w.run.FirstAppended):
		return w.searchRun(b, s)
	case w.absent(): // the boundary may lie in a missing segment
		return b, w.seek(max(b.Offset, w.start))
	case !w.inHead():
		b.Next = w.run.FirstAppended
	case len(w.head) > 0:
		b.Next = w.head[0].body.time
	}
	return b, nil
}

// searchRun raises b to the boundary inside the current run, whose first batch is below it.
func (w *walker) searchRun(b AppendBoundary, s boundarySearch) (AppendBoundary, error) {
	if err := w.search(func(e *segment.Entry) bool { return !s.reached(e.Base, e.Appended) }); err != nil {
		return b, err
	}

	b.Offset = w.entry.Last() + 1
	if err := w.next(); err != nil {
		return b, err
	}
	b.Next = w.entry.Appended
	return b, nil
}

// AppendTime returns when the record at offset was appended, in ms. If that record was removed, the
// result is that of the next one, or 0 at the end of the partition. It has the errors of Read.
func (p *Partition) AppendTime(offset int64) (int64, error) {
	for try := 1; ; try++ {
		w := walker{p: p, snapshot: p.snapshot()}
		err := w.seek(offset)
		switch {
		case err == nil && w.done:
			return 0, nil
		case err == nil:
			return w.entry.Appended, nil
		case !stale(err) || try == maxTries:
			return 0, fmt.Errorf("log: partition %d at offset %d: %w", p.id, offset, p.log.readerError(err))
		}
	}
}
