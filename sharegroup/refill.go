package sharegroup

import "slices"

// maxRefillWait is the total time, in nanoseconds, for which one consumer may keep consumers of lower priority waiting
// for its next grant.
const maxRefillWait = 1_000_000_000

// refill is the state of a consumer whose credit comes in steps that are smaller than its prefetch. Such a consumer can
// run out of credit without being busy. Consumers with a lower priority then wait for its next grant, instead of taking
// the records.
type refill struct {
	prefetch int   // see ExpectRefill
	awaited  bool  // other consumers are waiting for this consumer's next grant
	since    int64 // when waited was last updated
	waited   int64 // sum of all waits
}

// ExpectRefill declares that a consumer that runs out of credit is about to get more, as long as
// it holds fewer than prefetch records. A prefetch of 0 withdraws the declaration. The caller
// must call Pump from time to time while AwaitsRefill is true.
func (g *Group) ExpectRefill(id ConsumerID, prefetch int) {
	if c := g.byID[id]; c != nil {
		c.refill.prefetch = prefetch
	}
}

// AwaitsRefill reports whether the last Pump left consumers waiting for the credit of one with a
// higher priority.
func (g *Group) AwaitsRefill() bool { return len(g.refilling) > 0 }

// awaitRefill starts the wait for a consumer that has just used up its credit.
func (g *Group) awaitRefill(c *consumer, now int64) {
	r := &c.refill
	outranks := len(g.rings) > 0 && g.rings[len(g.rings)-1].priority < c.priority
	if outranks && r.waited < maxRefillWait && g.Held(c.Consumer) < r.prefetch {
		r.awaited = true
		r.since = now
		g.refilling = append(g.refilling, c)
	}
}

// endRefillWaits removes the waits that are over or have timed out.
func (g *Group) endRefillWaits(now int64) {
	g.refilling = slices.DeleteFunc(g.refilling, func(c *consumer) bool {
		r := &c.refill
		r.waited += now - r.since
		r.since = now
		return !r.awaited || r.prefetch == 0 || r.waited >= maxRefillWait
	})
}

// hasReadyConsumer reports whether a consumer has credit and need not wait for the refill of a consumer with a higher
// priority.
func (g *Group) hasReadyConsumer() bool {
	if len(g.rings) == 0 {
		return false
	}
	for _, c := range g.refilling {
		if c.priority > g.rings[0].priority {
			return false
		}
	}
	return true
}
