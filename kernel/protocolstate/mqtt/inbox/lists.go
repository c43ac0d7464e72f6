package inbox

import (
	"math"
	"sync"
	"sync/atomic"
)

// lists holds the filters of an inbox topic with their subscribers and tails. inboxSet.mu guards it.
type lists struct {
	// matchMu is held in addition to inboxSet.mu to change index or an audience, so appends need only matchMu to read them.
	matchMu    sync.RWMutex
	index      *index
	generation atomic.Uint64 // increases with each such change

	queueQoS0 bool
	tails     map[*filter]*tail
	unstored  int                         // entries in tails
	online    map[*filter]*subscription   // the head of the linked list of each filter's online subscriptions
	floors    map[*filter]map[int64]int32 // the number of subscriptions by floor, for filters that have several
	raised    map[*filter]struct{}        // filters whose floor may have risen
}

func newLists(queueQoS0 bool) *lists {
	return &lists{
		index:     newIndex(),
		queueQoS0: queueQoS0,
		tails:     make(map[*filter]*tail),
		online:    make(map[*filter]*subscription),
		floors:    make(map[*filter]map[int64]int32),
		raised:    make(map[*filter]struct{}),
	}
}

func (l *lists) lockAudiences() { l.matchMu.Lock() }

func (l *lists) unlockAudiences() {
	l.generation.Add(1)
	l.matchMu.Unlock()
}

// queues reports whether a subscription keeps messages while its session is offline.
func (l *lists) queues(s *subscription) bool { return s.QoS > 0 || l.queueQoS0 }

// queuesAt reports whether a subscription keeps the message at an offset while its session is offline.
func (l *lists) queuesAt(s *subscription, offset int64) bool {
	return l.queues(s) || offset < s.queuedEnd
}

// wants reports whether a message must be kept for a filter. assumeOnline says that every session may
// be online.
func (l *lists) wants(f *filter, qos0, assumeOnline bool) bool {
	return assumeOnline || f.online > 0 || (f.queueing > 0 && (!qos0 || l.queueQoS0))
}

func (l *lists) count(s *subscription, delta int32) {
	s.filter.queueing += delta * int32(bit(l.queues(s)))
	s.filter.linked += delta * int32(bit(s.Linked))
}

// add registers an offline subscription with its floor.
func (l *lists) add(s *subscription) {
	l.lockAudiences()
	f := l.index.add(s.route())
	s.filter = f
	l.count(s, 1)
	l.unlockAudiences()
	if f.all == 1 {
		f.floor = s.floor
		return
	}

	if l.floors[f] == nil {
		l.floors[f] = map[int64]int32{f.floor: 1}
	}
	l.floors[f][s.floor]++
	f.floor = min(f.floor, s.floor)
}

// remove reverses add.
func (l *lists) remove(s *subscription) {
	f := s.filter
	l.lockAudiences()
	l.count(s, -1)
	l.index.remove(f, s.route())
	l.unlockAudiences()
	l.raised[f] = struct{}{}
	if f.all == 0 {
		f.floor = never
		return
	}

	l.uncountFloor(f, s.floor)
	if f.all == 1 {
		l.refreshFloor(f)
		delete(l.floors, f)
	}
}

// replace changes the options of a subscription.
func (l *lists) replace(s *subscription, with Subscription) {
	l.lockAudiences()
	defer l.unlockAudiences()
	l.count(s, -1)
	with.Number, with.Scope = s.Number, s.Scope
	s.Subscription = with
	l.count(s, 1)
}

func (l *lists) uncountFloor(f *filter, floor int64) {
	floors := l.floors[f]
	floors[floor]--
	if floors[floor] == 0 {
		delete(floors, floor)
	}
}

// setFloor notes that a subscription needs no offset below floor.
func (l *lists) setFloor(s *subscription, floor int64) {
	f := s.filter
	if floor == s.floor {
		return
	}

	if f.all == 1 {
		f.floor = floor
	} else {
		l.uncountFloor(f, s.floor)
		l.floors[f][floor]++
		f.floor = min(f.floor, floor)
	}

	s.floor = floor
	if f.end > 0 {
		l.raised[f] = struct{}{}
	}
}

// refreshFloor makes the floor of a filter exact.
func (l *lists) refreshFloor(f *filter) {
	if floors := l.floors[f]; floors != nil {
		f.floor = never
		for floor := range floors {
			f.floor = min(f.floor, floor)
		}
	}
}

// floorCounts returns the number of subscriptions to a filter by their floor.
func (l *lists) floorCounts(f *filter) map[int64]int32 {
	if floors := l.floors[f]; floors != nil {
		return floors
	}
	return map[int64]int32{f.floor: f.all}
}

// estimateStored returns the number of stored entries from an offset on. It assumes that the entries
// are spread evenly over their offsets.
func (f *filter) estimateStored(offset int64) int64 {
	if f.bytes == 0 || offset >= f.storedEnd {
		return 0
	}
	part := float64(f.storedEnd-max(offset, f.first)) / float64(f.storedEnd-f.first)
	return int64(math.Round(part * float64(f.entries)))
}

// estimateEntries is estimateStored with the entries of the tail.
func (l *lists) estimateEntries(f *filter, offset int64) int64 {
	n := f.estimateStored(offset)
	if t := l.tails[f]; t != nil {
		for _, chunk := range t.chunks {
			n += int64(len(from(chunk, offset)))
		}
	}
	return n
}

// estimateBacklog returns the number of stored entries that the subscriptions to a filter need.
func (l *lists) estimateBacklog(f *filter) (n int64) {
	if f.all <= 1 {
		return f.estimateStored(f.floor)
	}
	for floor, subscriptions := range l.floors[f] {
		n += f.estimateStored(floor) * int64(subscriptions)
	}
	return n
}

// onlineFloor returns the lowest floor of a filter's online subscriptions.
func (l *lists) onlineFloor(f *filter) int64 {
	floor := int64(never)
	for s := l.online[f]; s != nil; s = s.nextOnline {
		floor = min(floor, s.floor)
	}
	return floor
}

func (l *lists) setOnline(s *subscription) {
	f := s.filter
	s.nextOnline = l.online[f]
	if s.nextOnline != nil {
		s.nextOnline.previousOnline = s
	}
	l.online[f] = s
	l.lockAudiences()
	defer l.unlockAudiences()
	f.online++
}

func (l *lists) setOffline(s *subscription) {
	f := s.filter
	if s.nextOnline != nil {
		s.nextOnline.previousOnline = s.previousOnline
	}
	switch {
	case s.previousOnline != nil:
		s.previousOnline.nextOnline = s.nextOnline
	case s.nextOnline != nil:
		l.online[f] = s.nextOnline
	default:
		delete(l.online, f)
	}

	s.previousOnline = nil
	s.nextOnline = nil
	l.lockAudiences()
	defer l.unlockAudiences()
	f.online--
}

// extend adds an entry to a list, and reports whether it is the list's first entry in this round of the indexer.
func (l *lists) extend(f *filter, e entry, round uint64) (first bool) {
	t := l.tails[f]
	if t == nil {
		t = new(tail)
		l.tails[f] = t
	}
	t.add(e)
	f.end = e.offset + 1
	l.unstored++
	first = t.round != round
	t.round = round
	return first
}

// cutTail removes the entries below an offset from a tail.
func (l *lists) cutTail(f *filter, offset int64) {
	t := l.tails[f]
	l.unstored -= t.cut(offset)
	if len(t.chunks) == 0 {
		delete(l.tails, f)
	}
	if f.all == 0 {
		l.raised[f] = struct{}{}
	}
}

// releaseIfUnused frees a filter without subscriptions and entries.
func (l *lists) releaseIfUnused(f *filter) {
	if f.all == 0 && f.bytes == 0 && l.tails[f] == nil {
		delete(l.raised, f)
		l.lockAudiences()
		defer l.unlockAudiences()
		l.index.release(f)
	}
}
