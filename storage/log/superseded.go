package log

import (
	"cmp"
	"maps"
	"slices"
)

// A compaction step leaves the runs that it has rewritten in their segments, which may live on for
// their other partitions. A list of those runs would grow with the history, so a partition keeps ranges
// of segment IDs instead. Each range reaches from one segment with a live run of the partition to the
// next. There is thus at most one more range than the partition had runs at its last step.
//
// No later run falls into a range, because a range ends below the log index of its step, and later
// segments have higher indexes as their IDs.

// SupersededRange says that a partition has no live run in the segments with IDs from First to Last.
type SupersededRange struct{ Partition, First, Last uint64 }

// supersededRanges holds the ranges of one partition, in ascending order. It is immutable.
type supersededRanges []SupersededRange

// from returns the ranges that end at or after a segment ID.
func (s supersededRanges) from(id uint64) supersededRanges {
	at, _ := slices.BinarySearchFunc(s, id, func(r SupersededRange, id uint64) int { return cmp.Compare(r.Last, id) })
	return s[at:]
}

// overlaps reports whether a range includes one of the segment IDs from first to last.
func (s supersededRanges) overlaps(first, last uint64) bool {
	rest := s.from(first)
	return len(rest) > 0 && rest[0].First <= last
}

// covers reports whether one range includes all segment IDs from first to last.
func (s supersededRanges) covers(first, last uint64) bool {
	rest := s.from(last)
	return len(rest) > 0 && rest[0].First <= first
}

// has reports whether the partition's run in a segment, if it has one, is superseded.
func (s supersededRanges) has(id uint64) bool { return s.covers(id, id) }

// after returns the partition's ranges after the compaction step at a log index. runs are all runs that the partition
// had at that index.
func (s supersededRanges) after(index uint64, step *CompactionStep, runs []run) (next supersededRanges) {
	rewritten, live := []uint64(nil), []uint64{index}
	for i := range runs {
		if id := runs[i].seg.meta.ID; step.selects(&runs[i]) {
			rewritten = append(rewritten, id)
		} else {
			live = append(live, id)
		}
	}
	slices.Sort(rewritten)
	slices.Sort(live)

	var first uint64
	for _, id := range live {
		below, _ := slices.BinarySearch(rewritten, id)
		if first < id && (below > 0 || s.overlaps(first, id-1)) {
			next = append(next, SupersededRange{step.Partition, first, id - 1})
		}
		first, rewritten = id+1, rewritten[below:]
	}
	return next
}

// supersededOf returns the ranges of a partition.
func (l *Log) supersededOf(partition uint64) supersededRanges {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.superseded[partition]
}

// pruneSuperseded forgets the ranges of the partitions that a flush's manifest lacks, and returns the
// others. The caller holds mu.
func (l *Log) pruneSuperseded(m *Manifest) (kept []SupersededRange) {
	for _, partition := range slices.Sorted(maps.Keys(l.superseded)) {
		if _, listed := m.partition(partition); listed {
			kept = append(kept, l.superseded[partition]...)
		} else {
			delete(l.superseded, partition)
		}
	}
	return kept
}

// supersededByPartition returns the ranges of m by partition.
func (m *Manifest) supersededByPartition() map[uint64]supersededRanges {
	ranges := make(map[uint64]supersededRanges)
	for _, r := range m.Superseded {
		ranges[r.Partition] = append(ranges[r.Partition], r)
	}
	return ranges
}

// memberIDs has the IDs of some members of an index file.
type memberIDs struct {
	members         memberSet
	ids             [maxMembers]uint64
	lowest, highest uint64
}

func (m *memberIDs) add(member int, id uint64) {
	if m.members.count() == 0 {
		m.lowest = id
	}
	m.members.add(member)
	m.ids[member] = id
	m.lowest, m.highest = min(m.lowest, id), max(m.highest, id)
}

// outside returns the members that are in none of the ranges.
func (m *memberIDs) outside(ranges supersededRanges) (found memberSet) {
	switch {
	case !ranges.overlaps(m.lowest, m.highest):
		return m.members
	case ranges.covers(m.lowest, m.highest):
		return found
	}

	for member := range m.members.all() {
		if !ranges.has(m.ids[member]) {
			found.add(member)
		}
	}
	return found
}
