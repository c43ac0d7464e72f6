package placement

import (
	"math"
	"strconv"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/sharegroup"
	"github.com/trivium-mq/trivium/storage/record"
)

// never is a time that does not come, in milliseconds.
const never = math.MaxInt64

// expireSteps bounds how many records of one window are looked at in one step of
// the shard.
const expireSteps = 256

// expireHead lets the oldest available records of a window die if their time is
// over, and returns when that of the next one is. A younger record behind it
// waits for its turn.
func (s *shard) expireHead(sh *share, w *window, now int64) (due int64) {
	if !sh.mayExpire(w) {
		return never
	}
	reach := int64(sharegroup.MaxOffset)
	if w.promised > w.Unread() {
		reach = w.Unread() // members are about to get the others
	}
	defer w.rest()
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
		if due > now && head < w.part.cut.expiring {
			due = min(due, w.expiry(head))
		}
		if due > now {
			return due
		}
		if s.expireBelow(sh, w, below) == 0 {
			return never // it goes on when there is room for the dead
		}
	}
	return now // it goes on in the next step
}

func (s *shard) expireBelow(sh *share, w *window, below int64) int64 {
	n := w.Bury(below, sh.room(), sharegroup.Expired)
	s.countDead(sh, kernel.DiscardExpired, n)
	return n
}

// expiry returns when the time of a record is over that has one of its own.
func (w *window) expiry(offset int64) int64 {
	if w.head.offset == offset && w.head.expires != 0 {
		return w.head.expires
	}
	v := w.peek(offset)
	if v == nil {
		return never // hand-outs find out what is wrong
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
	if w.look == nil {
		w.look = w.part.log.Cursor()
	}
	w.look.SeekTo(offset)
	v, err := w.look.Next()
	if err != nil || v == nil || v.Offset != offset {
		return nil
	}
	return v
}

// rest lets go of the bytes that peek keeps.
func (w *window) rest() {
	if w.look != nil {
		w.look.Release()
	}
}

// expiryOf returns when a record's own time is over.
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

// promise notes that members who wait take the records that have just come, as far
// as their credit goes: they are handed out as soon as that is logged, whatever
// their time to live.
func (s *shard) promise(sh *share, w *window, end int64) {
	if sh.group.Demand() == 0 {
		return
	}
	if sh.group.Ready() > 0 {
		s.expireHead(sh, w, s.clock.wall()) // they use up no credit
	}
	if spare := sh.group.Demand() - sh.group.Ready(); spare > 0 {
		w.promised = max(w.promised, min(end, w.known+spare))
	}
}

// ageLimit is what read goes by to find expired records in a run.
type ageLimit struct {
	share   *share
	window  *window
	now     int64
	end     int64 // below is valid for records up to here, which have the same TTL
	below   int64 // those below have been there for too long
	promise int64 // those below are handed out in any case
}

func (s *shard) ageLimit(sh *share, w *window, r *sharegroup.Run) (l ageLimit) {
	l.share, l.window = sh, w
	if r.Acquired == 1 {
		l.promise = w.promised
	}
	return l
}

// expired says whether a record's time is over.
func (l *ageLimit) expired(s *shard, v *record.View) bool {
	if v.Offset < l.promise {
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
