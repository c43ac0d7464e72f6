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

// candidate returns the best node for another replica of g, or nil.
func (p *planner) candidate(g *planGroup) (best *planNode) {
	for i := range p.nodes {
		n := &p.nodes[i]
		if n.state != nodeUp || slices.Contains(g.Replicas, n.raft) {
			continue
		}
		if best == nil || best.low && !n.low || best.low == n.low && p.replicas(n.raft) < p.replicas(best.raft) {
			best = n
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
		if n := p.candidate(g); n != nil && (!n.low || s == nodeLeaving) {
			g.Replicas[i] = n.raft
		} else if s == nodeLeaving && len(g.Replicas) > 1 {
			g.Replicas = slices.Delete(g.Replicas, i, i+1)
		}
	}
	p.fill(g)
	if len(g.Replicas) > p.factor && p.settled(g) {
		busiest := slices.MaxFunc(g.Replicas[1:], func(a, b string) int { return cmp.Compare(p.replicas(a), p.replicas(b)) })
		g.Replicas = slices.DeleteFunc(g.Replicas, func(id string) bool { return id == busiest })
	}
	g.Ready = g.Ready || len(g.voters) >= min(p.factor, p.nodesUpTo(nodeLost))
}

// fill adds replicas up to the replication factor.
func (p *planner) fill(g *planGroup) {
	for n := p.candidate(g); n != nil && len(g.Replicas) < p.factor; n = p.candidate(g) {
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

// moveReplica moves a replica of a settled group to a node that has at least two fewer, and
// reports whether it did. The group is then no longer settled, so it has one move at a time.
// The replica of a preferred leader is the last choice.
func (p *planner) moveReplica() bool {
	var group *planGroup
	index := 0
	to := ""
	best := 0
	for _, g := range p.groups {
		n := p.candidate(g)
		if n == nil || n.low || !p.settled(g) {
			continue
		}
		for i, from := range g.Replicas {
			gain := p.replicas(from) - p.replicas(n.raft)
			if gain < 2 || i == 0 && g.Pinned {
				continue
			}
			if i == 0 {
				gain = 1
			}
			if gain > best {
				group = g
				index = i
				to = n.raft
				best = gain
			}
		}
	}
	if group != nil {
		group.Replicas[index] = to
	}
	return group != nil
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
