package cluster

import (
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// With one link cut, all nodes stay available after repeated elections. During a failover, an exclusive consumer may get
// a 403 although the queue has no other consumer.
func TestElectionsInARing(t *testing.T) {
	requireNemeses(t)
	a := newLoadedCluster(t, harness.ClusterConfig{Nodes: 3, Network: true}, 11)

	middle := a.inRing()
	firstKill := time.Now()
	for range 5 {
		a.kill(middle)
		a.waitAvailable(a.nodes()...)
	}

	a.c.Net.Heal()
	a.waitHealthy()
	a.l.objects.FailedOver(firstKill)
	a.verify()
}

// The only fully connected node serves its clients even if it is drained.
func TestElectionsInARingWithADrain(t *testing.T) {
	requireNemeses(t)
	a := newIdleCluster(t, harness.ClusterConfig{Nodes: 3, Network: true})
	middle := a.inRing()
	harness.Must(t, middle.Drain())
	for range 5 {
		a.kill(middle)
		a.waitAvailable(middle)
	}
}

// A node that reaches the leaders serves its clients even if no node reaches all others.
func TestElectionsInARingOfFour(t *testing.T) {
	requireNemeses(t)
	a := newIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Network: true})

	middle := a.leader()
	ends := a.without(middle)
	learner := a.c.Add()
	for range 8 { // in some of the elections each end gets a group
		wait.NoError(wait.Within(t, recoveryTimeout), "the middle one leads", func() error { return middle.Lead() })
		a.waitAvailable(a.nodes()...)
		pause(t.Context(), 2*time.Second) // the logs of the ends become equal
		a.c.Net.Both(ends[0].ID, ends[1].ID, harness.Link{Cut: true})
		a.c.Net.Both(middle.ID, learner.ID, harness.Link{Cut: true})
		harness.Must(t, middle.Pause())
		pause(t.Context(), 2*time.Second)
		harness.Must(t, middle.Continue())
		a.waitAvailable(middle)
		a.c.Net.Heal()
	}
}

// inRing cuts the link between the followers, and returns the node that still reaches all.
func (a *testCluster) inRing() *harness.Node {
	middle := a.leader()
	ends := a.without(middle)
	a.c.Net.Both(ends[0].ID, ends[1].ID, harness.Link{Cut: true})
	return middle
}
