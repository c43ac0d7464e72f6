package cluster

import (
	"cmp"
	"slices"

	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// MaxDataGroups limits the number of data groups.
const MaxDataGroups = 16

// nodeState is a node's availability to the planner.
type nodeState int

const (
	nodeUp      nodeState = iota
	nodeDown              // unreachable or starting; it keeps its replicas
	nodeLost              // unreachable for too long; its replicas move if they can
	nodeLeaving           // being removed, or not a member
)

// planNode is a cluster member.
type planNode struct {
	raft  string
	zone  string // a node without one shares its zone with no other
	state nodeState
	low   bool // low on disk space
}

// planGroup is a data group and the state of its Raft group.
type planGroup struct {
	catalog.DataGroup
	voters  []string // as reported by its leader, which comes first; nil without a leader
	pending bool     // it has learners or an uncommitted configuration
}

// planner assigns replicas and preferred leaders to nodes. It is a pure function of its
// fields. It only changes the desired state; each group's leader makes the Raft group follow.
type planner struct {
	nodes  []planNode
	groups []*planGroup // by ID; plan modifies them
	count  int          // number of data groups; 0 means one per node
	factor int          // replicas per group
}

// abandoned reports whether a group was given up before it became ready. It never held data,
// and its ID is not used again.
func abandoned(g *catalog.DataGroup) bool { return !g.Ready && len(g.Replicas) == 0 }

// plan returns the data groups that must be created or changed.
func (p *planner) plan() (changed []catalog.DataGroup) {
	before := map[uint32]catalog.DataGroup{}
	for _, g := range p.groups {
		before[g.ID] = g.DataGroup
		g.Replicas = slices.Clone(g.Replicas)
	}
	for _, g := range p.groups {
		p.repair(g)
	}
	for p.addGroup() {
	}
	for p.moveReplica() {
	}
	for p.moveLeader() {
	}
	for _, g := range p.groups {
		old, existed := before[g.ID]
		if !existed {
			g.Bootstrap = g.Replicas[0]
		}
		g.Pinned = g.Pinned && len(g.Replicas) > 0 && g.Replicas[0] == old.Replicas[0]
		if g.Ready != old.Ready || !slices.Equal(g.Replicas, old.Replicas) {
			changed = append(changed, g.DataGroup)
		}
	}
	return changed
}

func (p *planner) state(raftID string) nodeState {
	for _, n := range p.nodes {
		if n.raft == raftID {
			return n.state
		}
	}
	return nodeLeaving
}

// nodesUpTo counts the nodes whose state is at least as good as s.
func (p *planner) nodesUpTo(s nodeState) (count int) {
	for _, n := range p.nodes {
		if n.state <= s {
			count++
		}
	}
	return count
}

// replicas counts the replicas assigned to a node.
func (p *planner) replicas(raftID string) (count int) {
	for _, g := range p.groups {
		if slices.Contains(g.Replicas, raftID) {
			count++
		}
	}
	return count
}

// leaders counts the groups that prefer a node as their leader. A pinned group counts for
// the node only if pinned is set, so that pinning one group does not move others.
func (p *planner) leaders(raftID string, pinned bool) (count int) {
	for _, g := range p.groups {
		if len(g.Replicas) > 0 && g.Replicas[0] == raftID && (pinned || !g.Pinned) {
			count++
		}
	}
	return count
}

// zone returns a node's zone, or "".
func (p *planner) zone(raftID string) string {
	for _, n := range p.nodes {
		if n.raft == raftID {
			return n.zone
		}
	}
	return ""
}

// inZone counts the replicas of g in a zone, except the one on the node without.
func (p *planner) inZone(g *planGroup, zone, without string) (count int) {
	for _, id := range g.Replicas {
		if zone != "" && id != without && p.zone(id) == zone {
			count++
		}
	}
	return count
}

// neighbors counts the other replicas of g in the zone of one of its replicas.
func (p *planner) neighbors(g *planGroup, raftID string) int {
	return p.inZone(g, p.zone(raftID), raftID)
}

// candidate returns the best node for a replica of g that replaces the one on the node without,
// which may be empty, or nil. It prefers a node with disk space, then the zone with the fewest
// replicas of g, then the node with the fewest replicas.
func (p *planner) candidate(g *planGroup, without string) (best *planNode) {
	var bestRank []int
	for i := range p.nodes {
		n := &p.nodes[i]
		if n.state != nodeUp || slices.Contains(g.Replicas, n.raft) {
			continue
		}
		rank := []int{count(n.low), p.inZone(g, n.zone, without), p.replicas(n.raft)}
		if best == nil || slices.Compare(rank, bestRank) < 0 {
			best, bestRank = n, rank
		}
	}
	return best
}

// settled reports whether a ready group's voters are exactly its replicas, and all are up.
func (p *planner) settled(g *planGroup) bool {
	return g.Ready && !g.pending && len(g.voters) == len(g.Replicas) && !slices.ContainsFunc(g.Replicas, func(id string) bool {
		return p.state(id) != nodeUp || !slices.Contains(g.voters, id)
	})
}

// repair replaces a group's lost and leaving replicas and restores the replication factor.
func (p *planner) repair(g *planGroup) {
	switch {
	case abandoned(&g.DataGroup):
		return
	case !g.Ready && p.state(g.Bootstrap) >= nodeLost:
		g.Replicas = nil // no other node may bootstrap it
		return
	case g.voters == nil:
		return // without a leader no change can take effect
	case len(g.Replicas) == 0:
		g.Replicas = slices.Clone(g.voters) // the first group of a new cluster
	}
	for i := len(g.Replicas) - 1; i >= 0; i-- {
		s := p.state(g.Replicas[i])
		if s < nodeLost {
			continue
		}
		if n := p.candidate(g, g.Replicas[i]); n != nil && (!n.low || s == nodeLeaving) {
			g.Replicas[i] = n.raft
		} else if s == nodeLeaving && len(g.Replicas) > 1 {
			g.Replicas = slices.Delete(g.Replicas, i, i+1)
		}
	}
	p.fill(g)
	if len(g.Replicas) > p.factor && p.settled(g) {
		busiest := slices.MaxFunc(g.Replicas[1:], func(a, b string) int {
			return cmp.Or(p.neighbors(g, a)-p.neighbors(g, b), p.replicas(a)-p.replicas(b))
		})
		g.Replicas = slices.DeleteFunc(g.Replicas, func(id string) bool { return id == busiest })
	}
	g.Ready = g.Ready || len(g.voters) >= min(p.factor, p.nodesUpTo(nodeLost))
}

// fill adds replicas up to the replication factor.
func (p *planner) fill(g *planGroup) {
	for n := p.candidate(g, ""); n != nil && len(g.Replicas) < p.factor; n = p.candidate(g, "") {
		g.Replicas = append(g.Replicas, n.raft)
	}
}

// addGroup adds a group if there are too few. It reports whether it did.
func (p *planner) addGroup() bool {
	have := 0
	for _, g := range p.groups {
		if !abandoned(&g.DataGroup) {
			have++
		}
	}
	up := slices.DeleteFunc(slices.Clone(p.nodes), func(n planNode) bool { return n.state != nodeUp })
	if len(up) == 0 || have >= min(cmp.Or(p.count, len(up)), MaxDataGroups) {
		return false
	}
	first := slices.MinFunc(up, func(a, b planNode) int {
		return cmp.Or(cmp.Compare(p.leaders(a.raft, true), p.leaders(b.raft, true)), cmp.Compare(p.replicas(a.raft), p.replicas(b.raft)))
	})
	g := &planGroup{DataGroup: catalog.DataGroup{ID: p.groups[len(p.groups)-1].ID + 1, Replicas: []string{first.raft}}}
	p.groups = append(p.groups, g)
	p.fill(g)
	return true
}

// moveReplica makes the best move of a replica of a settled group, and reports whether there was
// one. The group is then no longer settled, so it has one move at a time.
func (p *planner) moveReplica() bool {
	var best move
	for _, g := range p.groups {
		if !p.settled(g) {
			continue
		}
		for i := range g.Replicas {
			if m := p.bestMove(g, i); cmp.Or(m.spread-best.spread, m.balance-best.balance) > 0 {
				best = m
			}
		}
	}
	if best.replica != nil {
		*best.replica = best.to
	}
	return best.replica != nil
}

// move is a move of a replica to another node, with its gains. The zero value is no move.
type move struct {
	replica *string // element of DataGroup.Replicas
	to      string
	spread  int // how many fewer replicas of the group share its zone
	balance int // how many fewer replicas the new node has
}

// bestMove returns the move of a group's replica i to a zone with fewer of the group's replicas,
// or else to a node that has at least two fewer replicas. The replica of a preferred leader is
// the last choice.
func (p *planner) bestMove(g *planGroup, i int) move {
	from := g.Replicas[i]
	n := p.candidate(g, from)
	if n == nil || n.low || i == 0 && g.Pinned {
		return move{}
	}
	m := move{&g.Replicas[i], n.raft, p.neighbors(g, from) - p.inZone(g, n.zone, from), p.replicas(from) - p.replicas(n.raft)}
	if m.spread < 0 || m.spread == 0 && m.balance < 2 {
		return move{}
	}
	if i == 0 {
		m.balance = min(m.balance-1, 1)
	}
	return m
}

// moveLeader takes a preferred leadership from one node and gives one to a node that has at
// least two fewer, through other nodes if they share no group. It reports whether it did.
func (p *planner) moveLeader() bool {
	for _, n := range p.nodes {
		if count := p.leaders(n.raft, false); n.state == nodeUp && count >= 2 && p.passLeader(n.raft, count-2, map[string]bool{n.raft: true}) {
			return true
		}
	}
	return false
}

// passLeader searches for a chain of groups from a node to one with at most limit
// leaderships, and shifts each group's preference along it.
func (p *planner) passLeader(from string, limit int, seen map[string]bool) bool {
	for _, direct := range []bool{true, false} {
		for _, g := range slices.Backward(p.groups) { // newer groups hold less data
			if len(g.Replicas) == 0 || g.Replicas[0] != from || g.Pinned {
				continue
			}
			for i, to := range g.Replicas {
				if seen[to] || p.state(to) != nodeUp {
					continue
				}
				if !direct {
					seen[to] = true
				}
				if direct && p.leaders(to, false) <= limit || !direct && p.passLeader(to, limit, seen) {
					g.Replicas[0], g.Replicas[i] = to, from
					return true
				}
			}
		}
	}
	return false
}
