package cluster

import (
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/harness"
)

// A node that is removed while running exits with code 2, which marks a permanent error.
func TestRemovedNodeStops(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})
	leader, err := c.Leader(healed)
	harness.Must(t, err)
	gone := c.Nodes[0]
	if gone == leader {
		gone = c.Nodes[1]
	}
	harness.Must(t, leader.RemoveNode(gone))
	select {
	case <-gone.Ended():
	case <-time.After(healed):
		t.Fatal("the removed node still runs")
	}
	if code, err := gone.Stop(); code != 2 || err != nil {
		t.Errorf("exit code %d, %v", code, err)
	}
}
