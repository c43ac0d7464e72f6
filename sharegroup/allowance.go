package sharegroup

import "math/bits"

// After an outage, every record in a queue may be a suspect (throttle.go), although none is at fault. A client that got
// them one at a time would take far too long to catch up. It therefore has an allowance, which raises the batch limits
// of the suspects that a further failure cannot discard. The allowance is 1 at first, doubles with each such suspect that
// the client accepts, and is 1 again after any failure.
//
// For example, a worker with a prefetch of 50 holds 1, 2, 4, 8, 16, 32 and then 50 kept records after its first six acks.

// maxAllowance is the largest batch limit. A higher allowance is unlimited, so that the list of a client's suspects stays
// short.
const maxAllowance = 1 << (throttledAttempts - 1)

// allowances holds the allowance of each client of a group.
type allowances struct {
	raised map[client]int // those above 1
	lifted bool           // all are unlimited until the next failure
}

func (a *allowances) of(c client) int {
	if a.lifted {
		return unlimited
	}
	return max(a.raised[c], 1)
}

func (a *allowances) double(c client, times int) {
	if a.raised == nil {
		a.raised = make(map[client]int)
	}
	n := max(a.raised[c], 1)
	for ; times > 0 && n <= maxAllowance; times-- {
		n *= 2
	}
	if n > maxAllowance {
		n = unlimited
	}
	a.raised[c] = n
}

// reset notes a failure of a client. It ends a lift for all clients, because one that has crashed returns as another.
func (a *allowances) reset(c client) {
	a.lifted = false
	delete(a.raised, c)
}

// LiftAllowances gives every client, also a later one, an unlimited allowance until the next failure.
func (g *Group) LiftAllowances() { g.throttle.allowances.lifted = true }

// allows reports whether the allowance applies to a record that has failed this often. A record that may yet become a dead
// letter for the first time keeps its batch limit, so that it does not die of another record's fault.
func (p *Policy) allows(failed uint16) bool {
	return p.Limit.Keeps && (!p.DeadLetter || p.Limit.exceeded(failed))
}

// noteAccepted raises the allowance of a consumer's client for the suspects among the accepted records of a page.
func (w *Window) noteAccepted(p *page, accepted uint32, id ConsumerID) {
	policy := &w.inFlight.policy
	suspects := 0
	for todo := accepted; todo != 0; todo &= todo - 1 {
		failed := p.slots[bits.TrailingZeros32(todo)].failed
		if failed > 0 && policy.allows(failed) && policy.Limit.batchLimit(failed) != unlimited {
			suspects++
		}
	}
	if suspects > 0 && w.host != nil {
		w.host.acceptedSuspects(id, suspects)
	}
}

func (g groupHost) acceptedSuspects(id ConsumerID, records int) {
	if c := g.byID[id]; c != nil {
		g.throttle.allowances.double(c.client(), records)
	}
}

func (g groupHost) failed(id ConsumerID) {
	if c := g.byID[id]; c != nil {
		g.throttle.allowances.reset(c.client())
	}
}

// forgetAllowance drops the allowance of a client whose last consumer has left.
func (g *Group) forgetAllowance(of client) {
	if _, isRaised := g.throttle.allowances.raised[of]; !isRaised {
		return
	}
	for _, c := range g.byID {
		if c.client() == of {
			return
		}
	}
	delete(g.throttle.allowances.raised, of)
}
