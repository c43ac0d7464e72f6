package fsm

import (
	"sort"

	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/storepb"
	"github.com/trivium-mq/trivium/sharegroup"
	"github.com/trivium-mq/trivium/storage/log"
)

// Gaps lists the offsets above a partition's start that retention has removed behind an unsettled record. Its size
// depends on the records that remain between the gaps, and not on the length of the gaps. The store's DESIGN.md has the
// rules.
//
// An offset belongs to a gap from the log entry of its step on. Each replica rewrites its files some time later, so the
// record of such an offset may still be readable. A value never changes, and a nil *Gaps is empty.
type Gaps struct {
	end    int64             // the highest offset up to which a step has applied
	ranges []log.OffsetRange // ascending, and none touches another; the first may begin below the partition's start
	sums   []int64           // sums[i]-sums[0] is the number of offsets in ranges[:i]
}

// newGaps returns the gaps that consist of ranges.
func newGaps(end int64, ranges []log.OffsetRange) *Gaps {
	g := &Gaps{end: end, ranges: ranges, sums: make([]int64, len(ranges)+1)}
	for i, r := range ranges {
		g.sums[i+1] = g.sums[i] + r.Last - r.First + 1
	}
	return g
}

// End returns the offset from which on no record was removed, or 0.
func (g *Gaps) End() int64 {
	if g == nil {
		return 0
	}
	return g.end
}

// Count returns how many offsets in [from, to) belong to gaps.
func (g *Gaps) Count(from, to int64) int64 {
	if g == nil || from >= to {
		return 0
	}
	return g.sumBelow(to) - g.sumBelow(from)
}

// sumBelow returns sums[0] plus the number of listed offsets below the given one.
func (g *Gaps) sumBelow(offset int64) int64 {
	i := g.search(offset)
	if i == len(g.ranges) {
		return g.sums[i]
	}
	return g.sums[i] + max(offset-g.ranges[i].First, 0)
}

// search returns the index of the first range that ends at or after offset.
func (g *Gaps) search(offset int64) int {
	return sort.Search(len(g.ranges), func(i int) bool { return g.ranges[i].Last >= offset })
}

// Settle settles in a window the gaps that end at or after from. It returns how many of their offsets were unsettled.
func (g *Gaps) Settle(w *sharegroup.Window, from int64) (unsettled int64) {
	if g == nil {
		return 0
	}

	for _, r := range g.ranges[g.search(max(from, w.AckFloor())):] {
		before := unsettled
		for span := range w.UnsettledIn(r.First, r.Last+1) {
			unsettled += span.Len()
		}
		if unsettled > before {
			w.Exclude(r.First, r.Last)
		}
	}
	return unsettled
}

// with returns g and the offsets that a step removes.
func (g *Gaps) with(step *log.CompactionStep) *Gaps {
	var earlier []log.OffsetRange
	if g != nil {
		earlier = g.ranges
	}

	merged := make([]log.OffsetRange, 0, len(earlier)+len(step.Live)+1)
	add := func(r log.OffsetRange) {
		if n := len(merged); n > 0 && r.First <= merged[n-1].Last+1 {
			merged[n-1].Last = max(merged[n-1].Last, r.Last)
		} else {
			merged = append(merged, r)
		}
	}

	for removed := range step.Removed() {
		for ; len(earlier) > 0 && earlier[0].First < removed.First; earlier = earlier[1:] {
			add(earlier[0])
		}
		add(removed)
	}
	for _, r := range earlier {
		add(r)
	}
	return newGaps(max(g.End(), min(step.End, step.Limit)), merged)
}

// trimmed returns g without what lies entirely below start.
func (g *Gaps) trimmed(start int64) *Gaps {
	if g.End() <= start {
		return nil
	}

	i := g.search(start)
	if i == 0 {
		return g
	}
	return &Gaps{end: g.end, ranges: g.ranges[i:], sums: g.sums[i:]}
}

// encode returns the stored form of g, which is nil if g is.
func (g *Gaps) encode() *storepb.Gaps {
	if g == nil {
		return nil
	}
	return &storepb.Gaps{End: uint64(g.end), Ranges: fromRanges(g.ranges)}
}

// Gaps returns the partition's gaps as of the last applied entry. It is safe for concurrent use.
func (p *Partition) Gaps() *Gaps { return p.gaps.Load() }

// CompleteStart returns the offset at which the partition's complete history starts: retention has removed no record
// from there on. It is never below the start of the log. It is safe for concurrent use.
func (p *Partition) CompleteStart() int64 { return max(p.Gaps().End(), p.Log.Start()) }

// addGaps records what a step of retention removes. It precedes the rewrite of the files, so a reader that misses a
// record finds it below CompleteStart afterwards.
func (m *Machine) addGaps(p *Partition, step *log.CompactionStep) {
	gaps := p.Gaps().with(step).trimmed(p.Log.Start())
	p.gaps.Store(gaps)
	m.emit(p.topic, Event{Kind: EventGaps, Partition: p, Gaps: gaps, Offset: step.First})
}

// loadGaps restores the gaps of a partition from a checkpoint, whose windows have them settled already.
func (m *Machine) loadGaps(d *entry.Decoder, p *Partition, row *storepb.Gaps) {
	gaps := newGaps(d.ToOffset(row.End), toRanges(d, row.Ranges))
	p.gaps.Store(gaps)
	m.emit(p.topic, Event{Kind: EventGaps, Partition: p, Gaps: gaps})
}
