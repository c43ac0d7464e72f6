package cluster

import (
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/ledger"
)

// One filled node grows to three and six and shrinks to three. Its clients see no error, loss or repeat,
// and each time the nodes end up with about equal loads.
func TestFilledNodeGrowsAndShrinks(t *testing.T) {
	requireNemeses(t)
	g := ledger.StartGrowth(t)
	for _, step := range []struct {
		nodes int
		most  float64
	}{{3, 0.5}, {6, 0.25}, {3, 0.5}} {
		begun := time.Now()
		shares := ledger.LargestShares(g.Resize(step.nodes))
		t.Logf("%d nodes are at rest after %v; the busiest has %.2f", step.nodes, time.Since(begun).Round(time.Second), shares)
		for kind, share := range shares {
			if share > step.most {
				t.Errorf("one of %d nodes has %.0f %% of the %s, want at most %.0f %%", step.nodes, 100*share, kind, 100*step.most)
			}
		}
	}
	a := &testCluster{t: t, c: g.Cluster}
	a.checkLedger(g.Ledger, true)
	g.Check(g.Cluster.Nodes[1])
}
