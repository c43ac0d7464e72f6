package cluster

import (
	"testing"
	"time"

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

// TestElectionsInARingOfFour: each node reaches two others, so none reaches more than a leader
// does. Two leaders that do not reach each other meet all the same.
func TestElectionsInARingOfFour(t *testing.T) {
	full(t)
	a := newQuiet(t, harness.ClusterConfig{Nodes: 3, Network: true})
	middle := a.leader()
	ends := a.without(middle)
	learner := a.c.Add()
	for range 8 { // in some of the elections each end gets a group
		harness.Wait(t, healed, "the middle one leads", func() bool { return middle.Lead() == nil })
		a.servedAt(a.nodes()...)
		pause(t.Context(), 2*time.Second) // the logs of the ends become equal
		a.c.Net.Both(ends[0].ID, ends[1].ID, harness.Link{Cut: true})
		a.c.Net.Both(middle.ID, learner.ID, harness.Link{Cut: true})
		harness.Must(t, middle.Pause())
		pause(t.Context(), 2*time.Second)
		harness.Must(t, middle.Continue())
		a.servedAt(middle)
		a.c.Net.Heal()
	}
}

// inRing cuts the link between the followers, and returns the node that still reaches all.
func (a *arena) inRing() *harness.Node {
	middle := a.leader()
	ends := a.without(middle)
	a.c.Net.Both(ends[0].ID, ends[1].ID, harness.Link{Cut: true})
	return middle
}
