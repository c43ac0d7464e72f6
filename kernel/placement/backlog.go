package placement

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
)

// Ends returns the end of each partition of a topic, nil if it is not there.
func (g *Group) Ends(id kernel.TopicID) map[PartitionID]int64 {
	ends := make(map[PartitionID]int64)
	for _, p := range g.partitions(id) {
		ends[p.id] = p.log.End()
	}
	return ends
}

// SizeOffsets returns, for each partition larger than keep bytes, the offset from which
// it is within that size.
func (g *Group) SizeOffsets(id kernel.TopicID, keep int64) (map[PartitionID]int64, error) {
	var cuts map[PartitionID]int64
	for _, p := range g.partitions(id) {
		if p.log.Bytes() <= keep {
			continue
		}
		cut, err := p.log.SizeOffset(keep)
		if err != nil {
			return cuts, kernel.Errorf(kernel.CodeInternal, "topic", id.String(), "%v", err)
		}
		if cuts == nil {
			cuts = make(map[PartitionID]int64)
		}
		cuts[p.id] = cut
	}
	return cuts, nil
}

func (g *Group) partitions(id kernel.TopicID) []*partition {
	t := g.fsm.topic(id)
	if t == nil {
		return nil
	}
	g.fsm.table.mu.RLock()
	defer g.fsm.table.mu.RUnlock()
	return append([]*partition(nil), t.parts...)
}

// PurgeBelow archives a group's ready records below the given offsets and returns their
// number. In-flight records stay, and nothing is dead-lettered. Errors: CodeNotFound.
func (g *Group) PurgeBelow(ctx context.Context, id GroupID, below map[PartitionID]int64) (int64, error) {
	sh := g.fsm.share(id)
	if sh == nil {
		return 0, noGroup(id)
	}
	var n int64
	var settling bool // possibly from an earlier purge that was not awaited
	err := error(errStopped)
	s := sh.topic.shard
	s.call(func() {
		if n, err = s.purgeBelow(sh, below); err != nil {
			return
		}
		for _, w := range sh.windows {
			settling = settling || w.AckFloor() < below[w.part.id] && w.Settling() > 0
		}
	})
	if err != nil || n == 0 && !settling {
		return 0, err
	}
	if _, err := g.do(ctx, barrierCommand()); err != nil { // ordered after the settlements
		return 0, err
	}
	return n, nil
}

func (s *shard) purgeBelow(sh *shareGroup, below map[PartitionID]int64) (n int64, err error) {
	if sh.gone {
		return 0, noGroup(sh.id)
	}
	if s.term == 0 {
		return 0, errNotLeading
	}
	behind := false
	for _, w := range sh.windows {
		behind = behind || w.AckFloor() < below[w.part.id]
	}
	if !behind {
		return 0, nil
	}
	s.activate(sh)
	sh.extend()
	for _, w := range sh.windows {
		n += w.PurgeBelow(below[w.part.id])
	}
	s.touch(sh)
	s.collect()
	return n, nil
}
