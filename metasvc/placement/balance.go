package placement

import (
	"cmp"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
)

const (
	// minGain is the least by which a change must lower the excess, the measure of a node's overload (see limits). It
	// equals the excess of a node that is 5 % above its limit.
	minGain = 0.05 * 0.05
	// maxPassedOn limits a move of a leadership: the new leader's excess may grow by at most this fraction of what the
	// old leader's excess falls. It keeps a group that is too large for any node from moving in circles.
	maxPassedOn = 0.7
)

// Change is a change of one data group that is made while no other is in progress.
type Change struct {
	// The step names nodes by their Raft IDs.
	kernel.RebalanceStep
	Replicas []string // after a move
	Units    []Unit   // those that a split takes from the group
}

// Next returns the next throttled change in a phase. ok is false if there is none, and Held may then say why.
// There is no change while a group has a step that makes progress. Unless all nodes are up, the only changes
// are those that relieve a disk.
func (p *Planner) Next(phase Phase) (_ Change, ok bool) {
	p.takeCensus()
	p.Held = ""
	busy := func(g *Group) bool {
		return !g.Deleted() && !g.Stalled && (!g.Settled() || g.Splitting || g.Unmeasured)
	}
	if p.Paused || slices.ContainsFunc(p.Groups, busy) {
		return Change{}, false
	}

	if m := p.reliefMove(); m.group != nil {
		return m.change(), true
	}
	if len(p.up) < len(p.Nodes) {
		return Change{}, false
	}

	if phase == ByLoad {
		// A group that is too large for any node is split before it is copied.
		fits := func(g *Group) bool { return g.Load[kernel.LoadBytes] <= p.led.limit[kernel.LoadBytes] }
		if m := p.bestLoadMove(fits); m.group != nil {
			return m.change(), true
		}
		if c, ok := p.bestSplit(); ok {
			return c, true
		}
		if m := p.bestLoadMove(func(*Group) bool { return true }); m.group != nil {
			return m.change(), true
		}
	}

	if g := p.unusedGroup(); g != nil {
		return Change{RebalanceStep: kernel.RebalanceStep{Kind: kernel.RebalanceDelete, Group: g.ID}}, true
	}
	if m := p.bestCountMove(func(*Group) bool { return phase != AtRest }); m.group != nil {
		return m.change(), true
	}

	for _, g := range p.Groups {
		if !g.Deleted() && len(g.Replicas) < min(p.Factor, len(p.up)) {
			p.hold("no node has room for another replica of data group %d", g.ID)
		}
	}
	return Change{}, false
}

// change describes a move that has not been made.
func (m move) change() Change {
	g := m.group
	step := kernel.RebalanceStep{Kind: kernel.RebalanceReplica, Group: g.ID, Load: g.Load}
	step.From, step.To = m.copies()
	if m.replicas[0] != g.Replicas[0] {
		step.Leader = m.replicas[0]
	}
	if step.To == "" {
		step.Kind, step.From, step.To = kernel.RebalanceLeader, g.Replicas[0], m.replicas[0]
	}
	return Change{RebalanceStep: step, Replicas: m.replicas}
}

// MayDelete reports whether the cluster keeps its minimum number of groups without g.
func (p *Planner) MayDelete(g *Group) bool {
	return g.Ready && !g.Pinned && (g.Dedicated || p.sharedGroups() > cmp.Or(p.Count, len(p.Nodes)))
}

// unusedGroup returns a group that can be deleted, or nil. Each node keeps at least one group to lead, so that it can
// get new topics.
func (p *Planner) unusedGroup() *Group {
	for _, g := range slices.Backward(p.Groups) {
		if g.Unused && p.available(g) && p.MayDelete(g) && (g.Dedicated || p.member(g.Replicas[0]).leaders > 1) {
			return g
		}
	}
	return nil
}

// choice is the best move that Planner.offer has seen so far.
type choice struct {
	move
	gain  float64
	score float64 // the gain, lessened by the cost of copying
	count int     // replicas of the node that gets one, less those of the node that loses one

	cramped *member // lacked the room for a move that would have gained enough; may be nil
}

// offer keeps m if it gains enough and is better than the choice so far.
func (p *Planner) offer(best *choice, m move) {
	c := choice{move: m, gain: p.gain(m)}
	if c.gain < minGain {
		return
	}

	c.score = c.gain
	if from, to := m.copies(); to != "" {
		if !mayBalanceTo(m.group, p.member(from), p.member(to)) {
			best.cramped = p.member(to)
			return
		}
		c.score /= 1.1 + m.group.Load[kernel.LoadBytes]/p.led.scale[kernel.LoadBytes]
		c.count = p.member(to).replicas - p.member(from).replicas
	}
	if best.group == nil || c.score > best.score+negligible || (c.score > best.score-negligible && c.count < best.count) {
		*best = c
	}
}

// mayReplace reports whether a node can take the place of a group's replica i.
func (p *Planner) mayReplace(g *Group, i int, to *member) bool {
	from := g.Replicas[i]
	return !to.Low && !slices.Contains(g.Replicas, to.ID) && p.inZone(g, to.Zone, from) <= p.neighbors(g, from)
}

// offerLeader offers the moves that make a node the preferred leader of g. Unless mayCopy is set, the
// node must have a replica.
func (p *Planner) offerLeader(best *choice, g *Group, to *member, mayCopy bool) {
	if to.Low || to.Slow || g.Pinned {
		return
	}
	if p.ledChange(to, g, 1) > -maxPassedOn*p.ledChange(p.member(g.Replicas[0]), g, -1) {
		return
	}

	for i, id := range g.Replicas {
		switch {
		case id == to.ID && i > 0:
			p.offer(best, move{g, ledBy(g.Replicas, i)})
		case mayCopy && p.mayReplace(g, i, to):
			p.offer(best, move{g, ledBy(replaced(g.Replicas, i, to.ID), i)})
		}
	}
}

// offerMoves offers the moves that relieve the node of a group's replica i.
func (p *Planner) offerMoves(best *choice, g *Group, i int, mayCopy bool) {
	from := p.member(g.Replicas[i])
	var led, stored float64 // by how much the node's excess would fall
	if i == 0 {
		led = -p.ledChange(from, g, -1)
	}
	if mayCopy {
		stored = -p.storedChange(from, g, -1)
	}
	if led < minGain && stored < minGain {
		return
	}

	for _, to := range p.up {
		// The first conditions only save most of the search.
		if i == 0 && p.led.growth(&to.led, &g.Load, 1) <= maxPassedOn*led {
			p.offerLeader(best, g, to, mayCopy)
		}
		if i > 0 && p.storedChange(to, g, 1) < stored && p.mayReplace(g, i, to) {
			p.offer(best, move{g, replaced(g.Replicas, i, to.ID)})
		}
	}
}

// bestLoadMove returns the best move for the node with the highest excess that has one. It copies only
// groups that mayCopy accepts.
func (p *Planner) bestLoadMove(mayCopy func(*Group) bool) move {
	for _, from := range p.overloaded(func(m *member) float64 { return p.ledExcess(m) + p.stored.excess(m.stored) }) {
		var best choice
		for _, g := range from.sortedGroups() {
			if !g.Resting && p.available(g) {
				p.offerMoves(&best, g, slices.Index(g.Replicas, from.ID), mayCopy(g))
			}
		}
		if best.group != nil {
			return best.move
		}
		if best.cramped != nil {
			p.hold("node %s has no room for a data group of node %s", best.cramped.name(), from.name())
		}
	}
	return move{}
}

// overloaded returns the nodes whose excess allows a change, highest first.
func (p *Planner) overloaded(excess func(*member) float64) (list []*member) {
	of := map[*member]float64{}
	for _, m := range p.up {
		of[m] = excess(m)
		if of[m] >= minGain {
			list = append(list, m)
		}
	}
	slices.SortStableFunc(list, func(a, b *member) int { return highestFirst(of[a], of[b]) })
	return list
}

// highestFirst orders two excesses or gains. It ignores rounding errors, which depend on the order of maps.
func highestFirst(a, b float64) int {
	if max(a-b, b-a) < negligible {
		return 0
	}
	return cmp.Compare(b, a)
}

// Apply changes the planner's groups and disks as if a change of Next had been carried out.
func (p *Planner) Apply(c Change) {
	g := p.Groups[slices.IndexFunc(p.Groups, func(g *Group) bool { return g.ID == c.Group })]
	switch c.Kind {
	case kernel.RebalanceDelete:
		g.Ready, g.Replicas, g.Voters = false, nil, nil
	case kernel.RebalanceSplit:
		p.Groups = append(p.Groups, g.split(c.NewGroup, c.Units))
	default:
		from, to := move{g, c.Replicas}.copies()
		for i := range p.Nodes {
			switch n := &p.Nodes[i]; {
			case n.Disk.Size == 0:
			case n.ID == to:
				n.Disk.Free -= g.DiskBytes
			case n.ID == from:
				n.Disk.Free += g.DiskBytes
				n.Low = n.Low && !n.Disk.Takes(0)
			}
		}
		g.Replicas, g.Voters = c.Replicas, c.Replicas
	}
}

// Preview returns the changes that undo the pins and bring the cluster to rest if its load stays as it
// is, but at most limit. It ignores Paused, and continues a run in the given phase or starts one. It leaves
// the groups and Held as they would be afterwards.
func (p *Planner) Preview(limit int, phase Phase) (changes []Change) {
	p.Paused = false
	changes = p.moves(p.Unpin)
	for len(changes) < limit {
		changes = append(changes, p.moves(p.followPlan)...)
		phase = max(phase, ByCount)
		if uneven := p.Imbalance(); uneven.Any || uneven.Partitions > 0 {
			phase = ByLoad
		}

		c, ok := p.Next(phase)
		if !ok {
			break
		}
		p.Apply(c)
		changes = append(changes, c)
	}

	return changes[:min(len(changes), limit)]
}

// followPlan repeats Plan, and lets the Raft groups follow, until nothing changes.
func (p *Planner) followPlan() {
	for changed := true; changed; {
		for _, g := range p.Groups {
			g.Voters, g.Pending = g.Replicas, false
		}
		changed = len(p.Plan()) > 0
	}
}

// moves calls change, and returns a move for each group to which it gave another replica or leader.
func (p *Planner) moves(change func()) (changes []Change) {
	var before []Group
	for _, g := range p.Groups {
		before = append(before, *g)
	}
	change()
	for i := range before {
		old, now := &before[i], p.Groups[i].Replicas
		if len(old.Replicas) == len(now) && !slices.Equal(old.Replicas, now) {
			changes = append(changes, move{old, now}.change())
		}
	}
	return changes
}
