package cluster

import (
	"context"
	"slices"
	"time"
)

// Raft is content with a leader that reaches a majority. Clients are not: those of a node that
// does not reach it are not served, and nobody is while the leaders of the two groups do not
// reach each other. So a leadership goes to a voter that reaches more members.

const (
	// reachTime is for how long an exchange shows that two nodes reach each other.
	reachTime = 5 * meetEvery / 2
	// outreachTime is how long a voter has to say that it reaches more members. It is longer
	// than reachTime: nodes do not learn at the same moment that one has gone, or come.
	outreachTime = 3 * meetEvery
)

// reached is with how many other members this node has exchanges now, both ways: Raft's
// connections come from the leader, those of clients go to it.
func (n *Node) reached() (members int) {
	for _, p := range n.others() {
		if a := n.met.get(p.Raft); time.Since(a.asked) < reachTime && time.Since(a.answered) < reachTime {
			members++
		}
	}
	return members
}

// outreach is which voter reaches more members than the leader, and since when.
type outreach struct {
	raft  string // "" = none
	since time.Time
}

// lasts notes who it is now, by what that one has told at a time, and reports whether it has
// been for long enough.
func (o *outreach) lasts(raftID string, told time.Time) bool {
	if o.raft != raftID {
		*o = outreach{raftID, told}
	}
	return raftID != "" && told.Sub(o.since) >= outreachTime
}

// bridge hands a leadership to a voter that reaches more members than this node, if there is one.
// That of a stranded catalog goes to one that hears who leads the data, however many it reaches.
func (n *Node) bridge(ctx context.Context, g *Group, o *outreach) error {
	to, most := "", n.reached()
	if n.stranded(g) {
		most = -1
	}
	for _, s := range g.Raft.Servers() { // always in the same order
		if i := n.heard(s.ID, time.Now().Add(-reachTime)); i != nil && i.Reach > most && !s.Learner && n.mayBridge(g, i) {
			to, most = s.ID, i.Reach
		}
	}
	if !o.lasts(to, n.met.get(to).at) {
		return nil
	}
	*o = outreach{} // if it fails, clients have a rest before the next try
	n.log.Warn().Uint32("group", g.ID).Str("to", to).Msg("another node reaches members that this one does not: the leadership is handed over")
	return g.handOver(ctx, to)
}

// mayBridge reports whether a voter may get a leadership for its reach: not if it would hand
// it back. The catalog's stays with that of the placement group; apart from it, it may go to
// any voter, who passes it on.
func (n *Node) mayBridge(g *Group, i *Info) bool {
	if n.drains(g) {
		return i.strain() <= n.strain() && slices.Contains(n.heirs(g, nil), i.Raft)
	}
	if n.stranded(g) {
		return slices.ContainsFunc(i.Groups, func(o GroupInfo) bool { return o.Group == n.placed() && o.Leader != "" })
	}
	serves, _ := n.replicas.Load().group(n.placed()).Raft.Leader()
	return !serves
}

// stranded reports whether g is the catalog, and this node knows of no leader of the placement
// group to which that could go.
func (n *Node) stranded(g *Group) bool {
	_, leader := n.replicas.Load().group(n.placed()).Raft.Leader()
	return !n.drains(g) && leader == ""
}
