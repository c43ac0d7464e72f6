package sharegroup

// Assignment is the records that one consumer gets in one step.
type Assignment struct {
	Consumer ConsumerID
	Runs     []Run
}

// quantum is how many records one window may deliver before the next window has its turn. Within a window's turn,
// consumers alternate record by record, or run by run; see runs.go.
const quantum = 64

// Pump assigns up to budget records to the consumers with credit, one record per turn, and subtracts them from that
// credit. A consumer gets records only while no consumer with a higher priority has credit.
//
// outs has one Assignment per consumer, in the order of their first turns. The next Pump or Acquire reuses its memory.
// If more is true, work is left: the caller should let other groups run, and then pump again.
func (g *Group) Pump(now int64, budget int) (outs []Assignment, more bool) {
	// The reservation comes last, because it is for the credit that this step leaves unused.
	defer g.reserveForNextPublish()
	g.beginStep()

	// Since the last step, acks may have made room in the throttles of consumers, and waits may have timed out.
	g.resumePaused()
	g.endRefillWaits(now)
	g.room.advance(now)
	if g.suspended() {
		return nil, false
	}

	g.releaseWithheld()
	budget = g.assign(now, budget)

	// A consumer may hold only a few records that have failed often. If such a record has stopped a consumer, a second
	// pass withholds it, so that it does not block the records behind it.
	if g.throttle.stopped && budget > 0 {
		g.resumePaused()
		g.passSuspects(func() { g.assign(now, budget) })
	}

	g.endRoundIfDrained()
	g.noteCaughtUp()
	return g.outs, g.hasReadyConsumer() && len(g.ready) > 0
}

// suspended reports whether the group delivers nothing at present.
func (g *Group) suspended() bool { return g.policy.Paused || g.AwaitsKeys() }

// assign serves the ready windows in turn, and returns what is left of the budget.
func (g *Group) assign(now int64, budget int) int {
	for budget > 0 && g.hasReadyConsumer() && len(g.ready) > 0 {
		w := g.ready[0]
		w.inFlight.acquisition++
		left := min(budget, quantum)
		budget -= left

		paused := false
		for left > 0 && g.hasReadyConsumer() && w.HasAvailable() {
			var n int
			n, paused = g.serve(w, left, now)
			if n == 0 && !paused {
				break
			}
			left -= n
		}

		budget += left
		g.reserveForCredit(w)
		if paused && !g.hasReadyConsumer() {
			// w stays first in the queue. Otherwise records of other partitions could keep the consumers' throttles
			// full, and w would never be served.
			break
		}
		g.rotate(w)
	}
	return budget
}

// reserveForCredit asks w to reserve records for the consumers' total credit, unless its delivery mark is already high
// enough.
func (g *Group) reserveForCredit(w *Window) {
	if g.policy.ReadAhead == 0 || len(g.rings) == 0 {
		return
	}
	if w.inFlight.rankedCount() > 0 {
		if w.inFlight.ranked.blocked {
			w.wantRanked(int(g.credit(int64(g.policy.ReadAhead))))
		}
		return
	}
	if most := min(w.inFlight.unread(), int64(g.policy.ReadAhead)); w.inFlight.logged < w.inFlight.next+most &&
		!w.inFlight.ranking() {
		w.want(int(g.credit(most)))
	}
}

// Demand returns the total credit of the consumers that can receive records.
func (g *Group) Demand() int64 {
	if g.policy.Paused {
		return 0
	}
	return g.credit(MaxOffset)
}

// credit returns the total credit of the consumers in the rings, but no more than most.
func (g *Group) credit(most int64) (n int64) {
	for _, first := range g.rings {
		for c := first; n < most; {
			n += min(int64(c.credit), most-n)
			c = c.next
			if c == first {
				break
			}
		}
	}
	return n
}

// serve gives the next consumer the records of its turn, or all it can take if it is the only one
// or wants batches. It pauses a consumer whose throttle is full.
func (g *Group) serve(w *Window, most int, now int64) (given int, paused bool) {
	// The first ring has the consumers with the highest priority among those that have credit.
	c := g.rings[0]
	n := min(most, c.credit)
	if c.next != c && !c.batch {
		n = min(n, g.turn(w, c))
	}

	given, paused = g.giveThrottled(w, c, n, now)
	c.credit -= given
	turnIsOver := g.round.took(given, !paused && c.credit > 0)
	switch {
	case paused:
		g.pause(c)
	case c.credit == 0:
		g.updateRing(c)
		g.awaitRefill(c, now)
		g.room.ranOut(c)
	case given > 0 && turnIsOver:
		g.rings[0] = c.next
	}
	return given, paused
}

// give acquires up to n records of w for a consumer, adds them to the consumer's Assignment, and returns their number.
func (g *Group) give(w *Window, c *consumer, n int, now int64) int {
	if c.stamp != g.stamp {
		c.stamp, c.out = g.stamp, len(g.outs)
		g.addAssignment()
		out := &g.outs[c.out]
		out.Consumer = c.Consumer
		out.Runs = out.Runs[:0]
	}

	out := &g.outs[c.out]
	known := len(out.Runs)
	var size int
	if known > 0 {
		size = out.Runs[known-1].Len()
	}

	out.Runs = w.acquire(out.Runs, w.inFlight.holderOf(c.Taker), n, now)
	got := -size
	for _, r := range out.Runs[max(0, known-1):] {
		got += r.Len()
	}

	if len(out.Runs) == 0 { // the empty Assignment was added just now, so it is the last one
		g.outs = g.outs[:c.out]
		c.stamp = 0
	}
	return got
}

// keepRuns is the largest capacity of Assignment.Runs that is kept for reuse.
const keepRuns = 1024

// beginStep starts a step, which is one call of Pump, Acquire or AcquireFrom, with an empty result.
func (g *Group) beginStep() {
	for i := range g.outs {
		if cap(g.outs[i].Runs) > keepRuns {
			g.outs[i].Runs = nil
		}
	}
	g.outs = g.outs[:0]
	g.stamp++
	g.throttle.stopped = false
	g.finishDraining()
}

// addAssignment adds an Assignment to outs, and reuses the memory of an earlier Assignment if it can.
func (g *Group) addAssignment() {
	if n := len(g.outs); n < cap(g.outs) {
		g.outs = g.outs[:n+1]
		return
	}
	g.outs = append(g.outs, Assignment{})
}

// rotate moves the first ready window to the end of the queue, or removes it if it has
// nothing available.
func (g *Group) rotate(w *Window) {
	n := len(g.ready) - 1
	copy(g.ready, g.ready[1:])
	if w.HasAvailable() {
		g.ready[n] = w
		return
	}
	g.ready[n] = nil
	g.ready = g.ready[:n]
	w.runnable = false
}

// Acquire delivers up to n records to a consumer at once, from one partition after another. It ignores the round-robin
// order, and neither checks nor reduces the consumer's credit. The throttle for records that have failed often does
// apply, so Acquire may return nothing although records are available. The result is valid until the next Pump or
// Acquire.
func (g *Group) Acquire(id ConsumerID, n int, now int64) ([]Run, error) {
	g.beginStep()
	c := g.byID[id]
	if c == nil {
		return nil, ErrNoConsumer
	}
	if c.stopped || !g.eligible(c) || g.suspended() {
		return nil, nil
	}

	if len(g.ready) == 0 {
		g.reserveForAcquire(n)
	}
	g.releaseWithheld()
	g.pull(c, n, now)
	if g.throttle.stopped && len(g.outs) == 0 {
		g.passSuspects(func() { g.pull(c, n, now) })
	}
	if len(g.outs) == 0 {
		return nil, nil
	}
	return g.outs[0].Runs, nil
}

// pull gives a consumer up to n records from the ready windows in turn. If the throttle refuses a record, pull stops,
// and that record's window stays first in the queue.
func (g *Group) pull(c *consumer, n int, now int64) {
	for tries := len(g.ready); tries > 0 && n > 0; tries-- {
		w := g.ready[0]
		w.inFlight.acquisition++
		got, full := g.giveThrottled(w, c, n, now)
		if full {
			return
		}
		n -= got
		g.rotate(w)
	}
}

// reserveForAcquire reports demand for n more records to blocked windows, so that one commit serves
// all waiters.
func (g *Group) reserveForAcquire(n int) {
	for _, w := range g.windows {
		if w.Blocked() {
			w.queue(n)
		}
	}
}

// AcquireFrom delivers up to n records of one partition to a consumer, under the same rules as Acquire.
func (g *Group) AcquireFrom(id ConsumerID, partition int32, n int, now int64) ([]Run, error) {
	g.beginStep()
	c, w := g.byID[id], g.Window(partition)
	switch {
	case c == nil:
		return nil, ErrNoConsumer
	case w == nil:
		return nil, ErrNotLeader
	case c.stopped || !g.eligible(c) || g.suspended():
		return nil, nil
	}

	w.releaseWithheld()
	if !w.HasAvailable() {
		if w.Blocked() {
			w.queue(n)
		}
		return nil, nil
	}

	w.inFlight.acquisition++
	if got, _ := g.giveThrottled(w, c, n, now); got == 0 {
		return nil, nil
	}
	return g.outs[0].Runs, nil
}
