package placement

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/kernel"
)

func topicID(n int) (id kernel.TopicID) {
	binary.BigEndian.PutUint64(id[:], uint64(n+1))
	return id
}

// queues returns n queues whose sizes and rates differ by a factor of up to ten.
func queues(n int, seed uint64) (units []Unit) {
	rng := rand.New(rand.NewPCG(seed, 0))
	for i := range n {
		rate := 100 + 900*rng.Float64()
		units = append(units, Unit{
			Topic: topicID(i),
			Load: kernel.Load{
				kernel.LoadQueues:      1,
				kernel.LoadBytes:       (10 + 90*rng.Float64()) * (1 << 20),
				kernel.LoadMessageRate: rate,
				kernel.LoadByteRate:    1000 * rate,
			},
		})
	}
	return units
}

// idleQueues returns n empty queues.
func idleQueues(n int) (units []Unit) {
	for i := range n {
		units = append(units, Unit{Topic: topicID(i), Load: kernel.Load{kernel.LoadQueues: 1}})
	}
	return units
}

// partitions returns the n empty partitions of a spread topic.
func partitions(topic, n int) (units []Unit) {
	for i := range n {
		units = append(units, Unit{
			Kind:  Partition,
			Topic: topicID(1<<30 + topic),
			Index: int32(i),
			Load:  kernel.Load{kernel.LoadPartitions: 1},
		})
	}
	return units
}

// slots returns a tenant's 256 slots.
func slots(tenant string, sessions float64) (units []Unit) {
	for i := range 256 {
		units = append(units, Unit{
			Kind:   Slot,
			Tenant: tenant,
			Index:  int32(i),
			Load:   kernel.Load{kernel.LoadSessions: sessions / 256},
		})
	}
	return units
}

// store adds units to a group.
func (p *Planner) store(group int, units ...[]Unit) {
	g := p.Groups[group]
	all := g.part(g.ID, slices.Concat(g.units, slices.Concat(units...)))
	g.Load, g.Spread, g.units = all.Load, all.Spread, all.units
	p.Units = func(uint32) []Unit { return nil } // the other groups are empty
}

// rest makes changes until the cluster is at rest, and returns them. It checks that each replaces at
// most one replica, and that none of the units is lost.
func (p *Planner) rest(t *testing.T) (changes []Change) {
	t.Helper()
	countUnits := func() (n int) {
		for _, g := range p.Groups {
			if !g.Deleted() {
				n += len(g.units)
			}
		}
		return n
	}

	before := countUnits()
	for changed := false; len(changes) < 30*len(p.Nodes); {
		if !changed || len(changes)%(1+len(p.Nodes)/4) == 0 { // Plan takes most of the time in a large cluster
			p.converge(t)
		}
		for _, g := range p.Groups {
			g.Unused = g.ID != 1 && g.Load == kernel.Load{}
		}
		c, ok := p.Next(ByLoad)
		if !ok && changed {
			changed = false
			continue
		}

		changed = true
		if !ok {
			if after := countUnits(); after != before {
				t.Fatalf("the groups have %d units, want %d", after, before)
			}
			return changes
		}

		old := p.Groups[c.Group-1].Replicas
		if added := slices.DeleteFunc(slices.Clone(c.Replicas), func(id string) bool {
			return slices.Contains(old, id)
		}); len(added) > 1 {
			t.Fatalf("group %d moves from %v to %v, want one replica at a time", c.Group, old, c.Replicas)
		}

		p.Apply(c)
		changes = append(changes, c)
	}

	t.Fatalf("%d nodes are not at rest after %d changes", len(p.Nodes), len(changes))
	return nil
}

// checkEven checks that no node leads or stores more than factor times the mean of any kind of load.
func (p *Planner) checkEven(t *testing.T, factor float64) {
	t.Helper()
	p.takeCensus()
	for _, m := range p.up {
		for k := range m.led {
			if math.IsInf(p.led.limit[k], 1) {
				continue
			}
			if m.led[k] > factor*p.led.mean[k]+floors[k] || m.stored[k] > factor*p.stored.mean[k]+floors[k] {
				t.Fatalf("of load %d, node %s of %d leads %.0f and stores %.0f; want at most %.2f times the means %.0f and %.0f",
					k, m.ID, len(p.up), m.led[k], m.stored[k], factor, p.led.mean[k], p.stored.mean[k])
			}
		}
	}
}

// remove takes the last nodes out of the cluster until there are n.
func (p *Planner) remove(t *testing.T, n int) {
	t.Helper()
	for len(p.Nodes) > n {
		p.Nodes[len(p.Nodes)-1].State = Leaving
		p.converge(t)
		p.Nodes = p.Nodes[:len(p.Nodes)-1]
	}
}

func countKind(changes []Change, kind kernel.RebalanceKind) (n int) {
	for _, c := range changes {
		if c.Kind == kind {
			n++
		}
	}
	return n
}

func TestFilledNodeGrowsToThreeAndSixAndShrinks(t *testing.T) {
	for seed := range uint64(20) {
		p := newTestPlanner(0, 3)
		p.store(0, queues(36, seed), partitions(0, 12), slots("/", 1500))
		if changes := p.rest(t); changes != nil {
			t.Fatalf("changes on a single node = %+v, want none", changes)
		}

		for _, n := range []int{3, 6} {
			p.grow(n)
			p.rest(t)
			p.checkEven(t, 1.35)
		}

		p.remove(t, 3)
		p.rest(t)
		p.checkEven(t, 1.35)
	}
}

func TestGrowthToThreeTakesTwoSplits(t *testing.T) {
	p := newTestPlanner(0, 3)
	p.store(0, idleQueues(12), partitions(0, 12), slots("/", 1000))
	p.grow(3)
	p.converge(t)
	if got := p.Imbalance(); !got.Any || got.Report != "node 1 leads 3.0 times the mean of queues" || got.Partitions == 0 {
		t.Errorf("Imbalance() = %+v, want all, with a report of the queues", got)
	}

	changes := p.rest(t)
	if splits, deletions := countKind(changes, kernel.RebalanceSplit), countKind(changes, kernel.RebalanceDelete); splits != 2 ||
		deletions != 2 {
		t.Errorf("got %d splits and %d deletions, want 2 of each", splits, deletions)
	}
	p.checkEven(t, 1.02)
	if got := p.Imbalance(); got != (Imbalance{}) {
		t.Errorf("Imbalance() at rest = %+v, want none", got)
	}
}

func TestTwoHundredNodesComeToRestBalancedOverZones(t *testing.T) {
	for zones, sizes := range map[int][]int{0: {3, 4, 5, 6, 7, 8, 9, 10, 30}, 5: {5, 50, 200}} {
		t.Run(fmt.Sprintf("%d zones", zones), func(t *testing.T) {
			last := sizes[len(sizes)-1]
			if last == 200 {
				slow.Skip(t)
			}
			p := newTestPlanner(0, 3)
			p.store(0, queues(15*last, 1), partitions(0, 5*last), slots("a", 1e5),
				slots("b", 1e5), slots("c", 1e5), slots("d", 1e5))
			for _, n := range sizes {
				p.grow(n)
				for i := range p.Nodes[:min(zones, 1)*n] {
					p.Nodes[i].Zone = fmt.Sprint(i % zones)
				}
				changes := p.rest(t)
				t.Logf("%d nodes: %d changes, %d of them splits; %d groups",
					n, len(changes), countKind(changes, kernel.RebalanceSplit), p.sharedGroups())

				p.checkEven(t, 1.5)
				if groups := p.sharedGroups(); groups > GroupsPerNode*n {
					t.Fatalf("%d nodes have %d groups, want at most %d each", n, groups, GroupsPerNode)
				}
			}

			p.checkSpread(t, "at rest")
			if changes := p.rest(t); changes != nil {
				t.Errorf("changes after the cluster came to rest = %+v, want none", changes)
			}

			p.remove(t, last-5)
			p.rest(t)
			p.checkEven(t, 1.5)
			p.checkSpread(t, "after five nodes have left")
		})
	}
}

func TestSmallVariationsAreNotReported(t *testing.T) {
	p := newTestPlanner(0, 3)
	p.store(0, queues(600, 1))
	p.grow(12)
	p.rest(t)
	rng := rand.New(rand.NewPCG(1, 0))

	for _, g := range p.Groups {
		g.Load = g.Load.Times(0.95 + 0.1*rng.Float64())
	}
	if got := p.Imbalance(); got.Report != "" {
		t.Errorf("Imbalance() = %+v, want no report", got)
	}
}

func TestFewIdleQueuesStartNoBalancing(t *testing.T) {
	p := newTestPlanner(0, 3)
	p.store(0, idleQueues(5), slots("/", 100))
	p.grow(3)
	p.converge(t)
	if got := p.Imbalance(); got != (Imbalance{}) {
		t.Errorf("Imbalance() = %+v, want none", got)
	}
	if c, ok := p.Next(ByCount); ok {
		t.Errorf("Next(ByCount) = %+v, want no change", c)
	}
}

func TestHotQueueIsNotPassedAround(t *testing.T) {
	p := newTestPlanner(0, 3)
	hot := queues(1, 1)
	hot[0].Load = hot[0].Load.Times(1000)
	hot[0].Load[kernel.LoadQueues] = 1
	p.store(0, hot)
	p.grow(3)

	if changes := p.rest(t); changes != nil {
		t.Errorf("changes for one queue = %+v, want none", changes)
	}
}

func TestNewlySpreadTopicGetsDifferentLeaders(t *testing.T) {
	for _, c := range []struct{ nodes, partitions, most int }{{3, 3, 1}, {3, 12, 5}, {6, 12, 2}, {6, 2, 1}} {
		p := newTestPlanner(0, 3)
		p.grow(c.nodes)
		p.converge(t)
		for i := 1; i < c.nodes; i++ { // the numbers of partitions are even already
			p.store(i, []Unit{{Topic: topicID(i), Load: kernel.Load{kernel.LoadPartitions: float64(c.partitions)}}})
		}
		spread := partitions(0, c.partitions)
		p.store(0, spread)

		if got := p.Imbalance(); got.Partitions == 0 {
			t.Errorf("%+v: Imbalance() = %+v, want partitions", c, got)
		}

		p.rest(t)
		for _, m := range p.up {
			if n := m.spread[spread[0].Topic]; n > c.most {
				t.Errorf("%+v: node %s leads %d partitions", c, m.ID, n)
			}
		}
	}
}

func TestOnlyRepairGoesOnWhileBalancingIsStopped(t *testing.T) {
	for name, stop := range map[string]func(*Planner){
		"paused":             func(p *Planner) { p.Paused = true },
		"a node is down":     func(p *Planner) { p.Nodes[5].State = Down },
		"a load is unknown":  func(p *Planner) { p.Groups[0].Unmeasured = true },
		"a split is pending": func(p *Planner) { p.Groups[0].Splitting = true },
	} {
		p := newTestPlanner(0, 3)
		p.store(0, queues(36, 1))
		p.grow(3)
		p.rest(t)
		p.grow(6)
		stop(p)
		existing := uint32(len(p.Groups))
		for _, g := range p.Plan() {
			if g.ID <= existing {
				t.Errorf("%s: group %d moves to %v, want it to stay", name, g.ID, g.Replicas)
			}
		}

		if changes := p.rest(t); changes != nil {
			t.Errorf("%s: changes = %+v, want none", name, changes)
		}

		p.Nodes[0].State = Lost
		p.converge(t)
		if n := p.member("1").replicas; n != 0 {
			t.Errorf("%s: the lost node has %d replicas, want 0", name, n)
		}
	}
}

func TestNewGroupSkipsTheIDOfAPendingSplit(t *testing.T) {
	p := newTestPlanner(0, 3)
	p.Groups[0].Splitting, p.NextID = true, 3
	p.grow(3)
	p.converge(t)
	if len(p.Groups) != 3 || p.Groups[1].ID != 3 || p.Groups[2].ID != 4 {
		t.Errorf("got %d groups, the second with ID %d; want the groups 1, 3 and 4", len(p.Groups), p.Groups[1].ID)
	}
}

func TestGroupsThatMustNotSplit(t *testing.T) {
	for name, prepare := range map[string]func(*Planner){
		"the number of groups is fixed": func(p *Planner) { p.Count = 3 },
		"its leader is pinned":          func(p *Planner) { p.Groups[0].Pinned = true },
		"its queues are pinned":         func(p *Planner) { p.Groups[0].units = []Unit{} },
		"the other disks are slow":      func(p *Planner) { p.Nodes[1].Slow, p.Nodes[2].Slow = true, true },
	} {
		p := newTestPlanner(0, 3)
		p.store(0, queues(36, 1))
		p.grow(3)
		p.converge(t)
		prepare(p)
		if changes := p.rest(t); changes != nil {
			t.Errorf("%s: changes = %+v, want none", name, changes)
		}
	}
}

func TestUnusedGroupsAreDeletedDownToOnePerNode(t *testing.T) {
	p := newTestPlanner(0, 3)
	p.grow(8)
	p.converge(t)
	p.Groups[7].Dedicated = true
	p.remove(t, 3)
	p.rest(t)

	p.checkBalanced(t)
	if n := p.sharedGroups(); n != 3 || !p.Groups[7].Deleted() {
		t.Errorf("got %d groups and the dedicated group %+v, want 3 and that one deleted", n, p.Groups[7].DataGroup)
	}
}

func TestPreviewIsRepeatable(t *testing.T) {
	preview := func() []Change {
		p := newTestPlanner(0, 3)
		p.store(0, queues(100, 1), partitions(0, 12), partitions(1, 7), slots("/", 1500))
		p.grow(9)
		changes := p.Preview(1000, AtRest)
		p.checkEven(t, 1.35)
		return changes
	}
	if first, second := preview(), preview(); !reflect.DeepEqual(first, second) {
		t.Errorf("two previews of one cluster have %d and %d changes, and differ", len(first), len(second))
	}
}
