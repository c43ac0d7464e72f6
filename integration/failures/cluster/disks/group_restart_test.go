package disks

import (
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// Three of six nodes are lost, with all replicas of a group. After the group is given up, two of them can be
// removed and backups work again. The third returns, and does not bring the old messages back.
func TestGiveUpDataGroupWithoutReplicas(t *testing.T) {
	slow.Skip(t)
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 6})

	var before harness.Status
	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "each node has three replicas, and the catalog five voters", func() bool {
		var err error
		before, err = a.Cluster.Nodes[0].Status()
		return err == nil && len(before.Groups) == 7 && len(before.Groups[0].Voters) == 5 &&
			!slices.ContainsFunc(before.Nodes, func(n harness.StatusNode) bool { return len(n.Replicas) != 4 })
	})
	a.WaitHealthy()

	sparesCatalog := func(node string) bool { return !slices.Contains(before.Groups[0].Voters, node) }
	group := before.Groups[1]
	for _, g := range before.Groups[1:] {
		if slices.ContainsFunc(g.Voters, sparesCatalog) {
			group = g
		}
	}

	var lost []*harness.Node
	var other *harness.Node
	for _, n := range a.Cluster.Nodes {
		if slices.Contains(group.Voters, strconv.Itoa(n.ID)) {
			lost = append(lost, n)
		} else {
			other = n
		}
	}

	queue := a.DeclareSpread(other, "q", 6)[group.Group][0]
	clustertest.PublishBody(t, other, "before", queue)
	force := fmt.Sprint("cluster force-quorum ", group.Group)
	clustertest.WantCommand(t, other, force+" --accept-loss --start-empty", 1, "has a quorum")

	for _, n := range lost {
		n.Kill()
	}
	wait.NoError(wait.Within(t, clustertest.RecoveryTimeout), "the command lists what would be lost", func() error {
		out, code := clustertest.Command(t, other, force+" --accept-loss")
		if want := fmt.Sprintf("the queues: %q in tenant \"/\"\n", queue); code != 1 || !strings.Contains(out, want) {
			return fmt.Errorf("got exit code %d and output %q, want 1 and %q", code, out, want)
		}
		return nil
	})
	clustertest.WantCommand(t, other, force+" --start-empty", 1, "--accept-loss")
	clustertest.WantCommand(t, other, force+" --accept-loss --start-empty", 0, "has started empty")

	clustertest.PublishBody(t, other, "after", queue)
	after, err := other.Status()
	a.Must(err, "read the status")
	if got := after.Groups[group.Group].Term; got < group.Term+10_000 {
		t.Errorf("term of the group = %d, want it far ahead of %d", got, group.Term)
	}

	for _, g := range before.Groups[1:] {
		line := fmt.Sprintf("cluster force-quorum %d --accept-loss", g.Group)
		if g.Group != group.Group && slices.Equal(g.Voters, group.Voters) {
			t.Logf("data group %d has lost all its replicas too", g.Group)
			line += " --start-empty"
		}

		// A leader that has just lost its followers still reports a quorum, until it steps down.
		left := slices.DeleteFunc(slices.Clone(g.Voters), func(node string) bool { return slices.Contains(group.Voters, node) })
		hasQuorum := g.Group == group.Group || len(left) >= 2
		wait.NoError(wait.Within(t, clustertest.RecoveryTimeout), line, func() error {
			out, code := clustertest.Command(t, other, line)
			if code == 0 || (hasQuorum && strings.Contains(out, "has a quorum")) {
				return nil
			}
			return fmt.Errorf("got exit code %d and output %q, want a group with a quorum", code, out)
		})
	}

	for _, n := range lost[1:] {
		wait.For(wait.Within(t, clustertest.RecoveryTimeout), "the lost node is removed", func() bool {
			_, code := clustertest.Command(t, other, fmt.Sprintf("cluster remove %d --force", n.ID))
			return code == 0
		})
		n.Removed = true
	}
	clustertest.WantCommand(t, other, "backup --to "+filepath.Join(t.TempDir(), "backup"), 0)

	a.Must(lost[0].Run(), "start a lost node")
	a.WaitHealthy()
	a.Must(a.Cluster.SameChecksums(clustertest.RecoveryTimeout), "compare the replicas")
	clustertest.WantBodies(t, lost[0], queue, "after")
}
