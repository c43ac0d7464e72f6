package coordinator

import (
	"math"
	"slices"
	"time"
)

// rebalance moves the group to Preparing and starts the next generation if all members
// have joined.
func (g *group) rebalance(now time.Time) {
	if g.state != Preparing {
		for _, m := range g.members {
			if reply := m.syncing; reply != nil {
				g.out = append(g.out, func() { reply(Synced{Err: RebalanceInProgress}) })
				m.syncing = nil
				m.seen = now
			}
		}

		g.initial = time.Time{}
		if g.state == Empty {
			g.initial = now.Add(g.limits.InitialDelay)
		}
		g.state, g.syncBy = Preparing, time.Time{}
		g.joinBy = now.Add(g.rebalanceTimeout())
	}
	g.tryGeneration(now)
}

// rebalanceTimeout returns the longest rebalance timeout of any member, at least one
// second.
func (g *group) rebalanceTimeout() time.Duration {
	longest := time.Second
	for _, m := range g.members {
		longest = max(longest, m.rebalance)
	}
	return longest
}

// tryGeneration begins the next generation when every member has joined.
func (g *group) tryGeneration(now time.Time) {
	if g.state != Preparing {
		return
	}
	if len(g.members) == 0 {
		if len(g.pending) == 0 || !now.Before(g.joinBy) {
			g.begin(now)
		}
		return
	}
	if (!g.initial.IsZero() && now.Before(g.initial)) || (len(g.pending) > 0 && now.Before(g.joinBy)) {
		return
	}

	for _, m := range g.members {
		if m.joining == nil {
			return
		}
	}
	g.begin(now)
}

// dropUnjoined starts the next generation without the members that have not joined in
// time. Static members stay until their session expires.
func (g *group) dropUnjoined(now time.Time) {
	for _, m := range slices.Clone(g.members) {
		if m.joining == nil && m.instance == "" {
			g.drop(m)
		}
	}
	if !slices.ContainsFunc(g.members, func(m *member) bool { return m.joining != nil }) {
		if len(g.members) > 0 { // only static members that have not rejoined: wait for one of them
			g.joinBy = now.Add(g.rebalanceTimeout())
			return
		}
	}
	g.begin(now)
}

// begin starts the next generation with the current members.
func (g *group) begin(now time.Time) {
	g.advance()
	g.initial = time.Time{}
	g.syncBy = time.Time{}
	g.assigned = false

	if len(g.members) == 0 {
		g.state = Empty
		g.protocol = ""
		g.leader = ""
		g.emptied = true
		return
	}

	g.state, g.protocol = Completing, g.selectProtocol()
	if leader := g.byID(g.leader); leader == nil || leader.joining == nil {
		for _, m := range g.members {
			if m.joining != nil {
				g.leader = m.id
				break
			}
		}
	}

	g.syncBy = now.Add(g.rebalanceTimeout())
	for _, m := range g.members {
		g.size -= len(m.assignment)
		m.assignment, m.synced = nil, m.joining == nil // a member that did not join cannot sync
		if reply := m.joining; reply != nil {
			result := g.joined(m)
			g.out = append(g.out, func() { reply(result) })
			m.joining = nil
			m.isNew = false
			m.seen = now
		}
	}
}

// advance increments the generation.
func (g *group) advance() {
	if g.generation >= math.MaxInt32-g.gap {
		g.generation = 0
	}
	g.generation, g.gap = g.generation+1+g.gap, 0
}

// selectProtocol returns the protocol that most members prefer among those that all
// support. The oldest member's order breaks ties.
func (g *group) selectProtocol() string {
	votes := map[string]int{}
	for _, m := range g.members {
		for i := range m.protocols {
			if g.common(m.protocols[i].Name) {
				votes[m.protocols[i].Name]++
				break
			}
		}
	}

	best, most := "", 0
	if len(g.members) > 0 {
		for _, p := range g.members[0].protocols {
			if votes[p.Name] > most {
				best, most = p.Name, votes[p.Name]
			}
		}
	}
	return best
}

func (g *group) common(protocol string) bool {
	for _, m := range g.members {
		if !m.supports(protocol) {
			return false
		}
	}
	return true
}

// sync handles SyncGroup. reply is called once.
func (g *group) sync(q *Sync, now time.Time, reply func(Synced)) {
	m, err := g.find(q.Member, q.Instance)
	switch {
	case err != OK:
	case q.Generation != g.generation:
		err = IllegalGeneration
	case q.ProtocolType != nil && *q.ProtocolType != g.protocolType, q.Protocol != nil && *q.Protocol != g.protocol:
		err = InconsistentProtocol
	case g.state == Preparing:
		err = RebalanceInProgress
	}
	if err != OK {
		g.out = append(g.out, func() { reply(Synced{Err: err}) })
		return
	}

	m.seen, m.synced = now, true
	if g.state == Stable {
		g.replySync(m, reply)
		g.checkSynced()
		return
	}

	g.fail(m, RebalanceInProgress) // an older request of the same member
	m.syncing = reply
	if m.id == g.leader && !g.assigned {
		g.assign(q.Assignments, now)
	}
}

// assign records the leader's assignments. Members receive them only after they are
// persisted, so every later coordinator knows them.
func (g *group) assign(assignments map[string][]byte, now time.Time) {
	size := g.size
	for _, m := range g.members {
		size += len(assignments[m.id])
	}

	if size > g.limits.GroupBytes {
		for _, m := range g.members {
			g.fail(m, invalidRequest)
		}
		g.rebalance(now)
		return
	}

	g.assigned, g.size = true, size
	for _, m := range g.members {
		m.assignment = assignments[m.id]
	}

	generation := g.generation
	g.afterSave = append(g.afterSave, func(err Error, now time.Time) {
		// A rebalance may have started during the save.
		if err == OK && g.state == Completing && g.generation == generation {
			g.stable(now)
		}
	})
}

// stable moves the group to Stable and sends waiting members their assignments.
func (g *group) stable(now time.Time) {
	g.state = Stable
	for _, m := range g.members {
		if m.syncing != nil {
			g.replySync(m, m.syncing)
			m.syncing, m.seen = nil, now
		}
	}
	g.checkSynced()
}

func (g *group) replySync(m *member, reply func(Synced)) {
	result := Synced{ProtocolType: g.protocolType, Protocol: g.protocol, Assignment: m.assignment}
	g.out = append(g.out, func() { reply(result) })
}

// checkSynced cancels the sync timeout once all members have synced.
func (g *group) checkSynced() {
	for _, m := range g.members {
		if !m.synced {
			return
		}
	}
	g.syncBy = time.Time{}
}

// dropUnsynced removes the members that joined but did not sync in time, and
// rebalances.
func (g *group) dropUnsynced(now time.Time) {
	g.syncBy = time.Time{}
	late := false
	for _, m := range slices.Clone(g.members) {
		if !m.synced {
			g.drop(m)
			late = true
		}
	}
	if late {
		g.rebalance(now)
	}
}
