package cluster

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/harness"
)

// A wiped bootstrap node does not create a second cluster, and can rejoin after being
// removed.
func TestWipedBootstrapNode(t *testing.T) {
	a := newBulkCluster(t, 20)
	n := a.c.Nodes[0]
	n.Kill()
	n.Bootstrap = true
	harness.Must(t, os.RemoveAll(n.Dir))
	for range 2 {
		if err := n.Run(); err == nil || !strings.Contains(err.Error(), "is a member with another data directory") {
			t.Fatalf("wiped node was not refused: %v", err)
		}
	}
	harness.Must(t, a.leader().RemoveNode(n))
	harness.Must(t, n.Run())
	a.waitHealthy()
	readBulk(t, n, 20)
}

// A new cluster tolerates a node failure as soon as three nodes are ready. A fourth node
// becomes ready although another one is down.
func TestReadyClusterSurvivesBootstrapNode(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})
	ready := func(n *harness.Node) {
		harness.Wait(t, recoveryTimeout, "the node is ready", func() bool { return n.Get("/health/ready", nil) == nil })
	}
	for _, n := range c.Nodes {
		ready(n)
	}
	c.Nodes[0].Kill()
	confirmed(t, c.Nodes[1:], time.Now())
	fourth := c.Add()
	ready(fourth)
	harness.Wait(t, recoveryTimeout, "/health says the same", func() bool { return fourth.Get("/health", nil) == nil })
}
