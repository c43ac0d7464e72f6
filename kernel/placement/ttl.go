package placement

import (
	"math"
	"strconv"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/sharegroup"
	"github.com/trivium-mq/trivium/storage/record"
)

// never is an infinitely distant time in milliseconds.
const never = math.MaxInt64

// expireSteps bounds how many records of one window are looked at in one step of
// the shard.
const expireSteps = 256

// expireHead expires records at the head of a window and returns the next expiry time.
// Records behind the head wait until they reach it.
func (s *shard) expireHead(sh *shareGroup, w *window, now int64) (due int64) {
	if !sh.mayExpire(w) {
		return never
	}
	reach := int64(sharegroup.MaxOffset)
	if w.reservedTo > w.Unread() {
		reach = w.Unread() // members are about to get the others
	}
	defer w.releasePeek()
	for range expireSteps {
		head, ok := w.Peek()
		if !ok || head >= reach {
			return never
		}
		due = never
		below := head + 1
		if ttl, end := sh.ttlAt(w, head); ttl >= 0 {
			due = w.part.arrivals.at(head) + ttl.Milliseconds()
			below = max(below, min(w.part.arrivals.before(now-ttl.Milliseconds()), end, reach))
		}
		if due > now && head < w.part.trim.expiring {
			due = min(due, w.expiry(head))
		}
		if due > now {
			return due
		}
		if s.expireBelow(sh, w, below) == 0 {
			return never // resumes when dead letters have drained
		}
	}
	return now // it goes on in the next step
}

func (s *shard) expireBelow(sh *shareGroup, w *window, below int64) int64 {
	n := w.EvictOldest(below, sh.deadLetterCapacity(), sharegroup.Expired)
	s.countDead(sh, kernel.DiscardExpired, n)
	return n
}

// expiry returns a record's per-message expiry time.
func (w *window) expiry(offset int64) int64 {
	if w.head.offset == offset && w.head.expires != 0 {
		return w.head.expires
	}
	v := w.peek(offset)
	if v == nil {
		return never // delivery reports the error
	}
	w.head = headMemo{offset, expiryOf(v)}
	return w.head.expires
}

// headMemo remembers the expiry of the oldest record.
type headMemo struct {
	offset  int64
	expires int64 // 0 is not known
}

// peek reads a record, nil if it is not there or cannot be read now. The view is
// valid until the next peek.
func (w *window) peek(offset int64) *record.View {
	if w.peekCursor == nil {
		w.peekCursor = w.part.log.Cursor()
	}
	w.peekCursor.SeekTo(offset)
	v, err := w.peekCursor.Next()
	if err != nil || v == nil || v.Offset != offset {
		return nil
	}
	return v
}

// releasePeek frees the peek buffer.
func (w *window) releasePeek() {
	if w.peekCursor != nil {
		w.peekCursor.Release()
	}
}

// expiryOf returns the expiry time in a record's header.
func expiryOf(v *record.View) int64 {
	if !v.IsOwn() || v.HeaderCount() == 0 {
		return never
	}
	value, ok := v.Header(kernel.HeaderExpiresAt)
	if !ok {
		return never
	}
	at, err := strconv.ParseInt(string(value), 10, 64)
	if err != nil {
		return never
	}
	return max(at, 1)
}

// reserveForWaiting exempts new records from expiry as far as waiting consumers have
// credit. They are delivered once the delivery mark commits.
func (s *shard) reserveForWaiting(sh *shareGroup, w *window, end int64) {
	if sh.group.Demand() == 0 {
		return
	}
	if sh.group.Ready() > 0 {
		s.expireHead(sh, w, s.clock.wall()) // they use up no credit
	}
	if spare := sh.group.Demand() - sh.group.Ready(); spare > 0 {
		w.reservedTo = max(w.reservedTo, min(end, w.known+spare))
	}
}

// ageLimit holds the offsets by which read detects expired records.
type ageLimit struct {
	share      *shareGroup
	window     *window
	now        int64
	end        int64 // below is valid for records up to here, which have the same TTL
	below      int64 // records below it have expired
	reservedTo int64 // records below it are delivered regardless
}

func (s *shard) ageLimit(sh *shareGroup, w *window, r *sharegroup.Run) (l ageLimit) {
	l.share, l.window = sh, w
	if r.Acquired == 1 {
		l.reservedTo = w.reservedTo
	}
	return l
}

// expired reports whether a record has expired.
func (l *ageLimit) expired(s *shard, v *record.View) bool {
	if v.Offset < l.reservedTo {
		return false
	}
	if v.Offset >= l.end {
		ttl, end := l.share.ttlAt(l.window, v.Offset)
		l.below, l.end = 0, end
		if ttl >= 0 {
			l.now = s.clock.wall()
			l.below = l.window.part.arrivals.before(l.now - ttl.Milliseconds())
		}
	}
	if v.Offset < l.below {
		return true
	}
	at := expiryOf(v)
	if at == never {
		return false
	}
	if l.now == 0 {
		l.now = s.clock.wall()
	}
	return l.now >= at
}
