package sharegroup

// reservation is the leader's state for the delivery mark, the logged offset below which records may have been
// delivered. A new leader flags the records below the mark as redelivered. With Policy.ReadAhead, a delivery therefore
// waits until an applied mark covers its record. Raising the mark for records that are not delivered yet is called
// reserving them. pace decides how far ahead to reserve.
//
// Unused reservations are released by lowering the mark. That is safe because nothing above the new value is delivered
// until the lowering is applied; see covered.
type reservation struct {
	delivered int64  // end of the delivered offsets
	logged    int64  // delivery mark of the latest settlement returned by Take
	lowered   uint64 // times the mark was lowered
	base      int64  // value to which the mark was last lowered
	lower     bool   // the next settlement should lower the mark
	wanted    int64  // mark that the current demand for records needs
	expected  int64  // mark that the consumers' credit needs, even beyond the log end; see reserveForNextPublish
	blockedAt int64  // offset whose delivery waits for the mark; stale unless it equals next
	pace
}

// notBlocked means that no delivery is blocked.
const notBlocked = -1

// pace decides how far to reserve ahead of demand. It reserves ahead only after deliveries have repeatedly waited for
// the mark, so a slow group's mark covers no undelivered records.
type pace struct {
	margin     int64 // records reserved ahead
	streak     int64 // number of waits in quick succession, weighted by load; see pause
	run        int64 // records delivered for the first time since the last wait
	paused     bool  // deliveries are waiting for the mark
	lastUnread int64 // records that were unread when the last wait began
	resumed    int64 // when deliveries went on after a wait
	checkedAt  int64 // time of the last Decay
	fresh      int64 // records delivered for the first time since checkedAt
}

// Pacing parameters. Reserving ahead starts after a streak of waits less than quickly
// nanoseconds apart, sooner if more than heavy records are delivered between them or the
// backlog grows. It starts at once if a consumer takes a backlog in batches of at least heavy
// records. The margin is twice the records that were delivered or appended between waits, at
// least firstStep.
const (
	quickly   = 20_000_000
	maxStreak = 16
	heavy     = 64
	firstStep = 32
)

// maxExpected limits the credit that expect reserves for. Higher rates are left to pace.
const maxExpected = 64

// initReservation initializes the reservation from the logged mark.
func (f *inFlight) initReservation(w *Window) {
	f.logged = w.deliveryMark
	f.lowered = w.lowered
	f.base = w.deliveryMark
	f.blockedAt = notBlocked
}

// seen returns the lowest mark that covers all deliveries by any leader.
func (f *inFlight) seen() int64 { return max(f.redeliverBelow, f.delivered) }

// needed returns the lowest mark that also covers the consumers' credit.
func (f *inFlight) needed() int64 { return max(f.seen(), f.expected) }

// reserveForNextPublish reserves for the consumers' credit before the records exist. The mark is then logged no later
// than the next publish, so delivering that record needs no second commit. The mark still covers no undelivered
// records, because the reserved records are delivered as soon as they are appended.
//
// It reserves nothing if the group has several partitions, which share the credit, or delivers by priority or key.
// A new record might then not be delivered at once.
func (g *Group) reserveForNextPublish() {
	if g.policy.ReadAhead == 0 || len(g.windows) == 0 {
		return
	}

	w := g.windows[0]
	f := w.inFlight
	before := f.expected
	f.expected = 0
	if len(g.windows) == 1 && !g.suspended() && f.ranked == nil && f.keys.order == nil {
		if n := g.lastingCredit(int64(min(g.policy.ReadAhead, maxExpected))); n > 0 {
			f.expected = f.next + n
		}
	}

	withdrawn := f.expected < before && f.logged > f.needed()
	if withdrawn && f.margin == 0 {
		f.lower = true
	}
	if withdrawn || f.targetMark() > f.logged {
		w.markDirty()
	}
}

// lastingCredit returns the consumers' total credit, up to most. It leaves out borrowed credit (see SetBorrowing),
// which ends with the Pump. If borrowed credit counted, the next Pump would see it as withdrawn and lower the mark,
// just before the consumer borrows again for the same records.
func (g *Group) lastingCredit(most int64) (n int64) {
	for _, first := range g.rings {
		for c := first; n < most; {
			if !c.room.borrows {
				n += min(int64(c.credit), most-n)
			}
			c = c.next
			if c == first {
				break
			}
		}
	}
	return n
}

// blocked reports whether a delivery waits for deliveryMark. It becomes false when next
// moves, so that the delivery is retried.
func (f *inFlight) blocked() bool { return f.blockedAt == f.next }

// covered returns the offset below which delivery is allowed. That is the applied mark, but no more than the value of a
// lowering that is not applied yet.
func (w *Window) covered() int64 {
	if w.lowered < w.inFlight.lowered {
		return min(w.deliveryMark, w.inFlight.base)
	}
	return w.deliveryMark
}

// Pending reports whether Take would return something.
func (w *Window) Pending() bool {
	f := w.inFlight
	return f != nil && (!f.pending.Empty() || f.targetMark() > f.logged || f.lowering() || (f.ranked != nil && f.ranked.raise))
}

// Blocked reports whether records wait for a settlement that raises the delivery mark past them. If so, Acquire may
// return nothing although the window has records.
func (w *Window) Blocked() bool {
	return w.inFlight != nil && (w.inFlight.blocked() || w.inFlight.levelBlocked())
}

// Ahead reports that the mark is above the delivered offsets and the consumers' credit, so
// a crash would flag undelivered records as redelivered.
func (w *Window) Ahead() bool {
	f := w.inFlight
	return f != nil && f.policy.ReadAhead > 0 && (f.logged > f.needed() || f.ranked.ahead())
}

// Exact makes the next settlement lower the mark to the end of the delivered offsets, and cancels the deliveries that
// wait for the mark. Use it when no consumer is active.
func (w *Window) Exact() {
	f := w.inFlight
	if f == nil || f.policy.ReadAhead == 0 {
		return
	}
	f.expected = 0
	w.dropMargin()
}

// dropMargin stops reserving ahead. It makes the next settlement lower the mark to inFlight.needed, and cancels the
// deliveries that wait for the mark.
func (w *Window) dropMargin() {
	f := w.inFlight
	f.pace = pace{}
	f.blockedAt = notBlocked
	f.wanted = 0
	f.lower = true
	if f.ranked != nil {
		f.ranked.cancelWaits()
	}
	if f.lowering() {
		w.markDirty()
	}
	w.wake()
}

// Decay stops reserving ahead and lowers the mark if few records were delivered since
// the last call. Call it periodically while Ahead.
func (w *Window) Decay(now int64) {
	f := w.inFlight
	if f == nil || f.policy.ReadAhead == 0 {
		return
	}
	looked, fresh := f.checkedAt, f.fresh
	f.checkedAt, f.fresh = now, 0
	if looked == 0 || (fresh >= (now-looked)/quickly && fresh > 0) || w.Blocked() {
		return
	}
	w.dropMargin()
}

// want asks for a mark that covers the next n unread records, or ReadAhead records if that is fewer.
func (w *Window) want(n int) {
	f := w.inFlight
	n = min(n, f.policy.ReadAhead)
	f.wanted = max(f.wanted, min(f.next+int64(n), f.end))
	if f.targetMark() > f.logged {
		w.markDirty()
	}
}

// queue adds the demand of one more waiting pull, for n records, to the demand that is already recorded.
func (w *Window) queue(n int) {
	if f := w.inFlight; f.levelBlocked() {
		f.ranked.pulled = min(f.ranked.pulled+n, f.policy.ReadAhead)
		w.wantRanked(f.ranked.pulled)
		return
	}
	w.want(n + int(max(0, w.inFlight.wanted-w.inFlight.next)))
}

// targetMark returns the delivery mark that should be logged. It covers the delivered records, the current demand and,
// under load, a margin. Each reservation is renewed when half of it is used. Nothing is reserved without demand.
func (f *inFlight) targetMark() int64 {
	target := f.delivered
	if f.policy.ReadAhead == 0 {
		return target
	}

	if f.blocked() {
		target = max(target, f.wanted, f.next+1)
	} else if f.wanted > f.logged && f.next+(f.wanted-f.next+1)/2 > f.logged {
		target = max(target, f.wanted)
	}
	if f.expected > f.next && f.next+(f.expected-f.next+1)/2 > f.logged {
		target = max(target, f.expected)
	}
	if f.margin > 0 && f.next+(f.margin+1)/2 > max(f.logged, target) {
		target = max(target, f.next+f.margin)
	}
	return target
}

// lowering reports whether the next settlement lowers deliveryMark.
func (f *inFlight) lowering() bool {
	return f.lower && !f.blocked() && !f.levelBlocked() && (f.logged > f.needed() || f.ranked.ahead())
}

// reserve sets the delivery marks of a settlement that is being taken.
func (f *inFlight) reserve(s *Settlement) {
	lowering := f.lowering()
	if f.ranked != nil {
		s.LevelMarks = f.ranked.appendMarks(s.LevelMarks, lowering)
	}
	if lowering {
		f.lowered++
		f.base = f.needed()
		f.logged, f.wanted = f.base, 0
	}
	f.lower = false
	f.logged = max(f.logged, f.targetMark())
	s.DeliveryMark, s.Lowered = f.logged, f.lowered
}

// wait notes that the next delivery waits for deliveryMark.
func (f *inFlight) wait(now int64) {
	if f.blocked() {
		return
	}
	f.blockedAt = f.next
	f.pause(now)
}

// pause notes that deliveries have begun to wait for the mark, and adapts the margin.
func (f *inFlight) pause(now int64) {
	if f.paused {
		return
	}

	run := f.run
	growth := f.unread() - f.lastUnread
	f.paused, f.run = true, 0
	f.lastUnread = f.unread()

	// A consumer on a distant node asks for each further batch of a backlog only after a round trip. Each wait would cost
	// it another one.
	idle := (now - f.resumed) / quickly
	takesBacklog := run >= max(heavy, maxStreak*idle) && f.unread() >= run

	// A long time since the last wait ends the streak. The exception is a margin under which deliveries went on at a
	// high rate: such a margin was too small, not unnecessary.
	switch {
	case takesBacklog:
		f.streak += maxStreak
	case idle > 0 && (f.margin == 0 || run < idle):
		f.streak, f.margin = 0, 0
		return
	}

	f.streak += 1 + run/heavy
	if growth > run {
		f.streak += maxStreak / 2 // the waits limit deliveries to less than half the publish rate
	}
	if f.streak > maxStreak {
		f.margin = min(max(2*f.margin, 2*(run+max(growth, 0)), firstStep), int64(f.policy.ReadAhead))
	}
}

// resume notes that n records are delivered for the first time.
func (f *inFlight) resume(n, now int64) {
	f.fresh += n
	f.run += n
	if f.paused {
		f.paused, f.resumed = false, now
	}
}
