package disks

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// testCorruptFiles corrupts a follower's files with do, restarts it as leader and
// verifies all records.
func testCorruptFiles(t *testing.T, ending string, do func(name string)) {
	t.Helper()
	const records = 700
	a := clustertest.NewBulkCluster(t, records)
	n := a.Follower()
	wait.Above(t, "there is a file "+ending, 0, func() int { return len(clustertest.Files(t, n, ending)) })

	n.Kill()
	for _, name := range clustertest.Files(t, n, ending) {
		do(name)
	}
	a.Must(n.Run(), "start with corrupt files")
	a.WaitHealthy()
	a.ServeFrom(n)
	clustertest.ReadBulk(t, n, records)
	if err := a.Cluster.SameChecksums(clustertest.RecoveryTimeout); err != nil {
		t.Error(err)
	}
}

// A node repairs corrupt segments from its peers and never serves corrupt records.
func TestBitFlipInSegments(t *testing.T) {
	testCorruptFiles(t, ".seg", func(name string) { clustertest.Flip(t, name) })
}

// TestTruncatedSegments: the segments of one node are half as long.
func TestTruncatedSegments(t *testing.T) {
	testCorruptFiles(t, ".seg", func(name string) { harness.Must(t, clustertest.Halve(name)) })
}

// A node with corrupt checkpoints rejoins automatically, and no queue is lost.
func TestCorruptCheckpoints(t *testing.T) {
	const records = 700
	a := clustertest.NewBulkCluster(t, records)

	n := a.Follower()
	wait.Above(t, "there is a checkpoint of the messages", 0, func() int { return len(checkpoints(t, n)) })
	n.Kill()
	for _, name := range clustertest.Files(t, n, ".ckpt") {
		clustertest.Flip(t, name)
	}
	a.Must(n.Run(), "start with corrupt checkpoints")
	hasAll(a, n, records)
	if len(clustertest.QuarantineDirs(t, n)) == 0 && strings.Contains(n.Output(), "set a corrupt checkpoint aside") {
		t.Log("its log still began where no checkpoint is needed")
		return
	}
	rejoined(a, n, records)
}

// checkpoints lists the checkpoint files of a node's data group.
func checkpoints(t *testing.T, n *harness.Node) []string {
	t.Helper()
	return slices.DeleteFunc(clustertest.Files(t, n, ".ckpt"), func(name string) bool { return !strings.Contains(name, "group-") })
}

// A node with corruption in the middle of its WAL rejoins automatically and never leads
// with a gap.
func TestCorruptLog(t *testing.T) {
	const records = 100
	a := clustertest.NewBulkCluster(t, records)
	n := a.Follower()
	n.Kill()
	clustertest.Flip(t, clustertest.Files(t, n, ".wal")[0])
	a.Must(n.Run(), "start with a corrupt log")
	rejoined(a, n, records)
}

// rejoined checks that a node has recovered all records and quarantined its corrupt
// files.
func rejoined(a *clustertest.Fixture, n *harness.Node, records int) {
	a.T.Helper()
	hasAll(a, n, records)
	if aside := clustertest.QuarantineDirs(a.T, n); len(aside) != 1 || len(aside[0]) == 0 {
		a.T.Errorf("set aside: %v", aside)
	}
}

// hasAll checks that a node has all records again, as the others have, and can serve.
func hasAll(a *clustertest.Fixture, n *harness.Node, records int) {
	a.T.Helper()
	a.WaitHealthy()
	a.ServeFrom(n)
	for _, one := range a.Cluster.Nodes {
		clustertest.ReadBulk(a.T, one, records)
	}
	if err := a.Cluster.SameChecksums(clustertest.RecoveryTimeout); err != nil {
		a.T.Error(err)
	}
}

// Each member in turn recovers from a corrupt WAL under load, without losing confirmed
// messages.
func TestCorruptMemberUnderLoad(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := clustertest.NewLoadedCluster(t, harness.ClusterConfig{Nodes: 3}, 22)

	clustertest.ProduceBulk(t, a.Cluster.Nodes, 0, 60)
	for _, n := range slices.Clone(a.Cluster.Nodes) {
		n.Kill()
		clustertest.Flip(t, clustertest.Files(t, n, ".wal")[0])
		a.Must(n.Run(), "start node %d with a corrupt log", n.ID)
		a.WaitHealthy()
		a.Load.WaitProgress(clustertest.RecoveryBound)
		if len(clustertest.QuarantineDirs(t, n)) != 1 {
			t.Errorf("node %d has set nothing aside", n.ID)
		}
	}

	clustertest.ReadBulk(t, a.Leader(), 60)
	a.Verify()
}

// A corrupt member leaves its files untouched and waits until its peers have a quorum.
func TestCorruptMemberWaitsForQuorum(t *testing.T) {
	const records = 100
	a := clustertest.NewBulkCluster(t, records)

	n := a.Follower()
	down := a.Neither(n, a.Leader())
	n.Kill()
	down.Kill()
	clustertest.Flip(t, clustertest.Files(t, n, ".wal")[0])
	ready := make(chan error, 1)
	go func() { ready <- n.Run() }()

	wait.For(t, "the node says that it waits", func() bool {
		log, err := os.ReadFile(n.Logs)
		return err == nil && strings.Contains(string(log), "failed to join the cluster")
	})

	a.Hold(2 * time.Second)
	select {
	case err := <-ready:
		t.Errorf("node did not wait for a quorum: %v", err)
	default:
	}

	if len(clustertest.QuarantineDirs(t, n)) > 0 || len(clustertest.Files(t, n, ".wal")) == 0 {
		t.Error("node moved its files without a quorum")
	}

	a.Must(down.Run(), "start the other one")
	a.Must(<-ready, "start with a corrupt log")
	rejoined(a, n, records)
}

// A node with a wiped data directory cannot rejoin under its old ID.
func TestWipedNode(t *testing.T) {
	a := clustertest.NewBulkCluster(t, 20)
	n := a.Follower()
	n.Kill()
	harness.Must(t, os.RemoveAll(n.Dir))
	harness.Must(t, os.Mkdir(n.Dir, 0o755))
	if err := n.Run(); err == nil || !strings.Contains(err.Error(), "is a member with another data directory") {
		t.Errorf("node %d, whose directory was empty, is not refused: %v", n.ID, err)
	}
	clustertest.ReadBulk(t, a.Leader(), 20)
}

// A copy of a data directory is refused while the original is running.
func TestClonedNode(t *testing.T) {
	a := clustertest.NewBulkCluster(t, 20)
	n := a.Follower()
	code, err := n.Stop()
	if code != 0 || err != nil {
		t.Fatal(code, err)
	}

	twin := a.Cluster.Duplicate(n)
	if out, err := exec.Command("cp", "-a", n.Dir+"/.", twin.Dir).CombinedOutput(); err != nil {
		t.Fatalf("copy: %v: %s", err, out)
	}
	a.Must(n.Run(), "start the original")
	a.WaitHealthy()

	if err := twin.Run(); err == nil || !strings.Contains(err.Error(), "a copied directory cannot be used for another node") {
		t.Errorf("a copy of the directory of node %d, which runs, is not refused: %v", n.ID, err)
	}

	a.WaitHealthy()
	clustertest.ReadBulk(t, n, 20)
}

// Peers detect and refuse a node whose disk was rolled back, so messages confirmed since
// then survive.
func TestOlderImage(t *testing.T) {
	a := clustertest.NewBulkCluster(t, 20)
	n := a.Follower()
	if code, err := n.Stop(); code != 0 || err != nil {
		t.Fatal(code, err)
	}

	image := t.TempDir()
	if out, err := exec.Command("cp", "-a", n.Dir+"/.", image).CombinedOutput(); err != nil {
		t.Fatalf("copy: %v: %s", err, out)
	}
	a.Must(n.Run(), "start")
	a.WaitHealthy()
	leader := a.Leader()
	third := a.Neither(n, leader)
	third.Kill() // only the leader and n get the following records
	clustertest.ProduceBulk(t, []*harness.Node{leader, n}, 20, 40)
	n.Kill()
	harness.Must(t, os.RemoveAll(n.Dir))
	if out, err := exec.Command("cp", "-a", image, n.Dir).CombinedOutput(); err != nil {
		t.Fatalf("copy: %v: %s", err, out)
	}
	_ = n.Run() // the rollback may be detected after startup

	wait.Contains(t, "rollback is detected", "it was rolled back", func() string {
		return n.Output()
	})
	n.ExpectExit()

	<-n.Ended()
	if code, _ := n.Stop(); code != 2 {
		t.Errorf("exit code = %d, want 2", code)
	}

	a.Must(third.Run(), "start the one that was not there")
	clustertest.ReadBulk(t, third, 40)
	n.Removed = true
	a.Must(a.Nodes()[0].RemoveNode(n), "remove the node that was set back")
	a.Cluster.Add()
	a.WaitHealthy()
	clustertest.ReadBulk(t, a.Leader(), 40)
}

// Replacing all three nodes in turn under load loses no messages.
func TestReplaceNode(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := clustertest.NewLoadedCluster(t, harness.ClusterConfig{Nodes: 3}, 7)

	for _, lost := range slices.Clone(a.Cluster.Nodes) {
		lost.Kill()
		lost.Removed = true
		a.Load.WaitProgress(clustertest.RecoveryBound)
		a.Must(a.Nodes()[0].RemoveNode(lost), "remove node %d", lost.ID)
		a.Load.Replace(lost, a.Cluster.Add())
		a.WaitHealthy()
		a.Load.WaitProgress(clustertest.RecoveryBound)
	}
	a.Verify()
}
