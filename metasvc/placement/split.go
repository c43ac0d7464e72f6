package placement

import (
	"cmp"
	"maps"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

const (
	// GroupsPerNode limits the groups that splits for load create, because groups never merge and each
	// costs CPU time. Splits that distribute a spread topic may create twice as many.
	GroupsPerNode = 4
	// splitTargets is the number of nodes that are considered for the part that is split off.
	splitTargets = 3
)

// UnitKind is the kind of a Unit.
type UnitKind uint8

// The kinds of unit.
const (
	WholeTopic UnitKind = iota
	Partition           // of a spread topic
	Slot                // of a tenant's MQTT sessions
)

// Unit is the smallest part that can leave a data group.
type Unit struct {
	Kind   UnitKind
	Topic  kernel.TopicID // unless it is a Slot
	Tenant string         // of a Slot
	Index  int32          // of a Partition or a Slot
	Empty  []uint8        // slots without sessions that leave together with a Slot
	Load   kernel.Load
}

// unitKey identifies a Unit.
type unitKey struct {
	topic  kernel.TopicID
	tenant string
	index  int32
}

func (u *Unit) key() unitKey { return unitKey{u.Topic, u.Tenant, u.Index} }

func (p *Planner) unitsOf(g *Group) []Unit {
	if g.units == nil {
		g.units = append([]Unit{}, p.Units(g.ID)...)
	}
	return g.units
}

// part returns the group that a split of units from g creates.
func (g *Group) part(id uint32, units []Unit) *Group {
	part := &Group{
		DataGroup: catalog.DataGroup{ID: id, Replicas: g.Replicas, Ready: true},
		Voters:    g.Voters,
		Spread:    map[kernel.TopicID]int{},
		units:     units,
	}
	for _, u := range units {
		part.Load = part.Load.Plus(u.Load)
		if u.Kind == Partition {
			part.Spread[u.Topic]++
		}
	}

	part.DiskBytes = int64(float64(g.DiskBytes) * min(part.Load[kernel.LoadBytes]/max(g.Load[kernel.LoadBytes], 1), 1))
	return part
}

// split returns the new group as part does, and also removes the units and their load from g.
func (g *Group) split(id uint32, units []Unit) *Group {
	part := g.part(id, units)
	g.Load = g.Load.Plus(part.Load.Times(-1))
	g.DiskBytes -= part.DiskBytes
	g.Spread = maps.Clone(g.Spread)
	left := map[unitKey]bool{}
	for _, u := range units {
		left[u.key()] = true
		if u.Kind == Partition && g.Spread[u.Topic] > 0 {
			g.Spread[u.Topic]--
		}
	}
	g.units = slices.DeleteFunc(slices.Clone(g.units), func(u Unit) bool { return left[u.key()] })
	return part
}

// bestSplit returns a split that relieves an overloaded node, trying the node with the highest excess first. A split
// moves no load by itself, so it is rated by the gain of moving the new group afterwards, which bestLoadMove finds
// next.
func (p *Planner) bestSplit() (_ Change, ok bool) {
	groups, limit := p.sharedGroups(), GroupsPerNode*len(p.up)
	if p.Units == nil || p.Count != 0 || groups >= 2*limit {
		return Change{}, false
	}

	for _, from := range p.overloaded(p.ledExcess) {
		var best choice
		var source *Group
		for _, g := range from.sortedGroups() {
			if g.Replicas[0] != from.ID || g.Pinned || g.Resting || !p.available(g) || (groups >= limit && !p.crowded(from, g)) {
				continue
			}

			c := p.bestSplitOf(g, from)
			switch cramped := p.cramped(g); {
			case c.group == nil:
			case g.Unsplit != "":
				p.hold("%s", g.Unsplit)
			case cramped != "":
				p.hold("node %s has no room to split data group %d", p.member(cramped).name(), g.ID)
			case highestFirst(c.gain, best.gain) < 0:
				best, source = c, g
			}
		}

		if part := best.group; part != nil {
			return Change{
				RebalanceStep: kernel.RebalanceStep{
					Kind:     kernel.RebalanceSplit,
					Group:    source.ID,
					NewGroup: part.ID,
					Load:     part.Load,
				},
				Units: part.units,
			}, true
		}
	}
	return Change{}, false
}

// crowded reports whether g has a partition of a spread topic of which a node leads too many.
func (p *Planner) crowded(m *member, g *Group) bool {
	for topic, n := range g.Spread {
		if n > 0 && p.spreadExcess(topic, m.spread[topic]) > 0 {
			return true
		}
	}
	return false
}

// bestSplitOf returns the best move of a part of g to another leader.
func (p *Planner) bestSplitOf(g *Group, from *member) (best choice) {
	if p.ledChange(from, g, -1) > -minGain {
		return best
	}

	targets, units := p.targets(g, from), p.largestFirst(p.unitsOf(g))
	for _, aim := range []aim{upToMean, halfDifference} {
		for _, to := range targets {
			part := g.part(p.nextID(), p.divide(units, from, to, aim))
			// If nothing would remain, the group can move as it is and needs no split.
			remains := len(part.units) < len(units) || p.sizable(g.Load.Plus(part.Load.Times(-1)))
			if remains && (p.sizable(part.Load) || p.crowded(from, part)) {
				p.offerLeader(&best, part, to, true)
			}
		}
		if best.group != nil {
			break
		}
	}
	return best
}

// sizable reports whether a load is worth a group of its own.
func (p *Planner) sizable(l kernel.Load) bool {
	for k := range l {
		if l[k] >= p.led.limit[k]-p.led.mean[k] {
			return true
		}
	}
	return false
}

// targets returns up to splitTargets nodes that could lead a part of g instead of from, best first. The best nodes have
// the least of the kinds of load of which from leads too much.
func (p *Planner) targets(g *Group, from *member) (best []*member) {
	var weights kernel.Load
	for k, scale := range p.led.scale {
		weights[k] = (max(from.led[k]-p.led.limit[k], 0)/scale + tolerance) / scale
	}

	var crowded []kernel.TopicID
	for topic := range g.Spread {
		if p.spreadExcess(topic, from.spread[topic]) > 0 {
			crowded = append(crowded, topic)
		}
	}

	var costs []float64 // of best
	for _, to := range p.up {
		if to == from || to.Low || to.Slow {
			continue
		}

		cost := 0.0
		for k := range weights {
			cost += weights[k] * to.led[k]
		}

		for _, topic := range crowded {
			cost += p.spreadExcess(topic, from.spread[topic]) * float64(to.spread[topic]) / float64(max(p.shares[topic], 1))
		}
		i := len(best)
		for i > 0 && cost < costs[i-1]-negligible {
			i--
		}
		if i < splitTargets {
			best = slices.Insert(best[:min(len(best), splitTargets-1)], i, to)
			costs = slices.Insert(costs[:len(best)-1], i, cost)
		}
	}
	return best
}

// aim returns how much of one kind of load a node should pass to another.
type aim func(from, to, mean float64) float64

// upToMean passes half the difference, but no more than brings the other node up to the mean. Filling each node once
// takes the fewest splits.
func upToMean(from, to, mean float64) float64 { return max(min((from-to)/2, mean-to), 0) }

// halfDifference passes half the difference. Unlike upToMean, it relieves a node even if every unit would take the
// other node above the mean.
func halfDifference(from, to, _ float64) float64 { return max((from-to)/2, 0) }

// divide chooses the units that one node should pass to another. It has an aim for each kind of load
// and each spread topic, and takes each unit in turn if that brings the sum closer to these aims.
func (p *Planner) divide(units []Unit, from, to *member, aim aim) (taken []Unit) {
	var missing kernel.Load
	for k := range missing {
		missing[k] = aim(from.led[k], to.led[k], p.led.mean[k])
	}

	missingPartitions := map[kernel.TopicID]float64{}
	for topic, n := range from.spread {
		missingPartitions[topic] = aim(float64(n), float64(to.spread[topic]), float64(p.shares[topic]))
	}

	// closer returns by how much the squared distance from an aim falls.
	closer := func(missing, amount, scale float64) float64 {
		return square(missing/scale) - square((missing-amount)/scale)
	}
	for _, u := range units {
		gain := 0.0
		for k := range missing {
			gain += closer(missing[k], u.Load[k], p.led.scale[k])
		}

		if u.Kind == Partition {
			gain += closer(missingPartitions[u.Topic], 1, float64(max(p.shares[u.Topic], 1)))
		}
		if gain <= 0 {
			continue
		}

		taken = append(taken, u)
		missing = missing.Plus(u.Load.Times(-1))
		if u.Kind == Partition {
			missingPartitions[u.Topic]--
		}
	}
	return taken
}

// largestFirst returns a copy of units, by descending size. For a partition of a spread topic, the size also includes
// its fraction of a node's share of that topic.
func (p *Planner) largestFirst(units []Unit) []Unit {
	order, sizes := make([]int, len(units)), make([]float64, len(units))
	for i, u := range units {
		order[i] = i
		for k, scale := range p.led.scale {
			sizes[i] += square(u.Load[k] / scale)
		}
		if u.Kind == Partition {
			sizes[i] += square(1 / float64(max(p.shares[u.Topic], 1)))
		}
	}

	slices.SortFunc(order, func(a, b int) int { return cmp.Or(cmp.Compare(sizes[b], sizes[a]), a-b) })
	sorted := make([]Unit, len(units))
	for i, from := range order {
		sorted[i] = units[from]
	}
	return sorted
}
