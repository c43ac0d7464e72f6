// Package placement decides which nodes hold the replicas of each data group, which of them should
// lead it, and which groups are split or deleted. It does no I/O: package cluster gathers the inputs
// and carries out the plan.
//
// Planner.Plan returns the changes that need no throttle: repairs, and moves that copy little.
// Planner.Next returns the others, one at a time. A move for load lowers the excess (see limits), a
// move for even numbers of replicas and leaders never raises it, and the number of groups is bounded.
// A run therefore ends; see Run for what starts one. No change adds data to a disk without room for it.
package placement

import (
	"cmp"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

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
	Name  string // its node ID, for messages
	Zone  string // a node without one shares its zone with no other
	State State
	Disk  Disk
	Low   bool // its disk alarm is raised
	Slow  bool // its disk is too slow for a leader
}

// Group is a data group and the state of its Raft group.
type Group struct {
	catalog.DataGroup
	Voters  []string // as reported by its leader, which comes first; nil without a leader
	Pending bool     // it has learners or an uncommitted configuration

	Load       kernel.Load
	DiskBytes  int64                  // that a replica takes on its node
	Unmeasured bool                   // Load is not known
	Spread     map[kernel.TopicID]int // its number of partitions of each spread topic
	Unused     bool                   // it stores nothing, and nothing names it
	Splitting  bool                   // a split of it is pending
	Resting    bool                   // it has moved so often that it must not move for load again
	Stalled    bool                   // its step makes no progress, so those of other groups do not wait for it
	Unsplit    string                 // why it must not be split now; may be empty

	units []Unit // the result of Planner.Units; not nil once that was called
}

// Planner assigns replicas and preferred leaders to nodes. It is a pure function of its
// fields. It only changes the desired state; each group's leader makes the Raft group follow.
type Planner struct {
	Nodes  []Node
	Groups []*Group // by ID; the methods modify them
	Count  int      // fixed number of data groups, which are then never split; 0 means at least one per node
	Factor int      // replicas per group
	NextID uint32   // the lowest ID for a new group, which is above those of pending splits
	Paused bool     // only repair, and add the groups that are missing
	// Units returns the parts of a group that can be split off. It is called at most once for a
	// group, and only if that should be split. Nil means that no group can be.
	Units func(group uint32) []Unit

	// Held is set by Next. It says why a step that would help cannot run, or is empty.
	Held string

	census
}

// Plan returns the data groups that must be created or changed at once.
func (p *Planner) Plan() (changed []catalog.DataGroup) {
	p.takeCensus()
	before := map[uint32]catalog.DataGroup{}
	for _, g := range p.Groups {
		before[g.ID] = g.DataGroup
	}

	for _, g := range p.Groups {
		p.repair(g)
	}
	for p.addGroup() {
	}

	even := p.mayEvenOut()
	for p.applyMove(p.bestCountMove(func(g *Group) bool { return even && g.light() })) {
	}
	for even && p.moveLeader() {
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

// mayEvenOut reports whether replicas and leaders may move to even out their numbers. A lost node
// does not prevent that, because its replacement leaves them uneven.
func (p *Planner) mayEvenOut() bool {
	return !p.Paused && !slices.ContainsFunc(p.Nodes, func(n Node) bool { return n.State == Down }) &&
		!slices.ContainsFunc(p.Groups, func(g *Group) bool { return g.Unmeasured || g.Splitting })
}

// Unpin removes the pins of all groups, and balances their preferred leaders.
func (p *Planner) Unpin() {
	for _, g := range p.Groups {
		g.Pinned = false
	}
	p.takeCensus()
	for p.moveLeader() {
	}
}

// inZone counts the replicas of g in a zone, ignoring the replica whose Raft ID is given as without.
func (p *Planner) inZone(g *Group, zone, without string) (count int) {
	for _, id := range g.Replicas {
		if zone != "" && id != without && p.member(id).Zone == zone {
			count++
		}
	}
	return count
}

// neighbors counts the other replicas of g in the zone of one of its replicas.
func (p *Planner) neighbors(g *Group, raftID string) int {
	return p.inZone(g, p.member(raftID).Zone, raftID)
}

// candidate returns the best node for a new replica of g, or nil. without is the Raft ID of the replica that is being
// replaced, or empty. It prefers a node with disk space, then the zone with the fewest replicas of g, then a node that
// would not become short or store too much, then the one with the fewest replicas.
func (p *Planner) candidate(g *Group, without string) (best *member) {
	var bestRank [5]float64
	for _, n := range p.up {
		if slices.Contains(g.Replicas, n.ID) {
			continue
		}
		rank := [5]float64{0, float64(p.inZone(g, n.Zone, without)), 0, p.storedChange(n, g, 1), float64(n.replicas)}
		if !n.takes(g) {
			rank[0] = 1
		}
		if !g.light() && !n.staysRoomy(g) {
			rank[2] = 1
		}
		if best == nil || slices.Compare(rank[:], bestRank[:]) < 0 {
			best, bestRank = n, rank
		}
	}
	return best
}

// Settled reports whether a ready group's voters are exactly its replicas.
func (g *Group) Settled() bool {
	return g.Ready && !g.Pending && len(g.Voters) == len(g.Replicas) &&
		!slices.ContainsFunc(g.Replicas, func(id string) bool { return !slices.Contains(g.Voters, id) })
}

// movable reports whether a group is settled, is not being split, and has all its replicas up.
func (p *Planner) movable(g *Group) bool {
	return g.Settled() && !g.Splitting && !slices.ContainsFunc(g.Replicas, func(id string) bool {
		return p.member(id).State != Up
	})
}

// available reports whether Next may move or split a group to balance the load.
func (p *Planner) available(g *Group) bool { return p.movable(g) && !g.Unmeasured && !g.Stalled }

// repair replaces a group's lost and leaving replicas, and those that are being copied to a disk in alarm.
// It restores the replication factor.
func (p *Planner) repair(g *Group) {
	switch {
	case g.Deleted():
		return
	case !g.Ready && p.member(g.Bootstrap).State >= Lost:
		p.assign(g, nil) // no other node may bootstrap it
		return
	case g.Voters == nil:
		return // without a leader no change can take effect
	case len(g.Replicas) == 0:
		p.assign(g, slices.Clone(g.Voters)) // the first group of a new cluster
	}

	for i := len(g.Replicas) - 1; i >= 0; i-- {
		m := p.member(g.Replicas[i])
		s, cannotCopy := m.State, m.Low && !slices.Contains(g.Voters, m.ID)
		if s < Lost && !cannotCopy {
			continue
		}

		former := p.formerReplica(g)
		switch n := p.candidate(g, g.Replicas[i]); {
		case n != nil && (n.takes(g) || (s == Leaving && g.light())):
			p.assign(g, replaced(g.Replicas, i, n.ID))
		case cannotCopy && former != "": // it needs no room, because it still has the data
			p.assign(g, replaced(g.Replicas, i, former))
		case n == nil && s == Leaving && len(g.Replicas) > 1:
			p.assign(g, slices.Delete(slices.Clone(g.Replicas), i, i+1))
		}
	}

	p.fill(g)
	if len(g.Replicas) > p.Factor && p.movable(g) {
		busiest := slices.MaxFunc(g.Replicas[1:], func(a, b string) int {
			return cmp.Or(p.neighbors(g, a)-p.neighbors(g, b), p.member(a).replicas-p.member(b).replicas)
		})
		p.assign(g, slices.DeleteFunc(slices.Clone(g.Replicas), func(id string) bool { return id == busiest }))
	}
	g.Ready = g.Ready || len(g.Voters) >= min(p.Factor, p.staying)
}

// formerReplica returns the Raft ID of a node that is up and from which g is moving, or "".
func (p *Planner) formerReplica(g *Group) string {
	for _, id := range g.Voters {
		if !slices.Contains(g.Replicas, id) && p.member(id).State == Up {
			return id
		}
	}
	return ""
}

// replaced returns a copy of replicas with another node at position i.
func replaced(replicas []string, i int, raftID string) []string {
	replicas = slices.Clone(replicas)
	replicas[i] = raftID
	return replicas
}

// ledBy returns a copy of replicas in which the one at position i is the preferred leader.
func ledBy(replicas []string, i int) []string {
	replicas = slices.Clone(replicas)
	replicas[0], replicas[i] = replicas[i], replicas[0]
	return replicas
}

// fill adds replicas up to the replication factor, on nodes that have room.
func (p *Planner) fill(g *Group) {
	for len(g.Replicas) < p.Factor {
		n := p.candidate(g, "")
		if n == nil || (!n.takes(g) && !g.light()) {
			return
		}
		p.assign(g, append(slices.Clone(g.Replicas), n.ID))
	}
}

// sharedGroups counts the groups that are neither deleted nor dedicated.
func (p *Planner) sharedGroups() (count int) {
	for _, g := range p.Groups {
		if !g.Deleted() && !g.Dedicated {
			count++
		}
	}
	return count
}

// nextID returns the ID of the next new group.
func (p *Planner) nextID() uint32 { return max(p.NextID, p.Groups[len(p.Groups)-1].ID+1) }

// addGroup adds an empty group if there are too few. It reports whether it did.
func (p *Planner) addGroup() bool {
	if len(p.up) == 0 || p.sharedGroups() >= cmp.Or(p.Count, len(p.up)) {
		return false
	}
	first := slices.MinFunc(p.up, func(a, b *member) int {
		return cmp.Or(a.leaders+a.pinned-b.leaders-b.pinned, a.replicas-b.replicas)
	})
	g := &Group{DataGroup: catalog.DataGroup{ID: p.nextID()}}
	p.Groups = append(p.Groups, g)
	p.assign(g, []string{first.ID})
	p.fill(g)
	return true
}
