package log

// MergeEstimate is the effect that a merge of a single segment would have on this replica's disk.
type MergeEstimate struct {
	ID      uint64
	Written int64 // bytes of the new segment
	Removed int64 // bytes of the old segment's own file, and of the linked files that no other live segment uses
}

// EstimateMerges returns an estimate for each live segment that is stored only locally. SegmentStat counts a run as live
// until all its records are trimmed. EstimateMerges leaves out the trimmed records of the given partitions, for each of which
// it may read a page of an index file. It is safe for concurrent use.
func (l *Log) EstimateMerges(partitions []*Partition) (estimates []MergeEstimate) {
	trimmed := trimmedBytes(partitions)

	l.mu.RLock()
	defer l.mu.RUnlock()

	var live []*segmentFile
	users := make(map[uint64]int) // by LinkUse.File
	for _, s := range l.segments {
		if s.file() == nil || s.runs.Load() == 0 {
			continue
		}
		live = append(live, s)
		for _, use := range s.info.Load().links {
			users[use.File]++
		}
	}

	for _, s := range live {
		if s.remote {
			continue
		}

		e := MergeEstimate{
			ID:      s.meta.ID,
			Written: min(s.stored.Load(), s.meta.Size) - trimmed[s.meta.ID],
			Removed: s.meta.Size,
		}
		for _, use := range s.info.Load().links {
			e.Removed -= use.Used
			if users[use.File] == 1 {
				e.Removed += use.Size
			}
		}
		estimates = append(estimates, e)
	}
	return estimates
}

// trimmedBytes estimates the size on disk of the trimmed records in the first run of each partition, by segment ID.
func trimmedBytes(partitions []*Partition) map[uint64]int64 {
	trimmed := make(map[uint64]int64)
	for _, p := range partitions {
		s := p.snapshot()
		if len(s.runs) == 0 || s.runs[0].Base >= s.start {
			continue
		}

		runs, _ := expand(s.runs[:1], s.start) // after an error, the records count as live
		if len(runs) > 0 {
			first := &runs[0]
			trimmed[first.seg.meta.ID] += part(&first.Run, first.Stored, first.Base, s.start)
		}
	}
	return trimmed
}
