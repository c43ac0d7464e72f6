package placement

import (
	"cmp"
	"slices"
)

// move gives a group other replicas or another preferred leader. The zero value is no move.
type move struct {
	group    *Group
	replicas []string
}

// applyMove makes a move, and reports whether there was one.
func (p *Planner) applyMove(m move) bool {
	if m.group != nil {
		p.assign(m.group, m.replicas)
	}
	return m.group != nil
}

// countMove is a move of one replica, with its gains.
type countMove struct {
	move
	zones   int // how many fewer replicas of the group share its zone
	balance int // how many fewer replicas the new node has
}

// bestCountMove returns the best move of a replica to a zone with fewer of its group's replicas or,
// if evenOut accepts the group, to a node with fewer replicas. The group is then no longer settled,
// so it has one move at a time.
func (p *Planner) bestCountMove(evenOut func(*Group) bool) move {
	if len(p.up) == 0 {
		return move{}
	}

	fewest := slices.MinFunc(p.up, func(a, b *member) int { return a.replicas - b.replicas }).replicas
	var best countMove
	for _, g := range p.Groups {
		if !p.movable(g) || g.Stalled {
			continue
		}
		for i, id := range g.Replicas {
			surplus := p.member(id).replicas - fewest
			if p.neighbors(g, id) == 0 && (surplus < 2 || surplus <= best.balance || !evenOut(g)) {
				continue // it cannot be better, and a search takes time for each node
			}
			m := p.countMoveOf(g, i)
			if (m.zones > 0 || evenOut(g)) && cmp.Or(m.zones-best.zones, m.balance-best.balance) > 0 {
				best = m
			}
		}
	}
	return best.move
}

// countMoveOf returns the move of a group's replica i to a zone with fewer of the group's replicas,
// or else to a node that has at least two fewer replicas. The replica of a preferred leader is
// the last choice.
func (p *Planner) countMoveOf(g *Group, i int) countMove {
	from := p.member(g.Replicas[i])
	to := p.candidate(g, from.ID)
	if to == nil || !to.takes(g) || (i == 0 && g.Pinned) {
		return countMove{}
	}
	m := countMove{
		move{g, replaced(g.Replicas, i, to.ID)},
		p.neighbors(g, from.ID) - p.inZone(g, to.Zone, from.ID),
		from.replicas - to.replicas,
	}
	evensOut := m.zones == 0 && m.balance >= 2 && p.gain(m.move) >= -negligible && mayBalanceTo(g, from, to)
	if m.zones <= 0 && !evensOut {
		return countMove{}
	}
	if i == 0 {
		m.balance = min(m.balance-1, 1)
	}
	return m
}

// moveLeader takes a preferred leadership from one node and gives one to a node that has at
// least two fewer, through other nodes if they share no group. It reports whether it did. Pinned
// groups do not count, so that pinning one group does not move others.
func (p *Planner) moveLeader() bool {
	if len(p.up) == 0 {
		return false
	}

	fewest := slices.MinFunc(p.up, func(a, b *member) int { return a.leaders - b.leaders }).leaders
	seen := map[string]bool{} // a search that has failed would fail for a node with fewer leaders too
	for _, n := range slices.SortedStableFunc(slices.Values(p.up), func(a, b *member) int { return b.leaders - a.leaders }) {
		if n.leaders < fewest+2 || seen[n.ID] {
			continue
		}
		seen[n.ID] = true
		if p.passLeader(n.ID, n.leaders-2, seen) {
			return true
		}
	}
	return false
}

// passLeader searches for a chain of groups from a node to one with at most limit
// leaderships, and shifts each group's preference along it. No link of the chain raises the excess.
func (p *Planner) passLeader(from string, limit int, seen map[string]bool) bool {
	led := slices.DeleteFunc(p.member(from).sortedGroups(), func(g *Group) bool { return g.Replicas[0] != from || g.Pinned })
	for _, direct := range []bool{true, false} {
		for _, g := range slices.Backward(led) { // newer groups hold less data
			before := g.Replicas
			for i, to := range before {
				m := move{g, ledBy(before, i)}
				if seen[to] || p.member(to).State != Up || (direct && p.member(to).leaders > limit) || p.gain(m) < -negligible {
					continue
				}
				p.applyMove(m)
				seen[to] = true
				if direct || p.passLeader(to, limit, seen) {
					return true
				}
				p.assign(g, before)
			}
		}
	}
	return false
}
