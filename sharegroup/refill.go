package sharegroup

import "slices"

// maxRefillWait is how long in total, in nanoseconds, consumers wait for the credit of one with a
// higher priority.
const maxRefillWait = 1_000_000_000

// refill describes a consumer whose credit comes in steps that are smaller than its prefetch.
// When it runs out of credit it is not busy, so consumers with a lower priority wait for its
// next grant.
type refill struct {
	prefetch int   // see ExpectRefill
	awaited  bool  // others wait for its credit
	since    int64 // start of the part of that wait that is not in waited yet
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

// endRefills removes the waits that are over or have timed out.
func (g *Group) endRefills(now int64) {
	g.refilling = slices.DeleteFunc(g.refilling, func(c *consumer) bool {
		r := &c.refill
		r.waited += now - r.since
		r.since = now
		return !r.awaited || r.prefetch == 0 || r.waited >= maxRefillWait
	})
}

// hasTaker reports whether a consumer has credit and need not wait for another's.
func (g *Group) hasTaker() bool {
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
