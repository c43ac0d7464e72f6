package cluster

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/harness"
)

// TestRow12WipedFounder: the first node, which was never told whom to join, loses its disk and
// is started as ever. It founds no second cluster, however often it is started, and is a member
// again once it has been removed.
func TestRow12WipedFounder(t *testing.T) {
	a := quiet(t, 20)
	n := a.c.Nodes[0]
	n.Kill()
	n.Bootstrap = true
	harness.Must(t, os.RemoveAll(n.Dir))
	for range 2 {
		if err := n.Run(); err == nil || !strings.Contains(err.Error(), "is a member with another data directory") {
			t.Fatalf("it is not refused: %v", err)
		}
	}
	harness.Must(t, a.leader().RemoveNode(n))
	harness.Must(t, n.Run())
	a.whole()
	readBulk(t, n, 20)
}

// TestReadyNodesOutlastTheFirst: as soon as three new nodes have said that they are ready any
// of them may be lost. A fourth is ready without a vote.
func TestReadyNodesOutlastTheFirst(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})
	ready := func(n *harness.Node) {
		harness.Wait(t, healed, "the node is ready", func() bool { return n.Get("/health/ready", nil) == nil })
	}
	for _, n := range c.Nodes {
		ready(n)
	}
	c.Nodes[0].Kill()
	confirmed(t, c.Nodes[1:], time.Now())
	fourth := c.Add()
	ready(fourth)
	harness.Wait(t, healed, "/health says the same", func() bool { return fourth.Get("/health", nil) == nil })
}
