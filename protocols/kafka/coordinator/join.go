package coordinator

import (
	"slices"
	"time"
)

// join handles JoinGroup. reply is called once through out, immediately or when the
// next generation starts.
func (g *group) join(q *Join, now time.Time, reply func(Joined)) {
	refuse := func(err Error, id string) {
		g.out = append(g.out, func() { reply(Joined{Err: err, Generation: -1, Member: id}) })
	}
	if !g.compatible(q) {
		refuse(InconsistentProtocol, q.Member)
		return
	}
	if g.size+protocolsSize(q.Protocols) > g.limits.GroupBytes {
		refuse(Full, q.Member)
		return
	}
	if q.Member == "" {
		g.joinNew(q, now, reply, refuse)
		return
	}

	_, expected := g.pending[q.Member]
	if expected && q.Instance == "" {
		delete(g.pending, q.Member)
		g.addMember(q, q.Member, now, reply, refuse)
		return
	}

	m, err := g.find(q.Member, q.Instance)
	if err != OK {
		refuse(err, q.Member)
		return
	}
	g.rejoin(m, q, now, reply)
}

// joinNew handles a member that has no id yet.
func (g *group) joinNew(q *Join, now time.Time, reply func(Joined), refuse func(Error, string)) {
	if q.Instance != "" {
		if old := g.byInstance(q.Instance); old != nil {
			g.replace(old, q, now, reply)
			return
		}
		g.addMember(q, q.NewID, now, reply, refuse)
		return
	}

	if !q.RequireKnownID {
		g.addMember(q, q.NewID, now, reply, refuse)
		return
	}
	if len(g.members)+len(g.pending) >= g.limits.Members {
		refuse(Full, "")
		return
	}
	g.pending[q.NewID] = now.Add(q.Session)
	refuse(MemberIDRequired, q.NewID)
}

// compatible reports whether q shares a protocol with all other members.
func (g *group) compatible(q *Join) bool {
	if q.ProtocolType == "" || len(q.Protocols) == 0 {
		return false
	}
	if len(g.members) == 0 {
		return true
	}
	if q.ProtocolType != g.protocolType {
		return false
	}

	return slices.ContainsFunc(q.Protocols, func(p Protocol) bool {
		for _, m := range g.members {
			// Skip the joining member, whose protocols are being replaced.
			own := (q.Member != "" && m.id == q.Member) || (q.Instance != "" && m.instance == q.Instance)
			if !own && !m.supports(p.Name) {
				return false
			}
		}
		return true
	})
}

// addMember adds a member, which waits for the next generation.
func (g *group) addMember(q *Join, id string, now time.Time, reply func(Joined), refuse func(Error, string)) {
	m := &member{
		id:         id,
		instance:   q.Instance,
		clientID:   q.ClientID,
		clientHost: q.ClientHost,
		protocols:  q.Protocols,
		session:    q.Session,
		rebalance:  q.Rebalance,
		seen:       now,
		isNew:      true,
	}
	if len(g.members) >= g.limits.Members {
		refuse(Full, "")
		return
	}

	m.joining = reply
	first := len(g.members) == 0
	g.members = append(g.members, m)
	g.size += m.size()
	if g.leader == "" {
		g.leader = id
	}
	if first {
		g.protocolType = q.ProtocolType
	}

	if g.state == Preparing && !g.initial.IsZero() {
		// Extend the initial delay for further members, up to the rebalance timeout.
		g.initial = earliest(now.Add(g.limits.InitialDelay), g.joinBy)
	}
	g.rebalance(now)
}

// rejoin handles a join from an existing member.
func (g *group) rejoin(m *member, q *Join, now time.Time, reply func(Joined)) {
	changed := !sameProtocols(m.protocols, q.Protocols)
	m.seen = now
	switch g.state {
	case Completing:
		if !changed { // the member missed the response
			g.replyCurrent(m, reply)
			return
		}
	case Stable:
		if !changed && m.id != g.leader {
			g.replyCurrent(m, reply)
			return
		}
	case Preparing, Empty, Dead:
	}

	g.fail(m, UnknownMember) // an older request of the same member
	g.update(m, q)
	m.joining = reply
	g.rebalance(now)
}

// update copies the member's protocols, timeouts and client details from q.
func (g *group) update(m *member, q *Join) {
	g.size -= m.size()
	m.protocols = q.Protocols
	m.session = q.Session
	m.rebalance = q.Rebalance
	m.clientID, m.clientHost = q.ClientID, q.ClientHost
	g.size += m.size()
}

// replace handles the restart of a static member (KIP-345). A stable group keeps its
// generation unless the selected protocol changes. The member's metadata is not compared:
// it lists the owned partitions, which a restarted process does not have.
func (g *group) replace(m *member, q *Join, now time.Time, reply func(Joined)) {
	g.fail(m, FencedInstance)
	wasLeader, oldLeader := g.leader == m.id, g.leader
	g.size -= m.size()
	m.id = q.NewID
	g.size += m.size()
	g.update(m, q)
	m.seen, m.isNew = now, false
	if wasLeader {
		g.leader = m.id
	}

	if g.state != Stable || g.selectProtocol() != g.protocol {
		m.joining = reply
		g.rebalance(now)
		return
	}

	result := g.joined(m)
	if q.CanSkip {
		result.SkipAssignment = wasLeader
	} else {
		// A client without SkipAssignment would compute a new assignment if it saw
		// itself as leader, so report the old leader ID.
		result.Leader, result.Members = oldLeader, nil
	}

	g.afterSave = append(g.afterSave, func(err Error, _ time.Time) {
		if err != OK {
			result = Joined{Err: err, Generation: -1, Member: q.Member}
		}
		g.out = append(g.out, func() { reply(result) })
	})
}

// replyCurrent replies with the current generation.
func (g *group) replyCurrent(m *member, reply func(Joined)) {
	result := g.joined(m)
	g.out = append(g.out, func() { reply(result) })
}

// joined builds the join result of the current generation for m.
func (g *group) joined(m *member) Joined {
	j := Joined{Generation: g.generation, ProtocolType: g.protocolType, Protocol: g.protocol, Leader: g.leader, Member: m.id}
	if m.id == g.leader {
		j.Members = make([]Member, len(g.members))
		for i, o := range g.members {
			j.Members[i] = Member{ID: o.id, Instance: o.instance, Metadata: o.metadata(g.protocol)}
		}
	}
	return j
}

func earliest(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

// growth returns the bytes that a join adds. A member that rejoins with unchanged protocols adds none, so a group can
// rebalance even when its tenant has no memory left.
func (g *group) growth(q *Join) int {
	size := protocolsSize(q.Protocols)
	if m, err := g.find(q.Member, q.Instance); err == OK {
		return size - protocolsSize(m.protocols)
	}
	return size
}

// assignedBytes returns the size of the assignments that a sync replaces.
func (g *group) assignedBytes() (n int) {
	for _, m := range g.members {
		n += len(m.assignment)
	}
	return n
}
