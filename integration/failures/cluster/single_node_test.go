package cluster

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// The cluster workload also passes on a single node that is killed repeatedly.
func TestLoadOnOneNode(t *testing.T) {
	requireNemeses(t)
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 1})
	l := newLoad(t, c.Nodes, seed(t))

	l.prepare()
	l.start()
	for range 3 {
		l.waitProgress(harness.Timeout)
		pause(context.Background(), time.Second)
		c.Nodes[0].Kill()
		harness.Must(t, c.Nodes[0].Run())
	}

	l.waitProgress(harness.Timeout)
	l.settle(30 * time.Second)
	l.check()
}

// TestDisksOnOneNode: the nemeses of disks and clocks that one node survives by itself.
func TestDisksOnOneNode(t *testing.T) {
	requireNemeses(t)
	a := newLoadedCluster(t, harness.ClusterConfig{Nodes: 1, Faults: true, LoseUnsynced: true}, 4)
	for _, n := range diskFaults {
		if strings.Contains(n.name, "leader") || strings.Contains(n.name, "all") {
			a.inject(n)
		}
	}
	a.verify()
}

// TestClientsInANetwork: the clients reach a node through a network of its own,
// whose link to them is slow and lossy for a while.
func TestClientsInANetwork(t *testing.T) {
	requireNemeses(t)
	a := newLoadedCluster(t, harness.ClusterConfig{Nodes: 1, Network: true}, 8)

	a.inject(nemesis{"slow and lossy link to clients", func(a *testCluster) {
		a.c.Net.Both(0, 1, harness.Link{Delay: 5 * time.Millisecond, Loss: 0.02})
		a.hold(3 * time.Second)
		a.c.Net.Heal()
	}})

	a.inject(nemesis{"clients are cut off", func(a *testCluster) {
		a.c.Net.Both(0, 1, harness.Link{Cut: true})
		a.hold(4 * time.Second)
		a.c.Net.Heal()
	}})
	a.verify()
}
