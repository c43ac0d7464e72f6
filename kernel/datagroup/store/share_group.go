package store

import (
	"cmp"
	"slices"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/sharegroup"
	"github.com/trivium-mq/trivium/storage/log"
)

// readAhead is how far the delivery mark may be reserved ahead, so that records in
// flight at a crash are marked redelivered. See sharegroup.Policy.
const readAhead = 4096

// shareGroup adds dispatch state to a replicated share group. The shard owns all fields
// after topic, and shares only stat.
type shareGroup struct {
	fsm.ShareGroup
	topic *topic

	limits      kernel.Limits
	earlierTTLs fsm.TTLHistory
	enforced    bool // limits are enforced even without consumers
	due         int64
	dueAt       int // place in the shard's list of those with something to expire, from 1
	guard       *maxLengthGuard

	deadLetters       []pendingDeadLetter // awaiting their dead-letter copies
	heldDeadLetters   []pendingDeadLetter // without a permitted target
	holding           bool                // listed in shard.holding
	deadLetterBytes   int64               // size of waiting and in-flight dead letters
	deadLetterBatch   *DeadLetterBatch    // in flight
	postponed         bool                // dead letters wait for the next tick
	deadLetterWaiters []chan struct{}     // see FlushDeadLetters

	owner          bool
	policy         sharegroup.Policy
	group          *sharegroup.Group // nil until the first join or purge of the term
	windows        []*window         // by partition index
	consumers      map[sharegroup.ConsumerID]*Consumer
	stale          map[sharegroup.ConsumerID]staleDeliveries // deliveries from before a rewind
	parked         []*acquisition
	bound          map[kernel.RecordID]string             // session of each QoS 2 record
	abandoned      map[kernel.RecordID]*abandonedDelivery // bound to ended sessions
	sessionHolders map[string]sharegroup.ConsumerID       // by session; "" holds abandoned records
	prefetchers    []*Consumer                            // consumers with a shared prefetch
	fetchers       []*Consumer                            // consumers with a pending fetch
	locksWatched   bool                                   // in the shard's list of groups with lock timeouts
	refillWatched  bool                                   // in the shard's refillWaits
	active         bool                                   // notified of appends
	queued         bool                                   // in the shard's run queue
	touched        bool                                   // changed in this step
	watched        bool                                   // in the shard's list of those that have reserved ahead
	timed          bool                                   // in the shard's list of those with a consumer timeout
	stalled        bool                                   // its records cannot be read now
	blocked        bool                                   // later records wait for them
	remote         remoteWait                             // they are in the object store
	withheld       bool                                   // see claimPeriod
	reserver       sharegroup.ConsumerID                  // holds the unclaimed records, or 0; see claimPeriod
	gone           bool
	stat           shareStat
}

// shareStat holds a group's statistics for other goroutines.
type shareStat struct {
	ready, held        atomic.Int64
	delayed            atomic.Int64 // included in held
	seen               atomic.Int64 // sum of the ends that ready refers to, -1 before it is known
	consumers          atomic.Int64
	delivered, settled atomic.Uint64
	consumerTimeout    atomic.Int64 // of the group, in nanoseconds
	redelivered        atomic.Uint64
	saturated          stopwatch                 // see Activity
	windows            atomic.Pointer[[]*window] // immutable copy of shareGroup.windows
	singleActive       atomic.Bool
	active             atomic.Pointer[Consumer] // the single active consumer
}

// window is a share's window on one partition.
type window struct {
	*sharegroup.Window
	part   *partition
	known  int64       // last stable offset as last passed to the window
	cursor *log.Cursor // nil until something is read

	otherCursor *log.Cursor // see cursorFor

	bad   []badRange // unreadable ranges, newest last
	seeks uint64     // how often it has been moved since the process started

	reservedTo   int64       // records below it are reserved for waiting consumers
	peekCursor   *log.Cursor // for reading single records
	keyCursor    *log.Cursor // see readKeys
	head         headMemo
	priorityHead headMemo
	sizes        *sizes
	stat         windowStat
}

// extend tells the window about all stable records of the partition.
func (w *window) extend() {
	w.known = w.part.visibleEnd()
	w.Prioritize(w.part.Prioritized.Load())
	w.Extend(w.known)
}

// shareGroupOf returns the dispatch state of g, or nil for nil.
func shareGroupOf(g *fsm.ShareGroup) *shareGroup {
	if g == nil {
		return nil
	}
	return g.Dispatch.(*shareGroup)
}

func (rep *Replica) shareGroup(id ShareGroupID) *shareGroup {
	return shareGroupOf(rep.fsm.ShareGroup(id))
}

// window returns the window on a partition, or nil.
func (s *shareGroup) window(index int32) *window {
	if len(s.windows) == 1 && s.windows[0].part.Index == index {
		return s.windows[0]
	}
	i, ok := s.search(index)
	if !ok {
		return nil
	}
	return s.windows[i]
}

func (s *shareGroup) search(index int32) (int, bool) {
	return slices.BinarySearchFunc(s.windows, index, func(w *window, x int32) int { return cmp.Compare(w.part.Index, x) })
}

func (s *shareGroup) add(w *window) {
	i, _ := s.search(w.part.Index)
	windows := slices.Insert(slices.Clip(s.windows), i, w) // copies, because stat.windows shares the old slice
	s.windows = windows
	s.stat.windows.Store(&windows)
}

// extend extends all windows.
func (s *shareGroup) extend() {
	for _, w := range s.windows {
		w.extend()
	}
}

// publish makes the state of the share visible to others.
func (s *shareGroup) publish() {
	var ready, held, delayed, seen int64
	consumers := 0
	if s.group != nil {
		ready, held = s.group.Ready(), int64(s.group.InFlight())+s.waitingDead()
		delayed = s.group.Delayed()
		_, consumers = s.group.Consumers()
	}
	for _, w := range s.windows {
		if !w.Leading() {
			w.known = w.part.visibleEnd()
			ready += w.Unsettled(w.known)
		}
		seen += w.known
		w.stat.floor.Store(w.AckFloor())
	}
	s.stat.saturated.set(consumers > 0 && ready > 0 && !s.policy.Paused && s.group.Demand() == 0)
	s.stat.ready.Store(ready)
	s.stat.seen.Store(seen)
	s.stat.held.Store(held + delayed)
	s.stat.delayed.Store(delayed)
	s.stat.consumers.Store(int64(consumers))
	s.publishActive()
	if s.guard != nil {
		s.updateGuard(s.guard)
	}
}

// reserving reports whether any delivery waits for a delivery mark to commit or for the
// priority index or keys; waiting reports whether all do.
func (s *shareGroup) reserving() bool {
	if s.policy.Paused || s.group == nil {
		return false
	}
	if s.group.AwaitsKeys() || s.releasingKeys() {
		return true
	}
	for _, w := range s.windows {
		if w.Deliverable() > 0 && !w.HasAvailable() {
			return true
		}
	}
	return false
}

func (s *shareGroup) waiting() bool {
	for _, w := range s.windows {
		if w.HasAvailable() {
			return false
		}
	}
	return s.reserving()
}

// addShare and removeShare keep a list of shares in the order of their ids.
func addShare(list []*shareGroup, s *shareGroup) []*shareGroup {
	i, _ := searchShare(list, s)
	return slices.Insert(list, i, s)
}

func removeShare(list []*shareGroup, s *shareGroup) []*shareGroup {
	i, ok := searchShare(list, s)
	if !ok {
		return list
	}
	return slices.Delete(list, i, i+1)
}

func searchShare(list []*shareGroup, s *shareGroup) (int, bool) {
	return slices.BinarySearchFunc(list, s.ID, func(x *shareGroup, id ShareGroupID) int { return cmp.Compare(x.ID, id) })
}
