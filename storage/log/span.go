package log

import (
	"errors"
	"fmt"
	"iter"
	"math"
	"math/bits"
	"slices"

	"github.com/trivium-mq/trivium/storage/invariants"
	"github.com/trivium-mq/trivium/storage/segment"
)

// A partition has a run in each segment that was written while it was active, which is too many to
// keep in memory. Its list of runs therefore holds spans in the place of old runs. A span stands for
// up to maxMembers runs, whose details are in one page of an index file (run_index.go).
//
// These invariants hold:
//
//   - The runs of a span have no gaps between their offsets, so no other run ever belongs inside the span.
//   - A span never changes. It is replaced by other spans and runs that stand for the same runs, which
//     readers cannot tell apart. A merge or a compaction step first takes its runs out of their spans.
//   - The counters of a segment include its runs in spans. The writer does no I/O, so the runs that it
//     trims from a span still count until ReleaseTrimmed has read their page. A segment may thus look
//     live for a moment longer, but never looks dead too early.

// span is the part of a run value that makes it stand for several runs. The other fields of that run value hold the
// totals and extremes of those runs, and its IndexPos and IndexBytes locate their page in the index file.
type span struct {
	index    *runIndex
	members  memberSet // the segments of its runs; the page may have further runs
	firstEnd int64     // End of its first run
}

// maxMembers is the number of segments that one index file covers.
const maxMembers = 256

// memberSet is a set of indexes into runIndex.segments.
type memberSet [maxMembers / 64]uint64

func (s *memberSet) add(member int) { s[member/64] |= 1 << (member % 64) }

func (s *memberSet) has(member int) bool { return s[member/64]&(1<<(member%64)) != 0 }

func (s memberSet) and(other memberSet) memberSet {
	for i := range s {
		s[i] &= other[i]
	}
	return s
}

func (s memberSet) or(other memberSet) memberSet {
	for i := range s {
		s[i] |= other[i]
	}
	return s
}

func (s memberSet) without(other memberSet) memberSet {
	for i := range s {
		s[i] &^= other[i]
	}
	return s
}

func (s memberSet) count() (n int) {
	for _, word := range s {
		n += bits.OnesCount64(word)
	}
	return n
}

// all yields the members in ascending order.
func (s memberSet) all() iter.Seq[int] {
	return func(yield func(int) bool) {
		for i, word := range s {
			for ; word != 0; word &= word - 1 {
				if !yield(64*i + bits.TrailingZeros64(word)) {
					return
				}
			}
		}
	}
}

// segments yields the segment of a run, or those of a span in the order of their offsets.
func (r *run) segments() iter.Seq[*segmentFile] {
	return func(yield func(*segmentFile) bool) {
		if r.span == nil {
			yield(r.seg)
			return
		}
		for member := range r.span.members.all() {
			if !yield(r.span.index.segments[member]) {
				return
			}
		}
	}
}

// isIn reports whether one of r's segments satisfies match.
func (r *run) isIn(match func(*segmentFile) bool) bool {
	for s := range r.segments() {
		if match(s) {
			return true
		}
	}
	return false
}

// newSpan returns a span of one run.
func newSpan(index *runIndex, member int, first *segment.Run) run {
	r := run{Run: *first, span: &span{index: index, firstEnd: first.End}}
	r.span.members.add(member)
	return r
}

// extend adds the run that begins at r.End to a span that is not in use yet.
func (r *run) extend(member int, next *segment.Run) {
	if invariants.Enabled {
		invariants.Check(r.End == next.Base, "a span that ends at offset %d takes a run from %d", r.End, next.Base)
	}
	r.span.members.add(member)
	r.End = next.End
	r.LastAppended = next.LastAppended
	r.MaxTime = max(r.MaxTime, next.MaxTime)
	r.Bytes += next.Bytes
	r.Stored += next.Stored
	r.Entries = uint32(min(uint64(r.Entries)+uint64(next.Entries), math.MaxUint32))
	r.Compacted = min(r.Compacted, next.Compacted)
	r.CleanBytes += next.CleanBytes
	r.Horizon = earlierHorizon(r.Horizon, next.Horizon)
}

// errSpan reports that neither the index file nor the run tables have the runs of a span.
var errSpan = errors.New("log: the index of old runs cannot be read")

// visit calls fn for each run of a span, with its member number, until fn returns false. If the page is
// damaged, it reads the run tables instead.
func (r *run) visit(fn func(member int, one *segment.Run) bool) error {
	index := r.span.index
	page, err := index.page(r)
	if err == nil {
		return decodeRunPage(page, r.span.members, fn)
	}
	if segment.Transient(err) {
		return err
	}

	index.markDamaged()
	for member := range r.span.members.all() {
		table, err := index.segments[member].file().Runs()
		if segment.Transient(err) {
			return err
		}
		if err != nil {
			return fmt.Errorf("%w: %w", errSpan, index.log.readError(index.segments[member], err))
		}

		i := slices.IndexFunc(table, func(one segment.Run) bool { return one.Partition == r.Partition })
		if i < 0 {
			return fmt.Errorf("%w: %s", errSpan, SegmentName(index.segments[member].meta.ID))
		}
		if !fn(member, &table[i]) {
			break
		}
	}
	return nil
}

// from returns up to limit of the runs that r stands for, beginning with the first that satisfies
// match. If r is no span, the result is r itself.
func (r *run) from(match func(*segment.Run) bool, limit int) (runs []run, err error) {
	if r.span == nil {
		return []run{*r}, nil
	}
	err = r.visit(func(member int, one *segment.Run) bool {
		if runs == nil && match(one) {
			runs = make([]run, 0, min(limit, r.span.members.count()))
		}
		if runs != nil {
			runs = append(runs, run{Run: *one, seg: r.span.index.segments[member]})
		}
		return len(runs) < limit
	})
	return runs, err
}

// expand replaces the spans in a list by their runs, and omits the runs below start. It does not modify
// the list.
func expand(runs []run, start int64) ([]run, error) {
	if !slices.ContainsFunc(runs, func(r run) bool { return r.span != nil || r.End <= start }) {
		return runs, nil
	}

	var all []run
	for i := range runs {
		if runs[i].End <= start {
			continue
		}
		some, err := runs[i].from(func(one *segment.Run) bool { return one.End > start }, maxMembers)
		if err != nil {
			return nil, err
		}
		all = append(all, some...)
	}
	return all, nil
}

// divide appends to dst the runs of a span for which single is true, and spans for the others.
func (r *run) divide(dst []run, single func(*segmentFile, *segment.Run) bool) ([]run, error) {
	open := false // the last item of dst is a span that may grow
	err := r.visit(func(member int, one *segment.Run) bool {
		s := r.span.index.segments[member]
		switch {
		case single(s, one):
			dst, open = append(dst, run{Run: *one, seg: s}), false
		case open && dst[len(dst)-1].End == one.Base:
			dst[len(dst)-1].extend(member, one)
		default:
			part := newSpan(r.span.index, member, one)
			part.IndexPos, part.IndexBytes = r.IndexPos, r.IndexBytes
			dst, open = append(dst, part), true
		}
		return true
	})
	return dst, err
}

// only appends to dst the spans for those runs of a span that are in the given members.
func (r run) only(dst []run, members memberSet) ([]run, error) {
	switch members = members.and(r.span.members); members {
	case memberSet{}:
		return dst, nil
	case r.span.members:
		return append(dst, r), nil
	}
	r.span = &span{index: r.span.index, members: members}
	return r.divide(dst, func(*segmentFile, *segment.Run) bool { return false })
}

// regroup replaces the partition's runs by the result of change, which must stand for the same runs and
// must not modify its argument. change may do I/O, and is repeated if the runs change meanwhile.
func (p *Partition) regroup(change func(runs []run) ([]run, error)) error {
	for {
		p.mu.Lock()
		runs, version := p.runs, p.runsVersion
		p.mu.Unlock()

		runs, err := change(runs)
		if err != nil {
			return err
		}

		p.mu.Lock()
		current := p.runsVersion == version
		if current {
			p.setRuns(runs)
			p.trimRuns()
		}
		p.mu.Unlock()
		if current {
			return nil
		}
	}
}

// separate takes the partition's runs in the given segments out of their spans. members holds the member numbers of
// those segments in each index file.
func (p *Partition) separate(segments []*segmentFile, members map[*runIndex]memberSet) error {
	listed := func(s *segmentFile, _ *segment.Run) bool { return slices.Contains(segments, s) }
	affected := func(r run) bool { return r.span != nil && r.span.members.and(members[r.span.index]) != memberSet{} }

	return p.regroup(func(runs []run) (next []run, err error) {
		if !slices.ContainsFunc(runs, affected) {
			return runs, nil
		}
		for _, r := range runs {
			if !affected(r) {
				next = append(next, r)
			} else if next, err = r.divide(next, listed); err != nil {
				return nil, err
			}
		}
		return next, nil
	})
}

// releaseFirstSpan releases the runs of the partition's first span that are below Start.
func (p *Partition) releaseFirstSpan() error {
	return p.regroup(func(runs []run) ([]run, error) {
		start := p.Start()
		if len(runs) == 0 || runs[0].span == nil || runs[0].span.firstEnd > start {
			return runs, nil
		}
		first, err := runs[0].divide(nil, func(_ *segmentFile, one *segment.Run) bool { return one.End <= start })
		return slices.Concat(first, runs[1:]), err
	})
}

// releaseSpan subtracts the runs of a span that no partition has any more from their segments.
func (l *Log) releaseSpan(r *run) error {
	runs, err := r.from(func(*segment.Run) bool { return true }, maxMembers)
	if segment.Transient(err) {
		return err
	}
	if err != nil { // the sizes are unknown, but the segments can still be deleted
		for s := range r.segments() {
			l.count(&run{seg: s}, -1)
		}
		return nil
	}

	for i := range runs {
		l.count(&runs[i], -1)
	}
	return nil
}
