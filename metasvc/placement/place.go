package placement

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// Place chooses among groups a data group for each new partition of a topic. placed holds the groups of the existing
// partitions, and the result extends it to count partitions. kind is the kind of load that a partition adds.
//
// A partition goes to the preferred leader with the fewest partitions of this topic, and then with the
// fewest of its kind. Sessions, bytes and rates make a leader count as having up to a tenth more. A
// greater weight would make the numbers so uneven that the planner moves topics back.
func Place(groups []*Group, kind kernel.LoadKind, placed []uint32, count int) []uint32 {
	placed = slices.Clone(placed)
	if len(groups) == 0 {
		groups = []*Group{{DataGroup: catalog.DataGroup{ID: catalog.FirstDataGroup}}}
	}
	candidates, busiest := newCandidates(groups, placed)
	for len(placed) < count {
		best := slices.MinFunc(candidates, func(a, b candidate) int {
			return cmp.Or(a.leader.compare(b.leader, kind, &busiest), a.own.compare(b.own, kind, &busiest))
		})
		for _, sum := range []*placedLoad{best.leader, best.own} {
			sum.partitions++
			sum.load[kind]++
		}
		placed = append(placed, best.id)
	}
	return placed
}

// placedLoad is the load of a group or a leader, and its partitions of the topic that is being placed.
type placedLoad struct {
	load       kernel.Load
	partitions int
}

// candidate is a group that may get a partition.
type candidate struct {
	id          uint32
	own, leader *placedLoad
}

// newCandidates also returns the highest load of any leader, but at least the floors. A pinned group
// counts as a leader of its own, as it does for the planner.
func newCandidates(groups []*Group, placed []uint32) (list []candidate, busiest kernel.Load) {
	partitions := map[uint32]int{}
	for _, id := range placed {
		partitions[id]++
	}

	leaders := map[string]*placedLoad{}
	busiest = floors.Times(startFloors)
	for _, g := range groups {
		var name string
		if g.Pinned {
			name = fmt.Sprint("\x00", g.ID)
		} else if len(g.Replicas) > 0 {
			name = g.Replicas[0]
		}

		leader := cmp.Or(leaders[name], &placedLoad{})
		leaders[name] = leader
		leader.load = leader.load.Plus(g.Load)
		leader.partitions += partitions[g.ID]
		for k := range busiest {
			busiest[k] = max(busiest[k], leader.load[k])
		}
		list = append(list, candidate{g.ID, &placedLoad{g.Load, partitions[g.ID]}, leader})
	}
	return list, busiest
}

// compare orders two loads by how well they can take a partition, best first.
func (l *placedLoad) compare(other *placedLoad, kind kernel.LoadKind, busiest *kernel.Load) int {
	objects := func(l *placedLoad) float64 { return l.load[kernel.LoadQueues] + l.load[kernel.LoadPartitions] }
	return cmp.Or(l.partitions-other.partitions,
		cmp.Compare(l.weighted(kind, busiest), other.weighted(kind, busiest)), cmp.Compare(objects(l), objects(other)))
}

func (l *placedLoad) weighted(kind kernel.LoadKind, busiest *kernel.Load) float64 {
	busy := 0.0
	for k := kernel.LoadSessions; int(k) < len(busiest); k++ {
		if l.load[k] > startFloors*floors[k] {
			busy = max(busy, l.load[k]/busiest[k])
		}
	}
	return (l.load[kind] + 1) * (1 + tolerance*busy)
}
