package cluster

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/seeds"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// The cluster workload also passes on a single node that is killed repeatedly.
func TestLoadOnOneNode(t *testing.T) {
	clustertest.RequireNemeses(t)
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 1})
	l := clustertest.NewLoad(t, c.Nodes, seeds.Draw(t))

	l.Prepare()
	l.Start()
	for range 3 {
		l.WaitProgress(harness.Timeout)
		wakeup.Sleep(context.Background(), time.Second)
		c.Nodes[0].Kill()
		harness.Must(t, c.Nodes[0].Run())
	}

	l.WaitProgress(harness.Timeout)
	l.Settle(30 * time.Second)
	l.Check()
}

// TestDisksOnOneNode: the nemeses of disks and clocks that one node survives by itself.
func TestDisksOnOneNode(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := clustertest.NewLoadedCluster(t, harness.ClusterConfig{Nodes: 1, Faults: true, ClockSteps: true, LoseUnsynced: true}, 4)
	for _, n := range clustertest.DiskFaults {
		if strings.Contains(n.Name, "leader") || strings.Contains(n.Name, "all") {
			a.Inject(n)
		}
	}
	a.Verify()
}

// TestClientsInANetwork: the clients reach a node through a network of its own,
// whose link to them is slow and lossy for a while.
func TestClientsInANetwork(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := clustertest.NewLoadedCluster(t, harness.ClusterConfig{Nodes: 1, Network: true}, 8)

	a.Inject(clustertest.Nemesis{
		Name: "slow and lossy link to clients",
		Run: func(a *clustertest.Fixture) {
			a.Cluster.Net.Both(0, 1, harness.Link{Delay: 5 * time.Millisecond, Loss: 0.02})
			a.Hold(3 * time.Second)
			a.Cluster.Net.Heal()
		},
	})

	a.Inject(clustertest.Nemesis{
		Name: "clients are cut off",
		Run: func(a *clustertest.Fixture) {
			a.Cluster.Net.Both(0, 1, harness.Link{Cut: true})
			a.Hold(4 * time.Second)
			a.Cluster.Net.Heal()
		},
	})
	a.Verify()
}
