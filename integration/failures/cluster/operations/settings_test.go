package operations

import (
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// A node with other settings is reported and does not change the cluster, even as the catalog
// leader. The operator changes them with a command.
func TestClusterSettingsLiveInTheCatalog(t *testing.T) {
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 2})
	first := a.Cluster.Nodes[0]
	odd := a.Cluster.Add("--cluster-data-groups", "8", "--cluster-heartbeat", "3s", "--mqtt-max-backlog-age", "1h")
	a.WaitHealthy()
	a.Must(odd.LeadGroup(harness.CatalogGroup), "move the catalog to the new node")
	for _, text := range []string{
		"cluster.data_groups is configured as 8, which is ignored: the cluster has 0",
		"cluster.heartbeat is configured as 3s, which is ignored: the cluster has 500ms",
		"mqtt.max_backlog_age is 1h",
	} {
		clustertest.WantCommand(t, first, "cluster status", 0, "settings mismatch on node 3: "+text)
		wait.Contains(wait.Within(t, clustertest.RecoveryTimeout), "node 3 logs: "+text, text, func() string { return odd.Output() })
	}

	wantMismatches := func(n *harness.Node, want float64) {
		t.Helper()
		wait.Equal(wait.Within(t, clustertest.RecoveryTimeout), "the metric counts the mismatches", want, func() float64 {
			return n.Metric(t, "trivium_cluster_settings_mismatches")
		})
	}

	wantMismatches(odd, 3) // it runs with the cluster's heartbeat
	wantMismatches(first, 0)

	clustertest.WantCommand(t, first, "cluster set data_groups 2", 1, "the cluster has 3 data groups")
	clustertest.WantCommand(t, first, "cluster set replication_factor 4", 1, "want 3 or 5")
	clustertest.WantCommand(t, first, "cluster set listen off", 1, "not a cluster-wide setting")
	clustertest.WantCommand(t, first, "cluster set data_groups 4", 0, "cluster.data_groups is 4")
	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "the cluster has four data groups", func() bool {
		s, err := first.Status()
		return err == nil && len(s.Groups) == 5
	})

	clustertest.WantCommand(t, first, "cluster set heartbeat 700ms", 0, "restart")
	clustertest.WantCommand(t, first, "cluster settings", 0, "700ms")
	clustertest.WantCommand(t, first, "cluster status", 0, "node 1: cluster.heartbeat is 500ms until the node restarts")
	wantMismatches(first, 1)

	first.Kill()
	a.Must(first.Run(), "restart node 1")
	a.WaitHealthy()
	if out, _ := clustertest.Command(t, first, "cluster status"); strings.Contains(out, "mismatch on node 1") {
		t.Errorf("status after the restart = %s, want no mismatch on node 1", out)
	}
}
