package cluster

import (
	"context"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// Raft only needs a leader that reaches a quorum. Clients need more: a node that cannot
// reach the leader cannot serve its clients, and no client is served while the leaders of
// the two groups cannot reach each other. Leadership therefore moves to a voter with
// better connectivity.

const (
	// reachTime is how long a heartbeat counts as evidence of connectivity.
	reachTime = 5 * heartbeatInterval / 2
	// candidateTime is how long a voter must report better connectivity before it gets the
	// leadership. It exceeds reachTime because nodes notice a change at different times.
	candidateTime = 3 * heartbeatInterval
)

// reached counts the members with recent heartbeats in both directions. Both matter: the
// leader dials Raft connections, and followers dial client connections.
func (n *Node) reached() (members int) {
	for _, p := range n.others() {
		if a := n.peers.get(p.Raft); time.Since(a.asked) < reachTime && time.Since(a.answered) < reachTime {
			members++
		}
	}
	return members
}

// transferCandidate is a voter with better connectivity than the leader.
type transferCandidate struct {
	raft  string // "" = none
	since time.Time
}

// lasts records the current candidate, as reported at the given time, and returns whether
// it has been the candidate for candidateTime.
func (o *transferCandidate) lasts(raftID string, reported time.Time) bool {
	if o.raft != raftID {
		*o = transferCandidate{raftID, reported}
	}
	return raftID != "" && reported.Sub(o.since) >= candidateTime
}

// transferForReach transfers leadership to a voter that reaches more members than this
// node, if there is one. A stranded catalog goes to any voter that knows the placement
// group's leader.
func (n *Node) transferForReach(ctx context.Context, g *Group, o *transferCandidate) error {
	to, most := "", n.reached()
	if n.stranded(g) {
		most = -1
	}
	for _, s := range g.Raft.Servers() { // the order is stable, so ties pick the same candidate
		if i := n.statusSince(s.ID, time.Now().Add(-reachTime)); i != nil && i.Reach > most && !s.Learner && n.mayTransferForReach(g, i) {
			to, most = s.ID, i.Reach
		}
	}
	if !o.lasts(to, n.peers.get(to).at) {
		return nil
	}
	*o = transferCandidate{} // delay the next attempt, because each one pauses clients
	n.log.Warn().Uint32("group", g.ID).Str("to", to).Msg("transferring leadership to a node that reaches more members")
	return g.handOver(ctx, to)
}

// mayTransferForReach reports whether a better-connected voter would keep the leadership.
// The catalog stays with the placement group's leader; once separated, it may go to any
// voter, which passes it on.
func (n *Node) mayTransferForReach(g *Group, i *Info) bool {
	if n.drains(g) {
		return i.diskHealth() <= n.diskHealth() && slices.Contains(n.successors(g, nil), i.Raft)
	}
	if n.stranded(g) {
		return slices.ContainsFunc(i.Groups, func(o GroupInfo) bool { return o.Group == n.dataGroup() && o.Leader != "" })
	}
	serves, _ := n.replicas.Load().group(n.dataGroup()).Raft.Leader()
	return !serves
}

// stranded reports whether g is the catalog and this node knows no placement group leader
// to transfer it to.
func (n *Node) stranded(g *Group) bool {
	_, leader := n.replicas.Load().group(n.dataGroup()).Raft.Leader()
	return !n.drains(g) && leader == ""
}

// diskHealth ranks how suitable a node's disk is for the leader. Lower is better.
type diskHealth int

const (
	healthy diskHealth = iota
	slow               // log writes are too slow
	low                // low on space; publishes are refused
)

// String returns the name used in logs and errors.
func (s diskHealth) String() string { return [...]string{"healthy", "slow", "low"}[s] }

func (n *Node) low() bool  { return n.cfg.Low != nil && n.cfg.Low() }
func (n *Node) slow() bool { return n.cfg.Slow != nil && n.cfg.Slow() }

// diskHealth returns the health of this node's disk.
func (n *Node) diskHealth() diskHealth { return diskHealthOf(n.low(), n.slow()) }

// diskHealth returns the disk health that the node has reported.
func (i *Info) diskHealth() diskHealth { return diskHealthOf(i.Low, i.Slow) }

func diskHealthOf(isLow, isSlow bool) diskHealth {
	switch {
	case isLow:
		return low
	case isSlow:
		return slow
	}
	return healthy
}

// healthierVoter returns a voter with a healthier disk, or "". The cluster tolerates a
// follower with a bad disk, but such a leader blocks or refuses every publish.
func (n *Node) healthierVoter(g *Group, m *mark) string {
	own := n.diskHealth()
	if own == healthy || !n.drains(g) {
		return ""
	}
	for _, successor := range n.successors(g, m) {
		if i := n.fresh(successor); i != nil && i.diskHealth() < own {
			return successor
		}
	}
	return ""
}

// HandsBack reports whether the member with the given Raft ID would give up the placement
// group's leadership on receiving it from this node: it is draining or leaving, or its
// disk is less healthy. Call it only after Attach.
func (n *Node) HandsBack(raftID string) bool {
	i := n.fresh(raftID)
	back := i != nil && i.diskHealth() > n.diskHealth()
	n.replicas.Load().Catalog.State().Nodes(func(c *catalog.Node) {
		back = back || c.Raft == raftID && (c.Draining || c.Leaving)
	})
	return back
}
