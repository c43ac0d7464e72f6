package sharegroup

import (
	"slices"
)

// Window is the state of one group on one partition. It has the replicated state, which is equal on every replica, and
// on the leader also the in-flight state. It is not safe for concurrent use.
type Window struct {
	ackFloor     int64            // every offset below is settled
	settled      spanSet          // settled ranges above ackFloor; none is adjacent to it
	failed       map[int64]uint16 // failure counts of unsettled records, by offset
	retryTimes   offsetMap[retryTime]
	delayEpoch   uint64          // see Settlement.DelayEpoch
	deaths       offsetMap[byte] // see Death.code
	deliveryMark int64
	levelMarks   []int64 // delivery mark of each priority level
	lowered      uint64  // times deliveryMark was lowered
	term         uint64  // highest term applied
	seekEpoch    uint32  // number of seeks applied

	partition int32
	runnable  bool         // listed by the host as available
	dirty     bool         // listed by the host as dirty
	inFlight  *inFlight    // nil: this replica does not lead
	clock     func() int64 // see Group.SetClock
	host      host         // nil: no Group drives the window
}

// host receives a window's notifications; Group implements it.
type host interface {
	available(w *Window)                     // something can be delivered
	dirty(w *Window)                         // something is to be logged or dead-lettered
	locked(deadline int64)                   // a record was locked until deadline
	moved()                                  // a seek was applied
	refund(consumer ConsumerID, records int) // delivered offsets had no records; return the credit

	acceptedSuspects(consumer ConsumerID, records int) // see allowance.go
	failed(consumer ConsumerID)                        // a delivery has failed
}

// New returns a window that does not lead and whose first record is start.
func New(start int64) *Window { return &Window{ackFloor: start, deliveryMark: start} }

// Apply applies one logged settlement to the replicated state, and also to the in-flight state if the window leads. It
// returns false, having changed nothing, if the settlement was made before a seek, or has a lower term than a
// settlement that was already applied. Applying twice is the same as applying once.
func (w *Window) Apply(s *Settlement) bool {
	if s.Term < w.term {
		return false
	}
	if s.Seek {
		return w.applySeek(s)
	}
	if s.SeekEpoch != w.seekEpoch {
		return false
	}

	w.term = s.Term
	w.applyMarks(s)
	for _, sp := range s.Accepted {
		w.settle(sp.First, sp.Last)
	}

	for _, sp := range s.Archived {
		w.settle(sp.First, sp.Last)
	}
	for _, f := range s.Failed {
		if f.Count > w.failed[f.Offset] && !w.Settled(f.Offset) {
			w.setFailed(f.Offset, f.Count)
		}
	}

	w.applyRetries(s.Retries, s.DelayEpoch)
	w.applyDeaths(s.Deaths)
	if f := w.inFlight; f != nil {
		if f.blocked() && w.covered() > f.next {
			f.blockedAt = notBlocked
		}
		if f.ranked != nil {
			f.ranked.blocked = false // the next delivery checks its level's mark again
		}
		w.wake()
	}
	return true
}

// applyMarks updates the delivery mark. The value lowered more often wins, then the higher
// one, so settlements can be applied repeatedly and in any order.
func (w *Window) applyMarks(s *Settlement) {
	switch {
	case s.Lowered > w.lowered:
		w.lowered, w.deliveryMark = s.Lowered, s.DeliveryMark
		w.levelMarks = append(w.levelMarks[:0], s.LevelMarks...)
	case s.Lowered == w.lowered:
		w.deliveryMark = max(w.deliveryMark, s.DeliveryMark)
		for level, mark := range s.LevelMarks {
			if level == len(w.levelMarks) {
				w.levelMarks = append(w.levelMarks, 0)
			}
			w.levelMarks[level] = max(w.levelMarks[level], mark)
		}
	}
}

func (w *Window) applySeek(s *Settlement) bool {
	if s.SeekEpoch != w.seekEpoch+1 {
		return false
	}

	w.term, w.seekEpoch = s.Term, s.SeekEpoch
	var ranked int64 // the level marks are folded into the delivery mark
	for _, mark := range w.levelMarks {
		ranked = max(ranked, mark)
	}

	w.applyMarks(s)
	w.deliveryMark, w.levelMarks = max(w.deliveryMark, ranked), nil
	w.ackFloor = s.SeekTo
	w.settled = spanSet{}
	w.failed = nil
	w.retryTimes = offsetMap[retryTime]{}
	w.deaths = offsetMap[byte]{}
	if w.inFlight != nil {
		w.restart()
		if w.host != nil {
			w.host.moved()
		}
	}
	return true
}

// TrimTo marks the records below the new log start as settled. Every replica must call
// it at the same log index.
func (w *Window) TrimTo(start int64) {
	if start > w.ackFloor {
		w.settle(w.ackFloor, start-1)
		w.wake()
	}
}

// Exclude marks offsets that hold no messages as settled: transaction markers and aborted
// records. Every replica must call it at the same log index, and again after a seek.
func (w *Window) Exclude(first, last int64) {
	w.settle(first, last)
	w.wake()
}

// settle marks first..last as settled, whatever their state was.
func (w *Window) settle(first, last int64) {
	first = max(first, w.ackFloor)
	if first > last {
		return
	}

	if w.inFlight != nil {
		w.inFlight.removeWaiting(first, last, nil)
	}
	if w.inFlight != nil && last >= w.inFlight.next {
		w.settleAhead(first, last)
	} else {
		w.settleSpan(first, last)
	}

	w.clearFailed(first, last)
	if w.HasRetries() {
		w.retryTimes.remove(first, last, nil)
	}
	if w.HasDeaths() {
		w.deaths.remove(first, last, nil)
	}
	if w.inFlight != nil {
		w.dropTracked(first, last, false)
		w.inFlight.releaseKeys(first, last)
		w.inFlight.forgetDying(first, last)
		w.inFlight.forgetKept(first, last)
	}
}

// settleSpan marks first..last as settled in the replicated state. first must be at least ackFloor.
func (w *Window) settleSpan(first, last int64) {
	if first > w.ackFloor {
		w.settled.add(first, last)
		return
	}
	w.ackFloor = last + 1
	for {
		sp, ok := w.settled.front()
		if !ok || sp.First > w.ackFloor {
			return
		}
		w.ackFloor = max(w.ackFloor, sp.Last+1)
		w.settled.popFront()
	}
}

func (w *Window) setFailed(offset int64, count uint16) {
	if w.failed == nil {
		w.failed = make(map[int64]uint16)
	}
	w.failed[offset] = count
}

// clearFailed forgets the counts of settled records.
func (w *Window) clearFailed(first, last int64) {
	if len(w.failed) == 0 {
		return
	}

	if last-first < int64(len(w.failed)) {
		for o := first; o <= last; o++ {
			delete(w.failed, o)
		}
	} else {
		for o := range w.failed {
			if first <= o && o <= last {
				delete(w.failed, o)
			}
		}
	}

	if len(w.failed) == 0 {
		w.failed = nil // a map does not shrink
	}
}

// failedCounts returns the failure counts sorted by offset.
func (w *Window) failedCounts() []FailedCount {
	list := make([]FailedCount, 0, len(w.failed))
	for o, n := range w.failed {
		list = append(list, FailedCount{o, n})
	}
	slices.SortFunc(list, func(a, b FailedCount) int { return compare(a.Offset, b.Offset) })
	return list
}

// AckFloor returns the lowest unsettled offset (KIP-932: SPSO).
func (w *Window) AckFloor() int64 { return w.ackFloor }

// DeliveryMark returns the offset below which records may have been delivered.
func (w *Window) DeliveryMark() int64 { return w.deliveryMark }

// SeekEpoch returns the number of seeks applied.
func (w *Window) SeekEpoch() uint32 { return w.seekEpoch }

// Partition returns the number under which a Group holds the window.
func (w *Window) Partition() int32 { return w.partition }

// Settled reports whether the record is accepted or archived, durably.
func (w *Window) Settled(offset int64) bool {
	return offset < w.ackFloor || w.settled.contains(offset)
}

// Failed returns the durable failure count of a record.
func (w *Window) Failed(offset int64) int { return int(w.failed[offset]) }

// Unsettled returns how many offsets below end are not settled. It also works on followers.
func (w *Window) Unsettled(end int64) int64 {
	if end <= w.ackFloor {
		return 0
	}
	return end - w.ackFloor - (w.settled.count - w.settled.countFrom(end))
}
