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
	if m := g.byID[id]; m != nil {
		m.refill.prefetch = prefetch
	}
}

// AwaitsRefill reports whether the last Pump left consumers waiting for the credit of one with a
// higher priority.
func (g *Group) AwaitsRefill() bool { return len(g.refilling) > 0 }

// awaitRefill starts the wait for a consumer that has just used up its credit.
func (g *Group) awaitRefill(m *consumer, now int64) {
	r := &m.refill
	outranks := len(g.rings) > 0 && g.rings[len(g.rings)-1].priority < m.priority
	if outranks && r.waited < maxRefillWait && g.Held(m.Consumer) < r.prefetch {
		r.awaited = true
		r.since = now
		g.refilling = append(g.refilling, m)
	}
}

// endRefills removes the waits that are over or have timed out.
func (g *Group) endRefills(now int64) {
	g.refilling = slices.DeleteFunc(g.refilling, func(m *consumer) bool {
		r := &m.refill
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
	for _, m := range g.refilling {
		if m.priority > g.rings[0].priority {
			return false
		}
	}
	return true
}
