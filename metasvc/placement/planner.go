// Package placement decides which nodes hold the replicas of each data group, and which of them should
// lead it. It does no I/O: package cluster gathers the inputs and carries out the plan.
package placement

import (
	"cmp"
	"slices"

	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// MaxDataGroups limits the number of data groups.
const MaxDataGroups = 16

// State is a node's availability to the planner.
type State int

// The states of a node, from best to worst.
const (
	Up      State = iota
	Down          // unreachable or starting; it keeps its replicas
	Lost          // unreachable for too long; its replicas move if they can
	Leaving       // being removed, or not a member
)

// Node is a cluster member.
type Node struct {
	ID    string // its Raft ID
	Zone  string // a node without one shares its zone with no other
	State State
	Low   bool // low on disk space
}

// Group is a data group and the state of its Raft group.
type Group struct {
	catalog.DataGroup
	Voters  []string // as reported by its leader, which comes first; nil without a leader
	Pending bool     // it has learners or an uncommitted configuration
}

// Planner assigns replicas and preferred leaders to nodes. It is a pure function of its
// fields. It only changes the desired state; each group's leader makes the Raft group follow.
type Planner struct {
	Nodes  []Node
	Groups []*Group // by ID; Plan modifies them
	Count  int      // number of data groups; 0 means one per node
	Factor int      // replicas per group
}

// Abandoned reports whether a group was given up before it became ready. It never held data,
// and its ID is not used again.
func Abandoned(g *catalog.DataGroup) bool { return !g.Ready && len(g.Replicas) == 0 }

// Plan returns the data groups that must be created or changed.
func (p *Planner) Plan() (changed []catalog.DataGroup) {
	before := map[uint32]catalog.DataGroup{}
	for _, g := range p.Groups {
		before[g.ID] = g.DataGroup
		g.Replicas = slices.Clone(g.Replicas)
	}
	for _, g := range p.Groups {
		p.repair(g)
	}
	for p.addGroup() {
	}
	for p.moveReplica() {
	}
	for p.moveLeader() {
	}
	for _, g := range p.Groups {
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

// Unpin removes the pins of all groups, and balances their preferred leaders.
func (p *Planner) Unpin() {
	for _, g := range p.Groups {
		g.Replicas, g.Pinned = slices.Clone(g.Replicas), false
	}
	for p.moveLeader() {
	}
}

func (p *Planner) state(raftID string) State {
	for _, n := range p.Nodes {
		if n.ID == raftID {
			return n.State
		}
	}
	return Leaving
}

// nodesUpTo counts the nodes whose state is at least as good as s.
func (p *Planner) nodesUpTo(s State) (count int) {
	for _, n := range p.Nodes {
		if n.State <= s {
			count++
		}
	}
	return count
}

// replicas counts the replicas assigned to a node.
func (p *Planner) replicas(raftID string) (count int) {
	for _, g := range p.Groups {
		if slices.Contains(g.Replicas, raftID) {
			count++
		}
	}
	return count
}

// leaders counts the groups that prefer a node as their leader. A pinned group counts for
// the node only if pinned is set, so that pinning one group does not move others.
func (p *Planner) leaders(raftID string, pinned bool) (count int) {
	for _, g := range p.Groups {
		if len(g.Replicas) > 0 && g.Replicas[0] == raftID && (pinned || !g.Pinned) {
			count++
		}
	}
	return count
}

// zone returns a node's zone, or "".
func (p *Planner) zone(raftID string) string {
	for _, n := range p.Nodes {
		if n.ID == raftID {
			return n.Zone
		}
	}
	return ""
}

// inZone counts the replicas of g in a zone, except the one on the node without.
func (p *Planner) inZone(g *Group, zone, without string) (count int) {
	for _, id := range g.Replicas {
		if zone != "" && id != without && p.zone(id) == zone {
			count++
		}
	}
	return count
}

// neighbors counts the other replicas of g in the zone of one of its replicas.
func (p *Planner) neighbors(g *Group, raftID string) int {
	return p.inZone(g, p.zone(raftID), raftID)
}

// candidate returns the best node for a replica of g that replaces the one on the node without,
// which may be empty, or nil. It prefers a node with disk space, then the zone with the fewest
// replicas of g, then the node with the fewest replicas.
func (p *Planner) candidate(g *Group, without string) (best *Node) {
	var bestRank []int
	for i := range p.Nodes {
		n := &p.Nodes[i]
		if n.State != Up || slices.Contains(g.Replicas, n.ID) {
			continue
		}
		rank := []int{0, p.inZone(g, n.Zone, without), p.replicas(n.ID)}
		if n.Low {
			rank[0] = 1
		}
		if best == nil || slices.Compare(rank, bestRank) < 0 {
			best, bestRank = n, rank
		}
	}
	return best
}

// settled reports whether a ready group's voters are exactly its replicas, and all are up.
func (p *Planner) settled(g *Group) bool {
	return g.Ready && !g.Pending && len(g.Voters) == len(g.Replicas) && !slices.ContainsFunc(g.Replicas, func(id string) bool {
		return p.state(id) != Up || !slices.Contains(g.Voters, id)
	})
}

// repair replaces a group's lost and leaving replicas and restores the replication factor.
func (p *Planner) repair(g *Group) {
	switch {
	case Abandoned(&g.DataGroup):
		return
	case !g.Ready && p.state(g.Bootstrap) >= Lost:
		g.Replicas = nil // no other node may bootstrap it
		return
	case g.Voters == nil:
		return // without a leader no change can take effect
	case len(g.Replicas) == 0:
		g.Replicas = slices.Clone(g.Voters) // the first group of a new cluster
	}
	for i := len(g.Replicas) - 1; i >= 0; i-- {
		s := p.state(g.Replicas[i])
		if s < Lost {
			continue
		}
		if n := p.candidate(g, g.Replicas[i]); n != nil && (!n.Low || s == Leaving) {
			g.Replicas[i] = n.ID
		} else if s == Leaving && len(g.Replicas) > 1 {
			g.Replicas = slices.Delete(g.Replicas, i, i+1)
		}
	}
	p.fill(g)
	if len(g.Replicas) > p.Factor && p.settled(g) {
		busiest := slices.MaxFunc(g.Replicas[1:], func(a, b string) int {
			return cmp.Or(p.neighbors(g, a)-p.neighbors(g, b), p.replicas(a)-p.replicas(b))
		})
		g.Replicas = slices.DeleteFunc(g.Replicas, func(id string) bool { return id == busiest })
	}
	g.Ready = g.Ready || len(g.Voters) >= min(p.Factor, p.nodesUpTo(Lost))
}

// fill adds replicas up to the replication factor.
func (p *Planner) fill(g *Group) {
	for n := p.candidate(g, ""); n != nil && len(g.Replicas) < p.Factor; n = p.candidate(g, "") {
		g.Replicas = append(g.Replicas, n.ID)
	}
}

// addGroup adds a group if there are too few. It reports whether it did.
func (p *Planner) addGroup() bool {
	have := 0
	for _, g := range p.Groups {
		if !Abandoned(&g.DataGroup) {
			have++
		}
	}
	up := slices.DeleteFunc(slices.Clone(p.Nodes), func(n Node) bool { return n.State != Up })
	if len(up) == 0 || have >= min(cmp.Or(p.Count, len(up)), MaxDataGroups) {
		return false
	}
	first := slices.MinFunc(up, func(a, b Node) int {
		return cmp.Or(cmp.Compare(p.leaders(a.ID, true), p.leaders(b.ID, true)), cmp.Compare(p.replicas(a.ID), p.replicas(b.ID)))
	})
	g := &Group{DataGroup: catalog.DataGroup{ID: p.Groups[len(p.Groups)-1].ID + 1, Replicas: []string{first.ID}}}
	p.Groups = append(p.Groups, g)
	p.fill(g)
	return true
}

// moveReplica makes the best move of a replica of a settled group, and reports whether there was
// one. The group is then no longer settled, so it has one move at a time.
func (p *Planner) moveReplica() bool {
	var best move
	for _, g := range p.Groups {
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
func (p *Planner) bestMove(g *Group, i int) move {
	from := g.Replicas[i]
	n := p.candidate(g, from)
	if n == nil || n.Low || i == 0 && g.Pinned {
		return move{}
	}
	m := move{&g.Replicas[i], n.ID, p.neighbors(g, from) - p.inZone(g, n.Zone, from), p.replicas(from) - p.replicas(n.ID)}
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
func (p *Planner) moveLeader() bool {
	for _, n := range p.Nodes {
		if count := p.leaders(n.ID, false); n.State == Up && count >= 2 && p.passLeader(n.ID, count-2, map[string]bool{n.ID: true}) {
			return true
		}
	}
	return false
}

// passLeader searches for a chain of groups from a node to one with at most limit
// leaderships, and shifts each group's preference along it.
func (p *Planner) passLeader(from string, limit int, seen map[string]bool) bool {
	for _, direct := range []bool{true, false} {
		for _, g := range slices.Backward(p.Groups) { // newer groups hold less data
			if len(g.Replicas) == 0 || g.Replicas[0] != from || g.Pinned {
				continue
			}
			for i, to := range g.Replicas {
				if seen[to] || p.state(to) != Up {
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
