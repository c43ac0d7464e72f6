package store

import (
	"slices"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
)

// A backlog that fills the disk becomes history when it is consumed. If that history is within the retention budget, the
// disk stays full and the publishers stay blocked. So while a lack of space blocks a data group, its leader evicts the
// oldest default replay history, as if the budget were lower. No other record is deleted.
//
// A trim applies to all replicas and cannot be undone, so these rules keep history from being deleted in vain:
//
//   - Nothing is evicted while a majority of the replicas has space, because one of them takes over the leadership.
//     A replica that is down counts for a few minutes, so that a restart evicts nothing.
//   - The history of the node's blocked groups must be large enough to end the alarm.
//     Bytes that a kept record shares do not count, nor do those in a segment that is too large to rewrite.
//   - After an eviction that has freed nothing, for example because a backup holds the files, the pause doubles.
//
// Due messages are the exception to the last two rules. One that goes to several data groups is stored in each, so the history
// of delivered messages can use up the reserve of the delay service while the waiting ones keep the alarm on. A group that
// receives due messages therefore also evicts its history if that only restores the reserve.
//
// The work is done in rounds. Each replica measures its history and reports it to the NodeBudget, whether it leads or not.
// Each leader then evicts the same fraction of its own group's history, and restoreReserve frees the files.

// The ticks of a round. The gaps give the shards and the node's other groups the time to finish the previous step.
const (
	measureTick = 1
	reportTick  = 3
	evictTick   = 6
)

// The pause after an eviction, in ticks.
const (
	minEvictionPause = 10
	maxEvictionPause = 600
)

// unflushedID stands for the unflushed records among the IDs of segments.
const unflushedID = ^uint64(0)

// evictor deletes default replay history to end a disk alarm. Only the tick uses it.
type evictor struct {
	ticks       int // of the round; negative during a pause
	pause       int
	lastMissing int64 // bytes that were missing at the last eviction
	isTrimming  bool  // the last tick has evicted history
	receivesDue bool  // the delay service has tried to append during this alarm
	survey      *historySurvey
	gains       []evictionGain
	evicted     []kernel.TopicID // the topics that the last eviction may have trimmed
}

// evictionGain is the disk space in bytes that evicting the history in one segment would free.
type evictionGain struct {
	segment uint64
	bytes   int64
}

// tick is called once a second.
func (e *evictor) tick(rep *Replica) {
	missing := missingSpace(rep)
	if missing <= 0 {
		e.reset(rep)
		return
	}
	if missing < e.lastMissing-rep.disk.floor/8 { // the last eviction has freed space
		e.pause = 0
	}

	if rep.reserve.wanted.Load() {
		e.receivesDue = true
	}

	if e.isTrimming { // a tick later, so that the checkpoints follow the trims
		e.isTrimming = false
		rep.reserve.restart()
	}

	e.ticks++
	switch e.ticks {
	case measureTick:
		e.survey = surveyHistory(rep.shards)
	case reportTick:
		free := rep.disk.alarmEnd() - missing
		e.gains = e.survey.gains(rep.fsm, rep.cfg.Budget.rewriteRoom(segmentRoom(free, rep.disk.floor)))
		rep.cfg.Budget.reportGain(&rep.budget, sumGains(e.gains))
	case evictTick:
		e.ticks = 0
		if rep.leading.Load() != 0 {
			e.evict(rep, missing)
		}
	}
}

// reset forgets an alarm that has ended.
func (e *evictor) reset(rep *Replica) {
	if e.survey == nil {
		return
	}

	rep.cfg.Budget.reportGain(&rep.budget, 0)
	e.ticks = 0
	e.pause = 0
	e.receivesDue = false
	e.survey = nil
	e.gains = nil
	e.evicted = nil
}

// missingSpace returns how many bytes each replica must free before the group takes publishes again. It is not positive if
// there is no reason to evict.
func missingSpace(rep *Replica) int64 {
	switch {
	case rep.cfg.Bucket != nil && rep.cfg.Bucket.Settings().Enabled: // uploads free the disk instead
		return 0
	case rep.disk.low.Load() && rep.alone():
		return rep.disk.alarmEnd() - rep.disk.freeBytes.Load()
	case rep.cfg.QuorumMissing != nil:
		return rep.cfg.QuorumMissing()
	}
	return 0
}

// evict deletes the group's part of the history, if the node has enough of it.
func (e *evictor) evict(rep *Replica, missing int64) {
	own := sumGains(e.gains)
	total := rep.cfg.Budget.reportGain(&rep.budget, own)
	free := rep.disk.alarmEnd() - missing
	endsAlarm := total >= missing
	restoresReserve := e.receivesDue && free < rep.disk.floor/2 && free+total >= rep.disk.floor/2
	isUseful := endsAlarm || restoresReserve
	if own == 0 || !isUseful {
		return
	}
	if !endsAlarm {
		e.pause = 0 // due messages take the freed space at once, so no tick may see it
	}

	// Another disk.low is freed, so that the alarm does not return with the next file of the write-ahead log.
	wanted := int64(float64(own) * min(float64(missing+rep.disk.floor)/float64(total), 1))
	cut := make(map[uint64]bool)
	var freed int64
	for i := 0; i < len(e.gains) && freed < wanted; i++ {
		cut[e.gains[i].segment] = true
		freed += e.gains[i].bytes
	}

	rep.cfg.Logger.Warn().Uint32("data_group", rep.cfg.ID).Int64("bytes", freed).
		Msg("low disk space: deleting the oldest acknowledged messages of queues with the default retention; they cannot be replayed")
	for _, s := range rep.shards {
		s.ask(func() { evictIn(s, cut) })
	}

	e.evicted = e.survey.topics // the survey is complete, because it has gains
	e.isTrimming = true
	e.lastMissing = missing
	e.pause = min(max(2*e.pause, minEvictionPause), maxEvictionPause)
	e.ticks = -e.pause
}

// evictIn deletes a shard's default replay history in some segments, which must be the oldest. It runs on the shard.
func evictIn(s *shard, cut map[uint64]bool) {
	if s.term == 0 {
		return
	}

	for _, t := range s.topics {
		for _, p := range t.state.parts {
			start, end := s.history(p)
			if start < end && !cut[unflushedID] {
				end = min(end, p.Log.EndIn(cut))
			}
			if start < end {
				s.evictBelow(p, end)
			}
		}
	}
}

func sumGains(gains []evictionGain) (bytes int64) {
	for _, g := range gains {
		bytes += g.bytes
	}
	return bytes
}

// historySurvey collects the sizes of the default replay history from the shards.
type historySurvey struct {
	mu      sync.Mutex
	awaited int              // shards
	history map[uint64]int64 // bytes on disk, by segment ID

	keptUnflushed int64            // bytes of all other unflushed records
	topics        []kernel.TopicID // those with history
}

// surveyHistory starts a survey, and does not wait for it.
func surveyHistory(shards []*shard) *historySurvey {
	survey := &historySurvey{awaited: len(shards), history: make(map[uint64]int64)}
	for _, s := range shards {
		s.ask(func() { survey.add(s) })
	}
	return survey
}

// add measures the partitions of a shard. It runs on the shard.
func (h *historySurvey) add(s *shard) {
	h.mu.Lock()
	defer h.mu.Unlock()

	for _, t := range s.topics {
		for _, p := range t.state.parts {
			unflushed, _ := p.Log.Unflushed()
			h.keptUnflushed += unflushed
			part := p.settledIn(s.history(p))
			if part.fraction <= 0 {
				continue
			}

			inRange := min(p.Log.BytesFrom(part.from), unflushed) - min(p.Log.BytesFrom(part.to), unflushed)
			settled := int64(float64(inRange) * part.fraction)
			h.keptUnflushed -= settled
			h.history[unflushedID] += settled
			for id, bytes := range p.Log.BytesInEachSegment(part.from, part.to) {
				h.history[id] += int64(float64(bytes) * part.fraction)
			}

			h.topics = append(h.topics, t.ID)
		}
	}

	h.topics = slices.Compact(h.topics)
	h.awaited--
}

// gains returns the gain of each segment, oldest first, and then that of the unflushed records. It returns nil if a shard
// has not answered yet. room is the most that the rewrite of a segment may write, in bytes.
func (h *historySurvey) gains(m *fsm.Machine, room int64) (gains []evictionGain) {
	h.mu.Lock()
	defer h.mu.Unlock()

	if h.awaited > 0 {
		return nil
	}

	// A batch that several partitions share counts for each, so kept can exceed size.
	add := func(id uint64, size, kept int64) {
		gain := evictionGain{segment: id}
		if kept <= room {
			gain.bytes = max(min(size-kept, h.history[id]), 0)
		}
		gains = append(gains, gain)
	}
	for _, st := range m.Log().Segments() {
		add(st.ID, min(st.Size, st.LiveStored), max(st.LiveStored-h.history[st.ID], 0))
	}
	add(unflushedID, flushSize(m), h.keptUnflushed)
	return gains
}
