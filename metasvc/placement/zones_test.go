package placement

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// zoneLayouts has one letter per node, which names its zone.
var zoneLayouts = []string{"abc", "aabc", "aaabc", "aabbc", "aabbcc", "aaaaabc", "aaabbbccc", "aabbccdd", "aabbccddee"}

func shuffled(layout string, seed uint64) []byte {
	zones := []byte(layout)
	rand.New(rand.NewPCG(seed, 0)).Shuffle(len(zones), func(i, j int) { zones[i], zones[j] = zones[j], zones[i] })
	return zones
}

// checkSpread checks that no group has two replicas in one zone.
func (p *Planner) checkSpread(t *testing.T, what string) {
	t.Helper()
	for _, g := range p.Groups {
		if !g.Deleted() && (len(g.Replicas) != 3 || slices.ContainsFunc(g.Replicas, func(id string) bool {
			return p.neighbors(g, id) > 0
		})) {
			t.Fatalf("%s: group %d has the replicas %v, want three in different zones", what, g.ID, g.Replicas)
		}
	}
}

func TestPlanSpreadsReplicasOverZonesInAnyJoinOrder(t *testing.T) {
	for _, layout := range zoneLayouts {
		for seed := range uint64(10) {
			p, zones := newTestPlanner(0, 3), shuffled(layout, seed)
			for i, zone := range zones {
				p.grow(i + 1)
				p.Nodes[i].Zone = string(zone)
				p.converge(t)
			}

			p.checkSpread(t, string(zones))
			if layout == "aabbcc" || layout == "aaabbbccc" {
				p.checkBalanced(t)
			}
		}
	}
}

func TestPlanSpreadsReplicasAgainWhenAZoneReturns(t *testing.T) {
	p := newTestPlanner(0, 3)
	p.grow(6)
	p.converge(t)
	for i, zone := range "aabbcc" {
		p.Nodes[i].Zone = string(zone)
	}
	p.converge(t)

	p.checkSpread(t, "after the nodes got zones")
	p.Nodes[0].State = Lost
	p.converge(t)
	p.checkSpread(t, "after the loss of a node")

	p.Nodes[1].State = Lost
	p.converge(t)
	p.checkBalanced(t)

	p.Nodes[0].State, p.Nodes[1].State = Up, Up
	p.converge(t)
	p.checkSpread(t, "after the zone returned")
	p.checkBalanced(t)
}
