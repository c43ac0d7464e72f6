package sharegroup

import (
	"math"
	"slices"
)

// A record that crashes its consumer fails every record that the consumer holds, whether the client
// dies or returns them as it closes. So that only that record reaches the delivery limit, records that
// have failed often, for whatever cause, are delivered in ever smaller batches, and the last attempt
// is made without other suspects (KAFKA-17541).

const (
	unlimited = math.MaxInt

	// throttledAttempts is the largest number of attempts with a limited batch size.
	throttledAttempts = 10
)

// batchLimit returns the size of the largest batch that may contain a record with the given failure count. The limit
// applies once half of the attempts are used, halves with each failure, and is 1 for the last attempt. For example,
// with Max = 5, records that have failed 3, 4 and 5 times have the limits 4, 2 and 1.
func (l Limit) batchLimit(failed uint16) int {
	left := int64(l.Max) - int64(failed)
	if !l.Enabled || left >= int64(failed) || left >= throttledAttempts {
		return unlimited
	}
	return 1 << max(left, 0)
}

// throttle limits the deliveries of a group's records that have failed often.
//
// A record is suspect if it has a batch limit. A client that holds a suspect record holds no more
// suspects than that limit. Other records pass the suspects that must wait, except under
// Policy.SingleActive, which promises their order; see withhold.go. A client that accepts suspects may hold more of them;
// see allowance.go.
//
// For a consumer with Options.Batch, the batch limit of any record limits the size of the fetch instead, as in Kafka.
// Such a client may send its acks only after the next fetch has returned. The throttle therefore waits for those acks
// only before and after the last attempt of a suspect record, because the client must hold that record alone.
type throttle struct {
	suspects  map[client][]suspect    // may include records that are no longer held
	consumers map[client][]ConsumerID // built on demand; nil after a consumer joins or leaves
	paused    []*consumer             // consumers that were taken out of their rings until the next Pump
	stopped   bool                    // in this step, a consumer was refused a suspect that later records may pass
	passing   bool                    // see passSuspects

	allowances allowances
}

// client identifies the consumers that die together: those of one connection, or else one
// consumer.
type client struct {
	connection uint64
	consumer   ConsumerID
}

// throttleState is a consumer's part of the throttle.
type throttleState struct {
	connection uint64
	exempt     bool
	paused     bool
	fetched    int // records in the current fetch
	fetchLimit int // lowest batch limit among those records
}

func (c *consumer) client() client {
	if c.throttle.connection == 0 {
		return client{consumer: c.Consumer}
	}
	return client{connection: c.throttle.connection}
}

// suspect is a suspect record that was delivered to a consumer.
type suspect struct {
	window *Window
	offset int64
	holder ConsumerID
	limit  int
	// isAllowed says that the client's allowance applies to it.
	isAllowed bool
}

// BeginFetch starts a new batch for a consumer with Options.Batch.
func (g *Group) BeginFetch(id ConsumerID) {
	if c := g.byID[id]; c != nil {
		c.throttle.fetched = 0
		c.throttle.fetchLimit = unlimited
	}
}

// giveThrottled calls give for up to n records, as far as the throttle allows. full reports that the throttle refused
// an available record.
func (g *Group) giveThrottled(w *Window, c *consumer, n int, now int64) (got int, full bool) {
	t := &c.throttle
	if t.exempt || !g.policy.Limit.Enabled || !w.HasAvailable() { // give also notes a wait for the delivery mark
		got = g.give(w, c, n, now)
		w.releaseWithheld()
		return got, false
	}

	for got < n && w.HasAvailable() {
		most := n - got
		fetchLimit := t.fetchLimit
		next := suspect{limit: unlimited}
		if w.hasFailedRecords() {
			most = 1 // each record has its own limits
			head, _ := w.Head()
			var inFetch int
			next, inFetch = g.limits(w, head, c)
			fetchLimit = min(fetchLimit, inFetch)
		}

		most = min(most, g.throttleRoom(c, next))
		if c.batch {
			most = min(most, fetchLimit-t.fetched)
		}

		if most <= 0 {
			passable := !c.batch && !g.policy.SingleActive
			if passable && g.throttle.passing {
				w.withholdSuspect(next.offset)
				continue
			}
			g.throttle.stopped = g.throttle.stopped || passable
			return got, true
		}

		given := g.give(w, c, most, now)
		if !g.throttle.passing {
			w.releaseWithheld()
		}
		if given == 0 {
			break
		}

		got += given
		t.fetched += given
		t.fetchLimit = fetchLimit
		g.throttle.add(c, next)
	}
	return got, false
}

// throttleRoom returns how many records like next a consumer's client may take.
func (g *Group) throttleRoom(c *consumer, next suspect) int {
	if !c.batch && next.limit == unlimited {
		return unlimited
	}

	limit := next.limit
	held := g.throttle.prune(c.client())
	allowance := g.throttle.allowances.of(c.client())
	for _, s := range held {
		if s.isAllowed {
			s.limit = max(s.limit, allowance) // the allowance may have grown since the delivery
		}
		limit = min(limit, s.limit)
	}

	switch {
	case limit == unlimited:
		return unlimited
	case c.batch:
		return limit - g.heldByClient(c)
	}
	return limit - len(held)
}

// reacquireThrottled calls Window.Reacquire, unless the throttle refuses the record.
func (g *Group) reacquireThrottled(w *Window, c *consumer, offset int64) bool {
	if c.throttle.exempt || !g.policy.Limit.Enabled {
		return w.Reacquire(c.Consumer, offset)
	}
	next, _ := g.limits(w, offset, c)
	if g.throttleRoom(c, next) <= 0 || !w.Reacquire(c.Consumer, offset) {
		return false
	}
	g.throttle.add(c, next)
	return true
}

// add notes that a consumer was given a record. It ignores a record without a limit.
func (t *throttle) add(c *consumer, s suspect) {
	if s.limit == unlimited {
		return
	}
	if t.suspects == nil {
		t.suspects = make(map[client][]suspect)
	}
	s.holder = c.Consumer
	t.suspects[c.client()] = append(t.suspects[c.client()], s)
}

// prune forgets the suspect records that a client no longer holds, and returns the others.
func (t *throttle) prune(c client) []suspect {
	if len(t.suspects) == 0 {
		return nil
	}

	held := slices.DeleteFunc(t.suspects[c], func(s suspect) bool { return !s.window.holds(s.holder, s.offset) })
	if len(held) == 0 {
		delete(t.suspects, c)
	} else {
		t.suspects[c] = held
	}
	return held
}

// heldByClient returns how many records the throttled consumers of a consumer's client hold.
func (g *Group) heldByClient(c *consumer) (n int) {
	t := &g.throttle
	if t.consumers == nil {
		t.consumers = make(map[client][]ConsumerID)
		for id, other := range g.byID {
			if !other.throttle.exempt {
				t.consumers[other.client()] = append(t.consumers[other.client()], id)
			}
		}
	}
	for _, id := range t.consumers[c.client()] {
		n += g.Held(id)
	}
	return n
}

// holds reports whether a consumer holds a record.
func (w *Window) holds(id ConsumerID, offset int64) bool {
	if w.Held(id) == 0 {
		return false
	}
	_, _, ok := w.inFlight.heldBy(w.inFlight.lookup(id), offset)
	return ok
}

// hasFailedRecords reports whether an available record may have a failure count.
func (w *Window) hasFailedRecords() bool {
	return w.inFlight.requeuedCount > 0 || w.Unread() < w.inFlight.failedBelow
}

// limits returns the two limits of an available record for a consumer. next.limit limits the records that the client may
// hold with it, and inFetch limits the size of the fetch.
func (g *Group) limits(w *Window, offset int64, c *consumer) (next suspect, inFetch int) {
	failed := w.failed[offset]
	if p, i := w.inFlight.pages.find(offset), offset&pageMask; p != nil && p.requeued&(1<<i) != 0 {
		failed = p.slots[i].failed
	} else if r, waits := w.inFlight.waiting.get(offset); waits {
		failed = r.failed
	}

	limit, isAllowed := g.policy.Limit.batchLimit(failed), g.policy.allows(failed)
	if isAllowed {
		limit = max(limit, g.throttle.allowances.of(c.client()))
	}
	next = suspect{window: w, offset: offset, limit: limit, isAllowed: isAllowed}
	if !c.batch {
		return next, unlimited
	}
	if limit > 1 {
		next.limit = unlimited
	}
	return next, limit
}

// pause takes a consumer whose throttle is full out of its ring. Its credit then does not
// count as demand.
func (g *Group) pause(c *consumer) {
	c.throttle.paused = true
	g.throttle.paused = append(g.throttle.paused, c)
	g.updateRing(c)
}

// resumePaused returns the paused consumers to their rings.
func (g *Group) resumePaused() {
	for _, c := range g.throttle.paused {
		c.throttle.paused = false
		g.updateRing(c)
	}
	g.throttle.paused = nil
}
