package placement

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/trivium-mq/trivium/kernel/placement/internal/entry"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// Segment compaction rewrites sparse segments and joins small ones. The leader logs one
// compaction at a time, and each replica's flusher runs it in order. The inputs are
// deleted once both retained checkpoints are newer.
const (
	mergeRate      = 32 << 20        // bytes a second while no flush waits
	compactTimeout = 2 * time.Minute // after this a request counts as lost
	mergeJoin      = 8               // small neighbours that are joined
	maxMerge       = 64              // segments per compaction
)

func mergeCommand(ids []uint64) []byte {
	b := binary.AppendUvarint([]byte{cmdMerge}, uint64(len(ids)))
	for _, id := range ids {
		b = binary.BigEndian.AppendUint64(b, id)
	}
	return b
}

// merge starts a segment compaction at the end of the entry; see startFiles.
func (m *fsm) merge(d *entry.Decoder) {
	ids := make([]uint64, 0, maxMerge)
	for n := d.Int(maxMerge); n > 0 && d.Err == nil; n-- {
		ids = append(ids, d.Uint64())
	}
	if d.Err == nil {
		m.mergeDue = ids
	}
}

// startMerge queues the segment or key compaction that this entry has planned.
func (m *fsm) startMerge(c *pendingSnapshot) {
	c.index, c.compact, c.ready = m.entry.Index, true, m.flusher.post
	m.flusher.merging.Store(max(m.flusher.clock.mono(), 1)) // also for a follower, which may become the leader
	// Pass through the shards like a flush does, to stay ordered after earlier flushes.
	c.left.Store(int32(len(m.shards)) + 1)
	for _, s := range m.shards {
		m.emit(s, event{kind: evCall, call: c.added})
	}
	m.landed = append(m.landed, task{call: c.added})
}

// merge carries out the merge at the front of the queue.
func (s *flusher) merge(c *pendingSnapshot) (more bool, err error) {
	defer s.checkDisk()
	err = c.plan.WritePaced(func(n int) error { return s.pace(n) })
	m := s.fsm
	m.mu.Lock()
	switch {
	case err == nil:
		err = m.log.Install(c.plan)
	case !s.alone() && s.awaited(err):
		m.mu.Unlock()
		return false, nil // the fetcher wakes the flusher
	case s.isPermanent(err):
		err = errors.Join(err, m.log.AbortMerge(c.plan))
		m.mu.Unlock()
		s.exclude(c, err)
		return s.finish(c), nil
	}
	m.mu.Unlock()
	if err != nil {
		return false, fmt.Errorf("placement: merge %d: %w", c.index, err)
	}
	if c.keyed != 0 {
		s.metrics.KeyCompactions.Add(1)
	} else {
		s.metrics.Merges.Add(1)
	}
	return s.finish(c), nil
}

// finish ends a merge, and reports whether there is more to do.
func (s *flusher) finish(c *pendingSnapshot) (more bool) {
	c.plan.Release()
	more = s.pop(c)
	s.merging.Store(0)
	if c.keyed != 0 {
		signal(s.compactor.wake)
	}
	return more
}

// mergePending reports whether a compaction was proposed and has not finished.
func (s *flusher) mergePending(now int64) bool {
	asked := s.merging.Load()
	return asked > 0 && (now-asked < int64(compactTimeout) || s.waiting.Load() > 0)
}

// claimMerge reserves the right to propose a compaction. Only one may be pending, because
// each is chosen from the segments that the previous one leaves.
func (s *flusher) claimMerge(now int64) bool {
	asked := s.merging.Load()
	return !s.mergePending(now) && s.merging.CompareAndSwap(asked, max(now, 1))
}

// awaited reports whether a compaction's missing input is being fetched. Flushes wait,
// because all replicas must compact identically.
func (s *flusher) awaited(err error) bool {
	puller := s.fsm.fetcher
	if errors.Is(err, log.ErrMissing) {
		return puller.Recoverable()
	}
	return puller.Repair(err)
}

// isPermanent reports whether retrying a compaction would not help soon.
func (s *flusher) isPermanent(err error) bool {
	return errors.Is(err, log.ErrCorrupt) || errors.Is(err, log.ErrMissing) || errors.Is(err, log.ErrNotAdjacent) ||
		s.alone() && errors.Is(err, vfs.ErrNoSpace)
}

// exclude marks corrupt segments as not compactable, so that readers still see the
// corruption.
func (s *flusher) exclude(c *pendingSnapshot, err error) {
	if c.keyed != 0 {
		s.logger.Warn().Err(err).Uint64("partition", uint64(c.keyed)).Dur("retry_in", compactRetry).
			Msg("failed to compact a partition; superseded records stay until the next attempt")
		s.compactor.failed(c.keyed)
		return
	}
	s.logger.Warn().Err(err).Uint64("index", c.index).Msg("failed to compact segments; their disk space is not reclaimed")
	if errors.Is(err, vfs.ErrNoSpace) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.excluded == nil {
		s.excluded = make(map[uint64]bool)
	}
	for _, id := range c.ids {
		s.excluded[id] = true
	}
}

// pace rate-limits compaction to protect publish latency, unless flushes are waiting.
func (s *flusher) pace(n int) error {
	s.metrics.MergedBytes.Add(uint64(n))
	if s.pause == nil || s.waiting.Load() > 1 {
		return nil
	}
	if !s.pause(time.Duration(int64(n) * int64(time.Second) / mergeRate)) {
		return errStopped
	}
	return nil
}

// reclaim requests flushes and compactions that free disk space. The leader calls it
// every second with the free bytes and the alarm threshold.
func (s *flusher) reclaim(now, free, floor int64) {
	if s.waiting.Load() > 0 || s.full.Load() {
		return
	}
	if s.held() {
		s.request()
		return
	}
	if s.sending != nil && s.sending() || !s.claimMerge(now) {
		return
	}
	s.mu.Lock()
	ids := chooseMerge(s.fsm.logRef.Load().Segments(), s.excluded, s.fsm.flushBytes, max(free-floor, free/4))
	s.mu.Unlock()
	if len(ids) == 0 {
		s.merging.Store(0)
		return
	}
	if _, err := s.fsm.prop.command(mergeCommand(ids)); err != nil {
		s.merging.Store(0)
	}
}

// held reports whether another checkpoint would free many dead segments. It does not ask
// again for the same segments, which something else may be holding.
func (s *flusher) held() bool {
	var dead int64
	for _, st := range s.fsm.logRef.Load().Segments() {
		if st.Runs == 0 && !st.Missing {
			dead += st.Size
		}
	}
	if dead != s.dead {
		s.dead, s.asked = dead, 0
	}
	if dead < s.fsm.flushBytes/2 || s.asked > 2*keptCheckpoints {
		return false
	}
	s.asked++
	return true
}

// keptCheckpoints is how many checkpoints are kept.
const keptCheckpoints = 2

// chooseMerge returns the adjacent segments most worth compacting, or none. It writes at
// most two units and at most the given space, and must either join eight small segments
// or free more than it writes and at least an eighth of a unit.
func chooseMerge(list []log.SegmentStat, spoiled map[uint64]bool, unit, room int64) []uint64 {
	var best []uint64
	var bestGain int64
	for i := range list {
		var ids []uint64
		var live, size int64
		small := true
		for _, st := range list[i:] {
			if st.Runs == 0 && !st.Missing {
				continue
			}
			if st.Missing || spoiled[st.ID] || len(ids) == maxMerge {
				break
			}
			l := min(st.LiveBytes, st.Size)
			if live+l > min(2*unit, room) {
				break
			}
			ids, live, size = append(ids, st.ID), live+l, size+st.Size
			small = small && st.Size <= unit/4
			gain := size - live
			if gain < max(live, unit/8) {
				if !small || len(ids) < mergeJoin {
					continue
				}
				gain = 1 // only the number of files
			}
			if gain > bestGain {
				best, bestGain = append(best[:0], ids...), gain
			}
		}
	}
	return best
}
