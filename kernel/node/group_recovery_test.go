package node

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/node/backup"
	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// TestRecoveredGroupIsAnOrdinaryGroup checks that after the recovery of a group the lost nodes can
// be removed, and that a backup and a forced new cluster have its data and can grow.
func TestRecoveredGroupIsAnOrdinaryGroup(t *testing.T) {
	c := startCluster(t, 5, Cluster{DataGroups: 1})
	c.awaitBalanced(1)
	wait.NoError(t, "the cluster settles", func() error {
		if voters := c.nodes[4].Cluster.Status().Groups[0].Voters; len(voters) != 5 {
			return fmt.Errorf("the catalog has the voters %v, want five", voters)
		}
		return nil
	})

	put(t, c.nodes, 1, "before")
	wantKey(t, c.nodes, 1, "before")
	c.stop(0)
	c.stop(1)
	wait.NoError(t, "the cluster settles", func() error {
		from, err := c.nodes[4].Cluster.Recover(t.Context(), 1, true, false)
		if err == nil && from.Node != "3" {
			t.Errorf("the group continues from node %s, want 3", from.Node)
		}
		return err
	})
	c.awaitBalanced(1)

	put(t, c.running(), 1, "after")
	wantKey(t, c.running(), 1, "after")
	for _, id := range []string{"1", "2"} {
		wait.NoError(t, "the cluster settles", func() error {
			_, err := c.nodes[4].Cluster.Remove(t.Context(), id, false, nil)
			if kernel.CodeOf(err) == kernel.CodeNotFound {
				return nil
			}
			return fmt.Errorf("node %s is still a member; last error: %v", id, err)
		})
	}

	to, restored := filepath.Join(t.TempDir(), "backup"), t.TempDir()
	if _, err := c.nodes[4].Backup(t.Context(), backup.Request{Dir: to}); err != nil {
		t.Fatal(err)
	}
	if _, _, err := backup.Restore(t.Context(), backup.FromPath(vfs.OS(), to),
		backup.Target{FS: vfs.OS(), Dir: restored, NodeID: "1"}); err != nil {
		t.Fatal(err)
	}

	for i := 2; i < 5; i++ {
		c.stop(i)
	}
	forced := c.configs[4].DataDir
	if _, err := datadir.ForceNewCluster(vfs.OS(), forced, false, time.Now()); err != nil {
		t.Fatal(err)
	}
	for id, dir := range map[string]string{"1": restored, "5": forced} {
		cfg := testConfig(t, id, dir)
		cfg.Cluster = Cluster{Listen: ports.Address(t), DataGroups: 1, Heartbeat: 500 * time.Millisecond}
		next := &testCluster{t: t, settings: c.settings, configs: []Config{cfg}, nodes: []*Node{openNode(t, cfg)}}
		next.add()
		if slices.ContainsFunc(next.nodes, func(n *Node) bool { return len(n.Replicas()) != 1 }) {
			t.Errorf("a node of the new cluster from node %s has no replica", id)
		}
		wantKey(t, next.nodes, 1, "before")
		wantKey(t, next.nodes, 1, "after")
	}
}
