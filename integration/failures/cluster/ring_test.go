package cluster

import (
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// With one link cut, all nodes stay available after repeated elections. During a failover, an exclusive consumer may get
// a 403 although the queue has no other consumer.
func TestElectionsInARing(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := clustertest.NewLoadedCluster(t, harness.ClusterConfig{Nodes: 3, Network: true}, 11)

	middle := inRing(a)
	firstKill := time.Now()
	for range 5 {
		a.Kill(middle)
		a.WaitAvailable(a.Nodes()...)
	}

	a.Cluster.Net.Heal()
	a.WaitHealthy()
	a.Load.Objects.FailedOver(firstKill)
	a.Verify()
}

// The only fully connected node serves its clients even if it is drained.
func TestElectionsInARingWithADrain(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, Network: true})
	middle := inRing(a)
	harness.Must(t, middle.Drain())
	for range 5 {
		a.Kill(middle)
		a.WaitAvailable(middle)
	}
}

// A node that reaches the leaders serves its clients even if no node reaches all others.
func TestElectionsInARingOfFour(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Network: true})

	middle := a.Leader()
	ends := a.Without(middle)
	learner := a.Cluster.Add()
	for range 8 { // in some of the elections each end gets a group
		wait.NoError(wait.Within(t, clustertest.RecoveryTimeout), "the middle one leads", func() error { return middle.Lead() })
		a.WaitAvailable(a.Nodes()...)
		wakeup.Sleep(t.Context(), 2*time.Second) // the logs of the ends become equal
		a.Cluster.Net.Both(ends[0].ID, ends[1].ID, harness.Link{Cut: true})
		a.Cluster.Net.Both(middle.ID, learner.ID, harness.Link{Cut: true})
		harness.Must(t, middle.Pause())
		wakeup.Sleep(t.Context(), 2*time.Second)
		harness.Must(t, middle.Continue())
		a.WaitAvailable(middle)
		a.Cluster.Net.Heal()
	}
}

// inRing cuts the link between the followers, and returns the node that still reaches all.
func inRing(a *clustertest.Fixture) *harness.Node {
	middle := a.Leader()
	ends := a.Without(middle)
	a.Cluster.Net.Both(ends[0].ID, ends[1].ID, harness.Link{Cut: true})
	return middle
}
