package inbox

import (
	"bytes"
	"cmp"
	"container/heap"
	"encoding/binary"
	"slices"
)

// subscription is a Subscription of a session that is in memory, or a version of such a Subscription. A subscription whose
// scope has changed has one version for each scope, because its backlog stays in the list of the former scope. The versions
// have the same number, and ranges of offsets that do not overlap.
type subscription struct {
	Subscription
	start     int64 // its first offset
	end       int64 // above its last offset; never for the current version
	queuedEnd int64 // earlier messages were queued before its QoS was lowered to 0
	floor     int64 // the lowest offset that it needs, as registered with filter
	filter    *filter
	session   *session

	// These are used while the session is online.
	previousOnline, nextOnline *subscription // of the same filter
	from                       int64         // no entry before it remains to be delivered
	buffer                     []entry       // the entries that follow; the first has the offset from
	heapIndex                  int           // in session.ready, from 1; 0 if absent
}

func (sub *subscription) isFormer() bool { return sub.end != never }

// session is an inbox in memory. It stays there while it is online, in use or not fully stored.
// inboxSet.mu guards it.
type session struct {
	clientID string
	cursor
	subs     []*subscription // by number, and then by descending start
	ready    readyHeap
	consumer *consumer

	users     int32 // operations and commits in progress
	exists    bool  // it has stored state
	online    bool  // it was attached or joined in this term, and not detached since
	inherited bool  // an earlier leader may have delivered more than the cursor says
	dirty     bool  // in saver.dirty
}

// subscription returns the current version of a subscription, or nil.
func (s *session) subscription(number int32) *subscription {
	if first, end := s.search(number); first < end {
		return s.subs[first]
	}
	return nil
}

// search returns the range of subs that has a number.
func (s *session) search(number int32) (first, end int) {
	first, _ = slices.BinarySearchFunc(s.subs, number, func(sub *subscription, n int32) int { return cmp.Compare(sub.Number, n) })
	end = first
	for end < len(s.subs) && s.subs[end].Number == number {
		end++
	}
	return first, end
}

// versions returns the versions of a subscription, the current one first. The result aliases subs.
func (s *session) versions(number int32) []*subscription {
	first, end := s.search(number)
	return s.subs[first:end:end]
}

// versionAt returns the version of a subscription that has an offset, or nil.
func (s *session) versionAt(p position) *subscription {
	for _, version := range s.versions(p.number) {
		if p.offset >= version.start {
			return version
		}
	}
	return nil
}

// current returns the current version of each subscription.
func (s *session) current() []*subscription {
	return slices.DeleteFunc(slices.Clone(s.subs), (*subscription).isFormer)
}

// isKept reports whether the list of a pending delivery still has it.
func (s *session) isKept(d *delivery) bool {
	version := s.versionAt(d.position)
	return version != nil && d.offset >= version.filter.first
}

// finder returns a function that looks up the current versions of subscriptions by filter, for n lookups.
func (s *session) finder(n int) func(filter string) *subscription {
	if n > 8 {
		byFilter := make(map[string]*subscription, len(s.subs))
		for _, sub := range s.current() {
			byFilter[sub.Filter] = sub
		}
		return func(filter string) *subscription { return byFilter[filter] }
	}
	return func(filter string) *subscription {
		if i := slices.IndexFunc(s.subs, func(sub *subscription) bool { return sub.Filter == filter }); i >= 0 {
			return s.subs[i]
		}
		return nil
	}
}

func (s *session) subscriptions() []Subscription {
	subs := slices.Grow([]Subscription(nil), len(s.subs))
	for _, sub := range s.subs {
		if !sub.isFormer() {
			subs = append(subs, sub.Subscription)
		}
	}
	return subs
}

// decode adds a stored key to the session. suffix is the part after keys.cursor.
func (s *session) decode(suffix, value []byte) (err error) {
	s.exists = true
	switch len(suffix) {
	case 0:
		s.cursor, err = decodeCursor(value)
		s.inherited = s.attached
		return err
	case 4:
		versions, err := decodeSubscription(int32(binary.BigEndian.Uint32(suffix)), value)
		for _, version := range versions {
			version.session = s
		}
		s.subs = append(s.subs, versions...)
		return err
	}
	return errMalformed
}

// splitSessionKey splits a key that begins with keys.sessions.
func (k keys) splitSessionKey(key []byte) (clientID, suffix []byte) {
	clientID, suffix, _ = bytes.Cut(key[len(k)+1:], []byte{0})
	return clientID, suffix
}

// eachFloor calls fn with the lowest offset that each subscription needs. It depends only on stored
// state, so a session that is read again finds the floors that it has registered.
func (s *session) eachFloor(l *lists, fn func(sub *subscription, floor int64)) {
	unsettled := s.firstUnsettled()
	for _, sub := range s.subs {
		floor := s.next.offset
		if first, ok := unsettled[sub.Number]; ok {
			floor = min(floor, first)
		}
		switch {
		case l.queuesAt(sub, max(floor, sub.start)):
		case s.attached:
			floor = max(floor, s.since)
		default:
			floor = never
		}

		floor = max(floor, sub.start)
		if floor >= sub.end {
			floor = never
		}
		fn(sub, floor)
	}
}

// unread returns the first offset of a subscription that the cursor has not passed.
func (s *session) unread(sub *subscription) int64 {
	return max(sub.start, s.next.offset+bit(sub.Number < s.next.number))
}

// receives reports whether a subscription gets an entry of its filter's list.
func (s *session) receives(l *lists, sub *subscription, e *entry) bool {
	if e.offset < max(sub.start, sub.filter.first) || e.offset >= sub.end || (e.plain && !sub.Linked) {
		return false
	}
	return l.queueQoS0 || (!e.qos0 && l.queuesAt(sub, e.offset)) || (s.attached && e.offset >= s.since)
}

// markReady notes that a subscription may have entries, but none before an offset.
func (s *session) markReady(sub *subscription, offset int64) {
	if next := max(offset, s.unread(sub)); sub.heapIndex == 0 && next < sub.end {
		sub.from = next
		heap.Push(&s.ready, sub)
	}
}

// refill sets the buffer of a ready subscription to the next entries of its list.
func (s *session) refill(sub *subscription, entries []entry) {
	if sub.isFormer() { // A former version must not move the cursor past a position that belongs to the next version.
		entries = below(entries, sub.end)
	}
	if len(entries) == 0 || sub.heapIndex == 0 {
		s.unmarkReady(sub)
		return
	}
	sub.buffer = from(entries, s.unread(sub))
	sub.from = s.unread(sub)
	if len(sub.buffer) > 0 {
		sub.from = sub.buffer[0].offset
	}
	heap.Fix(&s.ready, sub.heapIndex-1)
}

// skip passes the messages before an offset, and settles those of them that wait to be delivered again.
func (s *session) skip(end int64) {
	s.skipTo(position{offset: end})
	s.discard(func(d *delivery) bool { return d.state == released && d.offset < end })
	for _, sub := range s.subs {
		if sub.heapIndex > 0 {
			s.unmarkReady(sub)
			s.markReady(sub, 0)
		}
	}
}

func (s *session) unmarkReady(sub *subscription) {
	if sub.heapIndex > 0 {
		heap.Remove(&s.ready, sub.heapIndex-1)
	}
	sub.buffer = nil
}

// readyHeap is a min-heap of the subscriptions that may have entries to deliver.
type readyHeap []*subscription

// appendTies appends the descendants of element i that have the same from.
func (h readyHeap) appendTies(dst []*subscription, i int) []*subscription {
	for child := 2*i + 1; child <= 2*i+2 && child < len(h); child++ {
		if h[child].from == h[i].from {
			dst = h.appendTies(append(dst, h[child]), child)
		}
	}
	return dst
}

func (h readyHeap) Len() int { return len(h) }

func (h readyHeap) Less(i, j int) bool {
	return position{h[i].from, h[i].Number}.before(position{h[j].from, h[j].Number})
}

func (h readyHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].heapIndex = i + 1
	h[j].heapIndex = j + 1
}

// Push implements heap.Interface.
func (h *readyHeap) Push(v any) {
	sub := v.(*subscription)
	*h = append(*h, sub)
	sub.heapIndex = len(*h)
}

// Pop implements heap.Interface.
func (h *readyHeap) Pop() any {
	last := len(*h) - 1
	sub := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	sub.heapIndex = 0
	return sub
}
