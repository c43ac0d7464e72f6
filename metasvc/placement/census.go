package placement

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
)

const (
	// tolerance is the fraction by which a node's load may exceed the mean without an excess.
	tolerance = 0.1
	// negligible covers the rounding errors in a difference of excesses.
	negligible = 1e-9
)

// floors holds, for each kind of load, the amount by which a node may always exceed the mean, however low the mean is.
var floors = kernel.Load{
	kernel.LoadQueues:      1,
	kernel.LoadPartitions:  1,
	kernel.LoadSessions:    25,
	kernel.LoadBytes:       4 << 20,
	kernel.LoadMessageRate: 100,
	kernel.LoadByteRate:    256 << 10,
}

// A group below lightBytes and lightSessions is light: it is cheap to copy, so it is moved without a throttle.
const (
	lightBytes    = 8 << 20
	lightSessions = 10_000
)

func (g *Group) light() bool {
	return max(g.Load[kernel.LoadBytes], float64(g.DiskBytes)) < lightBytes && g.Load[kernel.LoadSessions] < lightSessions
}

// Stored returns the part of a group's load that every replica bears.
func Stored(l kernel.Load) kernel.Load {
	return kernel.Load{kernel.LoadBytes: l[kernel.LoadBytes], kernel.LoadByteRate: l[kernel.LoadByteRate]}
}

// member is a node with the sums over the groups that are assigned to it. Pinned groups count only
// as replicas and in pinned.
type member struct {
	Node
	replicas, leaders, pinned int
	led, stored               kernel.Load
	incoming                  int64                  // peak bytes of the replicas that it has yet to copy
	spread                    map[kernel.TopicID]int // led partitions
	groups                    []*Group               // of which it has a replica, in any order
}

// sortedGroups returns a copy of groups, by ID.
func (m *member) sortedGroups() []*Group {
	return slices.SortedFunc(slices.Values(m.groups), func(a, b *Group) int { return cmp.Compare(a.ID, b.ID) })
}

// limits turns a node's load into its excess: the sum, over the kinds of load, of the squared
// part above the limit. Squares make the busiest node count most.
type limits struct{ mean, limit, scale kernel.Load }

func newLimits(total kernel.Load, nodes int) (l limits) {
	l.mean = total.Times(1 / float64(max(nodes, 1)))
	for k, mean := range l.mean {
		l.limit[k] = mean + max(tolerance*mean, floors[k])
		l.scale[k] = max(mean, floors[k])
	}
	return l
}

func (l *limits) excess(load kernel.Load) (sum float64) {
	for k := range load {
		if over := load[k] - l.limit[k]; over > 0 {
			sum += square(over / l.scale[k])
		}
	}
	return sum
}

// growth returns how much the excess of a load grows if sign times more is added.
func (l *limits) growth(load, more *kernel.Load, sign float64) (sum float64) {
	for k := range load {
		before := load[k] - l.limit[k]
		if after := before + sign*more[k]; before > 0 || after > 0 {
			sum += (square(max(after, 0)) - square(max(before, 0))) / square(l.scale[k])
		}
	}
	return sum
}

func square(x float64) float64 { return x * x }

// census holds the sums per node and the load limits, which takeCensus derives from the fields of a Planner.
type census struct {
	members     map[string]*member
	up          []*member // in the order of Planner.Nodes
	staying     int       // nodes that are not leaving
	led, stored limits
	shares      map[kernel.TopicID]int // the partitions of each spread topic per node, rounded up
}

// takeCensus sums the groups by node. Each exported method starts with it.
func (p *Planner) takeCensus() {
	p.census = census{members: map[string]*member{}, shares: map[kernel.TopicID]int{}}
	serving := 0
	for _, n := range p.Nodes {
		m := p.member(n.ID)
		m.Node = n
		if n.State == Up {
			p.up = append(p.up, m)
		}
		if n.State <= Down {
			serving++
		}
		if n.State <= Lost {
			p.staying++
		}
	}

	var led, stored kernel.Load
	for _, g := range p.Groups {
		p.count(g, 1)
		stored = stored.Plus(Stored(g.Load).Times(float64(min(p.Factor, serving))))
		if g.Pinned {
			continue
		}
		led = led.Plus(g.Load)
		for topic, n := range g.Spread {
			p.shares[topic] += n
		}
	}

	p.led, p.stored = newLimits(led, serving), newLimits(stored, serving)
	if serving <= p.Factor { // every node stores every group, whichever node leads it
		p.led.limit[kernel.LoadBytes] = math.Inf(1)
		p.led.scale[kernel.LoadBytes] = math.Inf(1)
	}

	for topic, n := range p.shares {
		p.shares[topic] = int(math.Ceil(float64(n) / float64(max(serving, 1))))
	}
}

// member returns a node by its Raft ID. One that is not in Planner.Nodes is Leaving.
func (c *census) member(raftID string) *member {
	m := c.members[raftID]
	if m == nil {
		m = &member{Node: Node{ID: raftID, State: Leaving}, spread: map[kernel.TopicID]int{}}
		c.members[raftID] = m
	}
	return m
}

// count adds sign times a group to the sums of its nodes.
func (c *census) count(g *Group, sign int) {
	load := g.Load.Times(float64(sign))
	for i, id := range g.Replicas {
		m := c.member(id)
		m.replicas += sign
		if sign > 0 {
			m.groups = append(m.groups, g)
		} else {
			m.groups = slices.DeleteFunc(m.groups, func(other *Group) bool { return other == g })
		}

		if g.Voters != nil && !slices.Contains(g.Voters, id) {
			m.incoming += int64(sign) * g.Peak()
		}

		m.stored = m.stored.Plus(Stored(load))
		switch {
		case i > 0:
		case g.Pinned:
			m.pinned += sign
		default:
			m.leaders += sign
			m.led = m.led.Plus(load)
			for topic, n := range g.Spread {
				m.spread[topic] += sign * n
			}
		}
	}
}

// assign gives a group other replicas. It does not modify the old slice.
func (c *census) assign(g *Group, replicas []string) {
	c.count(g, -1)
	g.Replicas = replicas
	c.count(g, 1)
}

// spreadExcess returns the excess of a node that leads the given number of partitions of one spread topic. The node may
// lead a quarter more than its share.
func (c *census) spreadExcess(topic kernel.TopicID, partitions int) float64 {
	share := max(c.shares[topic], 1)
	return square(float64(max(partitions-share-share/4, 0)) / float64(share))
}

// ledExcess returns the excess of what a node leads.
func (c *census) ledExcess(m *member) float64 {
	sum := c.led.excess(m.led)
	for topic, n := range m.spread {
		sum += c.spreadExcess(topic, n)
	}
	return sum
}

// ledChange returns how much a node's excess grows if the node starts (sign 1) or stops (sign -1) leading g.
func (c *census) ledChange(m *member, g *Group, sign int) float64 {
	change := c.led.growth(&m.led, &g.Load, float64(sign))
	for topic, n := range g.Spread {
		change += c.spreadExcess(topic, m.spread[topic]+sign*n) - c.spreadExcess(topic, m.spread[topic])
	}
	return change
}

// storedChange returns how much a node's excess grows if the node gets (sign 1) or loses (sign -1) a replica of g.
func (c *census) storedChange(m *member, g *Group, sign int) float64 {
	stored := Stored(g.Load)
	return c.stored.growth(&m.stored, &stored, float64(sign))
}

// gain returns by how much a move lowers the sum of the excesses of all nodes.
func (c *census) gain(m move) (gain float64) {
	g := m.group
	if from, to := g.Replicas[0], m.replicas[0]; from != to && !g.Pinned {
		gain -= c.ledChange(c.member(from), g, -1) + c.ledChange(c.member(to), g, 1)
	}
	if from, to := m.copies(); to != "" {
		gain -= c.storedChange(c.member(from), g, -1) + c.storedChange(c.member(to), g, 1)
	}
	return gain
}

// copies returns the node that loses its replica and the one that gets it, or empty strings.
func (m move) copies() (from, to string) {
	for i, id := range m.group.Replicas {
		if !slices.Contains(m.replicas, id) {
			from = id
		}
		if !slices.Contains(m.group.Replicas, m.replicas[i]) {
			to = m.replicas[i]
		}
	}
	return from, to
}

// Imbalance says what is uneven. The thresholds are above those at which balancing ends, so that a cluster
// at rest stays there while its load varies a little.
type Imbalance struct {
	// Any is set if a node has somewhat more than the mean of anything. A run then balances by load.
	Any bool
	// Partitions counts the partitions of spread topics that nodes lead above their limits.
	Partitions int
	// Report describes the load that exceeds its mean most. It is empty unless the difference is above reportTolerance.
	Report string
}

// A load is uneven only if it exceeds the mean by startFloors times the floor. The load is reported if it also exceeds
// the mean by the fraction reportTolerance.
const (
	reportTolerance = 0.3
	startFloors     = 4
)

var loadNames = [len(floors)]string{
	kernel.LoadQueues:      "queues",
	kernel.LoadPartitions:  "partitions",
	kernel.LoadSessions:    "sessions",
	kernel.LoadBytes:       "bytes",
	kernel.LoadMessageRate: "messages per second",
	kernel.LoadByteRate:    "bytes per second",
}

// Imbalance compares the nodes that are up.
func (p *Planner) Imbalance() (out Imbalance) {
	p.takeCensus()
	highest := 1 + reportTolerance
	compare := func(m *member, verb string, load kernel.Load, l *limits) {
		for k, mean := range l.mean {
			if load[k] <= l.limit[k] || load[k]-mean <= startFloors*floors[k] {
				continue
			}
			out.Any = true
			if ratio := load[k] / mean; ratio > highest {
				highest = ratio
				out.Report = fmt.Sprintf("node %s %s %.1f times the mean of %s", m.name(), verb, ratio, loadNames[k])
			}
		}
	}

	for _, m := range p.up {
		compare(m, "leads", m.led, &p.led)
		compare(m, "stores", m.stored, &p.stored)
		for topic, n := range m.spread {
			out.Partitions += max(n-p.shares[topic]-p.shares[topic]/4, 0)
		}
	}
	return out
}

// idle reports whether all groups are measured, and their load is too low for any Imbalance.
func (p *Planner) idle() bool {
	var total kernel.Load
	for _, g := range p.Groups {
		if g.Unmeasured || len(g.Spread) > 0 {
			return false
		}
		total = total.Plus(g.Load)
	}
	for k := range total {
		if total[k] > startFloors*floors[k] {
			return false
		}
	}
	return true
}
