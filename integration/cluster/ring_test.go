package cluster

import (
	"testing"

	"github.com/trivium-mq/trivium/integration/harness"
)

// TestElectionsInARing: two nodes do not reach each other, and the third, which reaches both,
// is killed again and again, so that all have to elect. Whoever is elected in each group, the
// clients of all nodes are served while the link stays cut.
func TestElectionsInARing(t *testing.T) {
	full(t)
	a := newArena(t, harness.ClusterConfig{Nodes: 3, Network: true}, 11)
	middle := a.inRing()
	for range 5 {
		a.kill(middle)
		a.servedAt(a.nodes()...)
	}
	a.c.Net.Heal()
	a.whole()
	a.judge()
}

// TestElectionsInARingWithADrain: the third is drained, and may not serve. The leaders meet all
// the same, by way of it.
func TestElectionsInARingWithADrain(t *testing.T) {
	full(t)
	a := newQuiet(t, harness.ClusterConfig{Nodes: 3, Network: true})
	middle := a.inRing()
	harness.Must(t, middle.Drain())
	for range 5 {
		a.kill(middle)
		a.servedAt(middle)
	}
}

// inRing cuts the link between the followers, and returns the node that still reaches all.
func (a *arena) inRing() *harness.Node {
	middle := a.leader()
	ends := a.without(middle)
	a.c.Net.Both(ends[0].ID, ends[1].ID, harness.Link{Cut: true})
	return middle
}
