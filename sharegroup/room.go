package sharegroup

import "math"

// Room is the number of records that the consumers are about to take. Length limits and TTLs must not discard those
// records. Credit alone would understate the room: to bound its buffers, a protocol adapter grants credit in steps that
// are smaller than the consumer's capacity, the number of records that its client would hold. A burst may thus use up
// the credit of a consumer that could take the whole burst. The rest of the capacity therefore counts as room too.
//
// The next grant normally comes at once, but not if the client has stopped reading. The rest of the capacity therefore
// stops counting if the group has not caught up within maxCreditWait after the consumer first ran out of credit. That
// time limit also bounds the backlog if the capacity is unlimited. A pause of the broker itself must not use it up,
// because the adapter cannot grant credit then either.

// These are in nanoseconds.
const (
	maxCreditWait = 2_000_000_000
	// pumpInterval is how often the caller pumps while the group awaits credit. What exceeds it is a pause of the broker.
	pumpInterval = 1_000_000_000
)

// UnlimitedCapacity is the capacity of a consumer that may hold any number of records.
const UnlimitedCapacity = math.MaxInt32

// room is the state that Group.Room needs for one consumer.
type room struct {
	capacity int    // see SetCapacity
	borrows  bool   // see SetBorrowing
	backlog  uint64 // 1 + groupRoom.backlog at the time when the consumer last ran out of credit
	until    int64  // when the consumer's free capacity stops counting in that backlog
}

// groupRoom is the state that Group.Room needs for the whole group. Here a backlog is a period that begins when a
// consumer runs out of credit, and ends when the group has no more records to deliver.
type groupRoom struct {
	pumped  int64  // time of the last Pump
	now     int64  // the same on a clock that omits the pauses of the broker
	until   int64  // latest room.until
	backlog uint64 // number of backlogs that have ended
	behind  bool   // a consumer has run out of credit in the current backlog
}

// advance notes the time of a Pump.
func (r *groupRoom) advance(now int64) {
	r.now += min(now-r.pumped, pumpInterval)
	r.pumped = now
}

// ranOut notes that a consumer has used up its credit.
func (r *groupRoom) ranOut(c *consumer) {
	if c.room.capacity > 0 && c.room.backlog <= r.backlog {
		c.room.backlog = r.backlog + 1
		c.room.until = r.now + maxCreditWait
		r.until = c.room.until
		r.behind = true
	}
}

// ExpectCredit declares that a consumer without credit is about to get more. Its free capacity counts as if
// it had just used up its credit.
func (g *Group) ExpectCredit(id ConsumerID) {
	if c := g.byID[id]; c != nil {
		g.room.ranOut(c)
	}
}

// noteCaughtUp ends the backlog if no record is ready.
func (g *Group) noteCaughtUp() {
	if g.room.behind && g.Ready() == g.Withheld() {
		g.room.backlog++
		g.room.behind = false
	}
}

// SetCapacity sets how many records a consumer's client would hold, including those that it holds now. The capacity is
// 0 at first, so that only the credit counts as room.
func (g *Group) SetCapacity(id ConsumerID, capacity int) {
	if c := g.byID[id]; c != nil {
		c.room.capacity = capacity
	}
}

// SetBorrowing declares that a consumer has credit only during a Pump, as under a shared prefetch. Room then counts the
// consumer's free capacity although it has no credit between Pumps. The caller must call ExpectCredit after each Pump
// that leaves records ready.
func (g *Group) SetBorrowing(id ConsumerID) {
	if c := g.byID[id]; c != nil {
		c.room.borrows = true
	}
}

// Room returns how many records the consumers are about to take without settling any: their credit and the rest of
// their capacity. The result is no more than most.
func (g *Group) Room(most int64) int64 {
	if g.policy.Paused || g.isStalled() {
		return 0
	}

	n := g.credit(most)
	for _, c := range g.byID {
		if n >= most {
			break
		}

		keepsUp := (c.credit > 0 || c.room.borrows) && c.room.backlog <= g.room.backlog
		expected := keepsUp || g.room.now < c.room.until
		if expected && !c.stopped && !c.throttle.paused && g.eligible(c) {
			n += int64(max(g.freeCapacity(c)-c.credit, 0))
		}
	}
	return min(n, most)
}

func (g *Group) freeCapacity(c *consumer) int {
	if c.room.capacity == UnlimitedCapacity {
		return g.policy.UnlimitedRoom
	}
	return c.room.capacity - g.Held(c.Consumer)
}

// AwaitsCredit reports whether Room may fall as time passes. A caller that relies on Room must call Pump
// once a second while it is true.
func (g *Group) AwaitsCredit() bool { return g.room.now < g.room.until }
