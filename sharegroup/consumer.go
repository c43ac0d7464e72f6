package sharegroup

import (
	"errors"
	"math"
	"slices"
)

// ErrExclusive means that a join conflicts with an exclusive consumer, or that an
// exclusive consumer was asked for under Policy.SingleActive.
var ErrExclusive = errors.New("sharegroup: exclusive consumer")

// ErrNoConsumer says that the consumer is unknown: it never joined this leader, or
// has left.
var ErrNoConsumer = errors.New("sharegroup: no such consumer")

// Options say how a consumer joins.
type Options struct {
	// Lock is how long the consumer may hold a record before the record is requeued, in nanoseconds. With 0, the
	// consumer holds a record until it acks the record or leaves.
	Lock int64
	// Exclusive asks to be the only consumer to which the group pushes records.
	Exclusive bool
	// Pull marks a consumer that only calls Acquire (basic.get, ShareFetch). Pump gives it no records, and it does not
	// conflict with an exclusive consumer.
	Pull bool
	// Priority orders the consumers for Pump and for Policy.SingleActive; higher is first.
	Priority int
	// WasActive means that the consumer was the single active consumer at the previous leader.
	// It counts only under Policy.DeferElection.
	WasActive bool
	// Demoted continues the effect of Group.Demote at the previous leader.
	Demoted bool
	// Since, if positive, is the consumer's position in the join order at an earlier leader. Such consumers precede all
	// others as candidates for the single active consumer.
	Since int64
	// Timeout overrides Policy.ConsumerTimeout unless it is 0. Negative is unlimited.
	Timeout int64
	// Batch gives the consumer a run of records per turn instead of one. See
	// Group.BeginFetch.
	Batch bool
	// Runs lets the consumer get adjacent records while many wait; see runs.go.
	Runs bool
	// Unthrottled exempts a consumer that cannot fail a delivery from the throttle, which limits the batches of records
	// that have failed often; see throttle.go.
	Unthrottled bool
	// Connection, unless it is 0, identifies the client connection, whose consumers fail together. The throttle applies
	// its limits to the records that all those consumers hold.
	Connection uint64
}

// consumer is one consumer in a Group.
type consumer struct {
	Taker
	credit    int
	exclusive bool
	pull      bool
	stopped   bool
	batch     bool
	runs      bool
	priority  int
	timeout   int64
	throttle  throttleState
	refill    refill
	room      room

	wasActive bool
	demoted   bool   // see Demote
	joined    uint64 // position in join order

	// prev and next link the consumer into the round-robin ring of its priority. They are nil outside a ring.
	prev, next *consumer
	out        int    // index of the consumer's Assignment in Group.outs
	stamp      uint64 // out is valid while this equals Group.stamp
}

// Join adds a consumer without credit.
func (g *Group) Join(opt Options) (ConsumerID, error) {
	if !opt.Pull && (g.exclusive || (opt.Exclusive && (g.consumers > 0 || g.policy.SingleActive))) {
		return 0, ErrExclusive
	}

	for {
		g.lastID++
		if g.lastID == 0 {
			continue
		}
		if _, taken := g.byID[g.lastID]; !taken {
			break
		}
	}

	c := &consumer{
		Taker:     Taker{Consumer: g.lastID, Lock: opt.Lock, Pull: opt.Pull},
		exclusive: opt.Exclusive && !opt.Pull,
		pull:      opt.Pull,
		priority:  opt.Priority,
		timeout:   opt.Timeout,
		wasActive: opt.WasActive && g.policy.DeferElection,
		demoted:   opt.Demoted && g.policy.SingleActive,
		joined:    1<<63 | g.joins,
		batch:     opt.Batch,
		runs:      opt.Runs && !opt.Pull,
		throttle:  throttleState{connection: opt.Connection, exempt: opt.Unthrottled, fetchLimit: unlimited},
	}

	if opt.Since > 0 {
		c.joined = uint64(opt.Since)
	}
	g.joins++
	if !c.pull {
		g.consumers++
	}
	if c.runs {
		g.takeRuns++
	}

	g.exclusive = g.exclusive || c.exclusive
	g.byID[c.Consumer] = c
	g.throttle.consumers = nil
	g.elect()
	return c.Consumer, nil
}

// Grant adds n to a consumer's credit, the number of records that it may still be sent. A negative n takes credit back,
// but not below 0.
func (g *Group) Grant(id ConsumerID, n int) error {
	c := g.byID[id]
	if c == nil {
		return ErrNoConsumer
	}
	if n > math.MaxInt-c.credit {
		n = math.MaxInt - c.credit
	}
	c.credit = max(0, c.credit+n)
	c.refill.awaited = false
	if c.demoted && n > 0 && g.Held(id) == 0 {
		c.demoted = false
		g.elect()
	}
	g.updateRing(c)
	return nil
}

// SetLock changes Options.Lock for a consumer's later deliveries and renewals.
func (g *Group) SetLock(id ConsumerID, lock int64) {
	c := g.byID[id]
	if c == nil || c.Lock == lock {
		return
	}
	c.Lock = lock
	for _, w := range g.windows {
		if h := w.inFlight.lookup(id); h != nil {
			h.Lock = lock
		}
	}
}

// Credit returns how many more records the consumer may be sent.
func (g *Group) Credit(id ConsumerID) int {
	if c := g.byID[id]; c != nil {
		return c.credit
	}
	return 0
}

// Stop ends delivery to a consumer (basic.cancel), which can still settle its records.
// Leave must follow eventually.
func (g *Group) Stop(id ConsumerID) error {
	c := g.byID[id]
	if c == nil {
		return ErrNoConsumer
	}
	if !c.stopped {
		c.stopped = true
		g.deactivate(c)
		g.updateRing(c)
		g.elect()
	}
	return nil
}

// Leave removes a consumer, requeues its records and returns their number. If counted is set, each record counts as a
// failed delivery. When the last consumer leaves, the unused reservation of the delivery mark is released.
func (g *Group) Leave(id ConsumerID, counted bool) (n int, err error) {
	c := g.byID[id]
	if c == nil {
		return 0, ErrNoConsumer
	}

	c.credit = 0
	g.updateRing(c)
	if !c.stopped {
		g.deactivate(c)
	}

	for _, w := range g.windows {
		n += w.ReleaseAll(id, counted)
	}
	delete(g.byID, id)

	g.throttle.consumers = nil
	g.throttle.prune(c.client())
	g.forgetAllowance(c.client())
	g.elect()
	if len(g.byID) == 0 {
		g.Exact()
	}
	return n, nil
}

// deactivate removes a consumer from the active count.
func (g *Group) deactivate(c *consumer) {
	c.refill.awaited = false
	if !c.pull {
		g.consumers--
	}
	if c.runs {
		g.takeRuns--
	}
	if c.exclusive {
		g.exclusive = false
	}
	if c == g.active {
		g.active = nil
	}
}

// updateRing adds a consumer at the end of its priority's ring if it has credit and may be sent records. Otherwise
// updateRing removes the consumer from the ring.
func (g *Group) updateRing(c *consumer) {
	wanted := c.credit > 0 && !c.stopped && !c.pull && !c.throttle.paused && g.eligible(c)
	if wanted == (c.next != nil) {
		return
	}

	i := 0
	for i < len(g.rings) && g.rings[i].priority > c.priority {
		i++
	}

	switch {
	case wanted && (i == len(g.rings) || g.rings[i].priority != c.priority):
		c.prev, c.next = c, c
		g.rings = slices.Insert(g.rings, i, c)
	case wanted:
		c.prev, c.next = g.rings[i].prev, g.rings[i]
		c.prev.next, c.next.prev = c, c
	case c.next == c:
		g.rings = slices.Delete(g.rings, i, i+1)
		c.prev, c.next = nil, nil
	default:
		c.prev.next, c.next.prev = c.next, c.prev
		if g.rings[i] == c {
			g.rings[i] = c.next
		}
		c.prev, c.next = nil, nil
	}
}
