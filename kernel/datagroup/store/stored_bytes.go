package store

import "github.com/trivium-mq/trivium/kernel"

// StoredBytes is the size of the record batches of some topics. A batch counts once for each topic
// that has it.
type StoredBytes struct {
	// History is the default replay history of queues; see kernel.Retention.Evictable. Kept is the rest.
	Kept, History int64
}

// StoredBytes measures each set of topics, and skips those that the group does not have. Records
// whose trim has been proposed do not count, nor do those that await the rewriter.
// Only the leader's figures are meaningful. ok is false if
// the replica has stopped.
func (rep *Replica) StoredBytes(sets [][]kernel.TopicID) (stored []StoredBytes, ok bool) {
	type extent struct {
		set     int
		p       *partition
		start   int64
		history settledPart
		expired settledPart // awaits the rewriter
		excess  sizeExcess
	}

	var extents []extent
	for s, topics := range rep.byShard(sets) {
		ran := s.call(func() {
			for _, t := range topics {
				for _, p := range t.state.parts {
					start := max(p.Log.Start(), p.trim.asked)
					if start == p.Log.End() {
						continue
					}

					expired := p.awaitingRewrite(start, p.removableEnd())
					extents = append(extents, extent{t.set, p, start, p.settledIn(s.history(p)), expired, p.sizeExcess(start)})
				}
			}
		})
		if !ran {
			return nil, false
		}
	}

	stored = make([]StoredBytes, len(sets))
	for _, e := range extents { // outside the shards, because it visits every unflushed batch
		history := e.history.bytes(e.p)
		removable := max(e.expired.bytes(e.p), e.excess.bytes(e.p)) // both describe the oldest settled records
		stored[e.set].Kept += max(e.p.Log.BytesFrom(e.start)-history-removable, 0)
		stored[e.set].History += history
	}
	return stored, true
}

// awaitingRewrite estimates the settled records in [from, to) that the rewriter has not examined. Unlike settledIn it
// includes the gaps, whose records are stored until their step has been carried out. It runs on the shard.
func (p *partition) awaitingRewrite(from, to int64) settledPart {
	from = max(from, p.stuck.examined)
	return p.settledAmong(to-from, from, to)
}

// sizeExcess is an estimate of the settled records that exceed a partition's size limit behind an unsettled record.
//
// The rewriter finds them some seconds after they were settled, and keeps the whole run in which the limit ends. A trim
// does neither. If the quota counted them, one unsettled record could fill a tenant whose quota suffices for its retention.
// Its publishes would then be refused, so the limit would never leave that run.
type sizeExcess struct {
	older      settledPart // precedes the measured records
	measured   int64       // the bytes that the rewriter has measured
	belowFloor settledPart // stands for them until it has
	newer      settledPart // follows them
	limit      int64
}

// sizeExcess estimates the excess of the records from start on. It runs on the shard.
func (p *partition) sizeExcess(start int64) sizeExcess {
	r := &p.trim.retention
	floor, _ := p.settledRange()
	end := p.historyEnd()
	if r.Bytes <= 0 || r.Evictable || floor >= end {
		return sizeExcess{}
	}

	e := sizeExcess{limit: r.Bytes, newer: p.settledIn(max(floor, p.stuck.measuredEnd), end)}
	m := p.stuck.measured
	wasTrimmed := m.from < p.Log.Start()
	if m.bytes == 0 || wasTrimmed {
		e.belowFloor = p.settledIn(start, floor)
		return e
	}

	e.older = p.awaitingRewrite(start, min(m.from, p.removableEnd()))
	e.measured = m.bytes
	return e
}

// bytes returns the size of the excess. It may run outside the shard.
func (e sizeExcess) bytes(p *partition) int64 {
	settled := e.measured + e.belowFloor.bytes(p) + e.newer.bytes(p)
	return e.older.bytes(p) + max(settled-e.limit, 0)
}

// TrimHistory asks the leader to delete the oldest records of each topic's default replay history. part is the fraction
// to delete, from 0 to 1. It does not wait, and the request may be lost.
func (rep *Replica) TrimHistory(ids []kernel.TopicID, part float64) {
	for s, topics := range rep.byShard([][]kernel.TopicID{ids}) {
		s.ask(func() {
			for _, t := range topics {
				for _, p := range t.state.parts {
					s.trimHistory(p, part)
				}
			}
		})
	}
}

// topicInSet is a topic with the index of the set that named it.
type topicInSet struct {
	*topic
	set int
}

func (rep *Replica) byShard(sets [][]kernel.TopicID) map[*shard][]topicInSet {
	topics := make(map[*shard][]topicInSet)
	for set, ids := range sets {
		for _, id := range ids {
			if t := rep.topic(id); t != nil {
				topics[t.shard] = append(topics[t.shard], topicInSet{t, set})
			}
		}
	}
	return topics
}

// history returns the offsets of a partition's default replay history, which may be empty. All
// records from end on are kept, and so are the unsettled ones below it.
func (s *shard) history(p *partition) (start, end int64) {
	start = max(p.Log.Start(), p.trim.asked, p.stuck.expired)
	if !p.trim.retention.Evictable {
		return start, start
	}
	return start, max(start, p.historyEnd())
}

func (s *shard) trimHistory(p *partition, part float64) {
	start, end := s.history(p)
	if s.term == 0 || start == end {
		return
	}
	kept := p.Log.BytesFrom(end)
	if keep := int64(float64(p.Log.BytesFrom(start)-kept) * (1 - part)); keep > 0 {
		at, err := p.Log.RetainedOffset(kept + keep)
		if err != nil { // unreadable records are deleted by age instead
			return
		}
		end = min(at, end)
	}
	s.evictBelow(p, end)
}

// evictBelow gives up a partition's default replay history below an offset, which must be within that history.
func (s *shard) evictBelow(p *partition, end int64) {
	_, owned := s.floors(p)
	if end > owned {
		p.expire(end)
		p.stuck.evicted = max(p.stuck.evicted, end)
	}
	s.trim(p, min(end, owned))
}
