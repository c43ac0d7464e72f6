package sharegroup

// Assignment is the records that one consumer gets in one step.
type Assignment struct {
	Consumer ConsumerID
	Auto     bool // accepted already, nothing to settle
	Runs     []Run
}

// quantum is how many records a window may hand out before the next one's turn.
// Within it consumers alternate record by record.
const quantum = 64

// Pump hands out up to budget records to consumers with credit, one record per turn,
// and takes them off the credit. A consumer gets records only while none with a higher
// priority has credit. The result is grouped by consumer, in the order of
// first turns; it and all in it is reused by the next Pump or Acquire. more says
// that the budget ended the step: pump again, after others have had their turn.
func (g *Group) Pump(now int64, budget int) (outs []Assignment, more bool) {
	defer g.expect()
	g.begin()
	g.resumePaused()
	g.endRefills(now)
	g.room.now = now
	if g.suspended() {
		return nil, false
	}

	g.releaseWithheld()
	budget = g.assign(now, budget)
	if g.throttle.stopped && budget > 0 {
		g.resumePaused()
		g.passSuspects(func() { g.assign(now, budget) })
	}

	g.noteCaughtUp()
	return g.outs, g.hasTaker() && len(g.ready) > 0
}

// suspended reports whether the group delivers nothing at present.
func (g *Group) suspended() bool { return g.policy.Paused || g.AwaitsKeys() }

// assign serves the ready windows in turn, and returns what is left of the budget.
func (g *Group) assign(now int64, budget int) int {
	for budget > 0 && g.hasTaker() && len(g.ready) > 0 {
		w := g.ready[0]
		w.inFlight.acquisition++
		left := min(budget, quantum)
		budget -= left

		paused := false
		for left > 0 && g.hasTaker() && w.HasAvailable() {
			var n int
			n, paused = g.serve(w, left, now)
			if n == 0 && !paused {
				break
			}
			left -= n
		}

		budget += left
		g.demand(w)
		if paused && !g.hasTaker() {
			break // w stays first, or other partitions would keep the consumers too full for it
		}
		g.rotate(w)
	}
	return budget
}

// demand reports the consumers' total credit to a window if that exceeds its
// reservation.
func (g *Group) demand(w *Window) {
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

// credit is Demand, but stops counting at most.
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

// serve gives the next consumer one record, or all it can take if it is the only one
// or wants batches. It pauses a consumer whose throttle is full.
func (g *Group) serve(w *Window, most int, now int64) (given int, paused bool) {
	c := g.rings[0]
	n := 1
	if c.next == c || c.batch {
		n = min(most, c.credit)
	}

	given, paused = g.giveThrottled(w, c, n, now)
	c.credit -= given
	switch {
	case paused:
		g.pause(c)
	case c.credit == 0:
		g.updateRing(c)
		g.awaitRefill(c, now)
		g.room.ranOut(c)
	case given > 0:
		g.rings[0] = c.next
	}
	return given, paused
}

// give acquires for a consumer into its delivery and returns how many it got.
func (g *Group) give(w *Window, c *consumer, n int, now int64) int {
	if c.stamp != g.stamp {
		c.stamp, c.out = g.stamp, len(g.outs)
		g.extend()
		out := &g.outs[c.out]
		out.Consumer = c.Consumer
		out.Auto = c.Auto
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

	if len(out.Runs) == 0 { // it was added just now, so it is the last one
		g.outs = g.outs[:c.out]
		c.stamp = 0
	}
	return got
}

// keepRuns bounds the memory a delivery keeps for reuse.
const keepRuns = 1024

// begin starts a step with an empty result.
func (g *Group) begin() {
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

// extend adds a delivery, reusing the memory of an earlier one.
func (g *Group) extend() {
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

// Acquire hands out up to n records to a consumer at once, whatever its credit
// and whose turn it is, and takes nothing off its credit. The partitions follow
// each other. The batch limits of records that have failed often apply, so it may return nothing
// although records are available. The result is valid until the next Pump or Acquire.
func (g *Group) Acquire(id ConsumerID, n int, now int64) ([]Run, error) {
	g.begin()
	c := g.byID[id]
	if c == nil {
		return nil, ErrNoConsumer
	}
	if c.stopped || !g.eligible(c) || g.suspended() {
		return nil, nil
	}

	if len(g.ready) == 0 {
		g.await(n)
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

// pull gives a consumer up to n records from the ready windows in turn. If the throttle
// refuses one, its window stays first.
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

// await reports demand for n more records to blocked windows, so that one commit serves
// all waiters.
func (g *Group) await(n int) {
	for _, w := range g.windows {
		if w.Blocked() {
			w.queue(n)
		}
	}
}

// AcquireFrom is Acquire on one partition, within the batch limits of records that have
// failed often.
func (g *Group) AcquireFrom(id ConsumerID, partition int32, n int, now int64) ([]Run, error) {
	g.begin()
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
