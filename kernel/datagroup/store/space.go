package store

import "github.com/trivium-mq/trivium/kernel"

// Space describes what a topic keeps in this replica, settled or not.
type Space struct {
	// Disk and Bucket are the sums of log.Usage, in bytes after compression.
	Disk, Bucket int64
	// Oldest is when its oldest record was appended, in Unix milliseconds. It is 0 if there is none
	// or its index cannot be read.
	Oldest int64
}

// Space measures the partitions of a topic that this group stores. It does not wait for the shard. It
// reads an index page for each partition whose start has moved into a run since the last call.
func (rep *Replica) Space(t *kernel.Topic) (s Space) {
	for index := range t.Partitions {
		p := partitionOf(rep.fsm.PartitionOf(t.ID, index))
		if p == nil {
			continue
		}

		usage := p.Log.Usage()
		s.Disk += usage.Disk
		s.Bucket += usage.Bucket
		at := p.oldestTime()
		if s.Oldest == 0 || (at > 0 && at < s.Oldest) {
			s.Oldest = at
		}
	}
	return s
}

// DiskBytes returns the size of a partition on this replica's disk, or 0 if it does not exist.
func (rep *Replica) DiskBytes(id kernel.TopicID, index int32) int64 {
	p := rep.fsm.PartitionOf(id, index)
	if p == nil {
		return 0
	}
	return p.Log.Usage().Disk
}

// oldestTime returns when the first record was appended, or 0. For a record in the object store the
// result is an estimate, so that statistics download nothing.
func (p *partition) oldestTime() int64 {
	start := p.Log.Start()
	if start == p.Log.End() {
		return 0
	}
	if at, ok := p.Log.FirstRunTime(); ok {
		return at
	}
	if known := p.oldest.Load(); known != nil && known.offset == start {
		return known.timestamp
	}

	at, evicted := p.Log.EvictedTime(start)
	if !evicted {
		at, _ = p.Log.AppendTime(start) // 0 after an error, which readers and the scrubber report
	}
	if at > 0 {
		p.oldest.Store(&stampedOffset{start, at})
	}
	return at
}
