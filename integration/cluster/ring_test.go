package cluster

import (
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/harness"
)

// TestElectionsInARing: two nodes do not reach each other, and the third, which reaches both,
// stops again and again until all have to elect. Whoever is elected in each group, the clients
// of all nodes are served while the link stays cut. If the third is drained, its own at least.
func TestElectionsInARing(t *testing.T) {
	full(t)
	a := newArena(t, harness.ClusterConfig{Nodes: 3, Network: true}, 11)
	middle := a.leader()
	ends := a.without(middle)
	a.c.Net.Both(ends[0].ID, ends[1].ID, harness.Link{Cut: true})
	for range 5 {
		a.pauseNode(middle, 2*time.Second)
		a.servedAt(middle, ends[0], ends[1])
	}
	a.must(middle.Drain(), "drain")
	for range 4 {
		a.pauseNode(middle, 2*time.Second)
		a.servedAt(middle)
	}
	a.c.Net.Heal()
	a.must(middle.Undrain(), "undo the drain")
	a.whole()
	a.judge()
}
