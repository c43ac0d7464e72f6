package cluster

import (
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// A node with other settings is reported and does not change the cluster, even as the catalog
// leader. The operator changes them with a command.
func TestClusterSettingsLiveInTheCatalog(t *testing.T) {
	a := newIdleCluster(t, harness.ClusterConfig{Nodes: 2})
	first := a.c.Nodes[0]
	odd := a.c.Add("--cluster-data-groups", "8", "--cluster-heartbeat", "3s", "--backlog-age", "1h")
	a.waitHealthy()
	a.must(odd.LeadGroup(harness.CatalogGroup), "move the catalog to the new node")
	for _, text := range []string{
		"cluster.data_groups is configured as 8, which is ignored: the cluster has 0",
		"cluster.heartbeat is configured as 3s, which is ignored: the cluster has 500ms",
		"backlog.age is 1h",
	} {
		wantCommand(t, first, "cluster status", 0, "settings mismatch on node 3: "+text)
		wait.Contains(wait.Within(t, recoveryTimeout), "node 3 logs: "+text, text, func() string { return odd.Output() })
	}

	wantMismatches := func(n *harness.Node, want float64) {
		t.Helper()
		wait.Equal(wait.Within(t, recoveryTimeout), "the metric counts the mismatches", want, func() float64 {
			return n.Metric(t, "trivium_cluster_settings_mismatches")
		})
	}

	wantMismatches(odd, 3) // it runs with the cluster's heartbeat
	wantMismatches(first, 0)

	wantCommand(t, first, "cluster set data_groups 2", 1, "the cluster has 3 data groups")
	wantCommand(t, first, "cluster set replication_factor 4", 1, "want 3 or 5")
	wantCommand(t, first, "cluster set listen off", 1, "not a cluster-wide setting")
	wantCommand(t, first, "cluster set data_groups 4", 0, "cluster.data_groups is 4")
	wait.For(wait.Within(t, recoveryTimeout), "the cluster has four data groups", func() bool {
		s, err := first.Status()
		return err == nil && len(s.Groups) == 5
	})

	wantCommand(t, first, "cluster set heartbeat 700ms", 0, "restart")
	wantCommand(t, first, "cluster settings", 0, "700ms")
	wantCommand(t, first, "cluster status", 0, "node 1: cluster.heartbeat is 500ms until the node restarts")
	wantMismatches(first, 1)

	first.Kill()
	a.must(first.Run(), "restart node 1")
	a.waitHealthy()
	if out, _ := command(t, first, "cluster status"); strings.Contains(out, "mismatch on node 1") {
		t.Errorf("status after the restart = %s, want no mismatch on node 1", out)
	}
}
