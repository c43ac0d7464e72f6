package sharegroup

import "cmp"

// Active returns the single active consumer, or 0 if there is none.
func (g *Group) Active() ConsumerID {
	if g.active == nil {
		return 0
	}
	return g.active.Consumer
}

// eligible reports whether Policy.SingleActive allows deliveries to a consumer. Pull
// consumers are exempt.
func (g *Group) eligible(c *consumer) bool {
	return !g.policy.SingleActive || c.pull || (c == g.active && !g.draining)
}

// elect updates the single active consumer after a change of consumers or policy.
func (g *Group) elect() {
	if !g.policy.SingleActive {
		g.active, g.draining = nil, false
		return
	}

	var best *consumer
	for _, c := range g.byID {
		if c.pull || c.stopped || (g.active == nil && g.policy.DeferElection && !c.wasActive) {
			continue
		}
		if best == nil || g.compareCandidates(c, best) < 0 {
			best = c
		}
	}

	old := g.active
	isOutranked := old != nil && g.policy.Preempt && best.priority > old.priority
	preempted := isOutranked || (old != nil && old.demoted && !best.demoted)
	g.draining = preempted && g.Held(old.Consumer) > 0
	if old == nil || (preempted && !g.draining) {
		g.active = best
	}
	if old != nil {
		g.updateRing(old)
	}
	if g.active != nil {
		g.updateRing(g.active)
	}
}

// Demote makes a consumer that has timed out the last candidate for the single active consumer. If it is the active one,
// a standby replaces it as soon as it holds no records. The demotion ends when it holds none and gets credit again.
func (g *Group) Demote(id ConsumerID) {
	if c := g.byID[id]; c != nil && g.policy.SingleActive {
		c.demoted = true
		g.elect()
	}
}

// finishDraining replaces a preempted consumer once it has settled its records.
func (g *Group) finishDraining() {
	if g.draining && g.Held(g.active.Consumer) == 0 {
		g.elect()
	}
}

// compareCandidates returns a negative number if a should become the active consumer rather than b. The consumer that
// was active at the previous leader wins, unless Policy.Preempt is set and the priorities differ. Next the higher
// priority wins, and then the earlier join. A demoted consumer loses against all others.
func (g *Group) compareCandidates(a, b *consumer) int {
	if a.demoted != b.demoted {
		if a.demoted {
			return 1
		}
		return -1
	}

	priority := cmp.Compare(b.priority, a.priority)
	if a.wasActive != b.wasActive && (priority == 0 || !g.policy.Preempt) {
		if a.wasActive {
			return -1
		}
		return 1
	}
	return cmp.Or(priority, cmp.Compare(a.joined, b.joined))
}
