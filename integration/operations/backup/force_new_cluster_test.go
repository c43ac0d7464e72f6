package backup

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// lostMajority returns a cluster in which only node 3 remains, stopped, with all
// confirmed messages.
func lostMajority(t *testing.T) (cluster *harness.Cluster, left *harness.Node, want counts) {
	t.Helper()
	cluster = harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})

	must(t, cluster.WaitHealthy(3*harness.Timeout))
	guest(t, cluster.Nodes[0])
	prepare(t, cluster.Nodes[0].Addresses)
	c := startWorkload(t, cluster.Nodes[0].Addresses)
	c.reach(t, 200)
	c.shutdown()
	must(t, cluster.SameChecksums(harness.Timeout)) // node 3 has it all
	for _, n := range cluster.Nodes {
		n.Kill()
		n.Removed = n.ID != 3
	}
	return cluster, cluster.Nodes[2], c.confirmed()
}

// guest creates the workload's user.
func guest(t *testing.T, n *harness.Node) {
	t.Helper()
	for _, args := range [][]string{
		{"user", "add", "guest", "guest", "--tags", "administrator"},
		{"permission", "set", "guest", ".*", ".*", ".*"},
	} {
		expectOutput(t, 0, append(args, "--url", "http://"+n.HTTP,
			"--user", harness.ClusterUser, "--password", harness.ClusterPassword))
	}
}

// After two of three nodes are lost, the survivor forms a new cluster with its data. Old
// members are refused and a new node can join.
func TestForceNewCluster(t *testing.T) {
	cluster, left, want := lostMajority(t)
	expectOutput(t, 2, []string{"recover", "--data", left.Dir, "--force-new-cluster"}, "--yes")
	expectOutput(t, 2, []string{"recover", "--data", left.Dir, "--force-new-cluster", "--check"}, "--force-new-cluster")

	out := expectOutput(t, 0, []string{"recover", "--data", left.Dir, "--force-new-cluster", "--yes"},
		"node 3 is now the only member of the new cluster", "are lost", "Never start the other nodes")
	if !strings.Contains(out, "with nodes 1, 2-") {
		t.Errorf("the others are not named:\n%s", out)
	}
	expectOutput(t, 2, []string{"recover", "--data", left.Dir, "--force-new-cluster", "--yes"}, "already")

	must(t, left.Run())
	checkState(t, left.Addresses, want)
	old := cluster.Nodes[0]
	if err := old.Run(); err == nil || !strings.Contains(err.Error(), "belongs to cluster") {
		t.Errorf("former member was not refused: %v", err)
	}

	fresh := cluster.Add()
	must(t, cluster.WaitHealthy(3*harness.Timeout))
	must(t, cluster.SameChecksums(harness.Timeout))
	_, ch := fresh.DialAMQP(t)
	harness.Declare(t, ch, "new")
	code, err := left.Stop()

	if code != 0 || err != nil {
		t.Errorf("exit code %d, %v", code, err)
	}

	must(t, left.Run())
	must(t, cluster.WaitHealthy(3*harness.Timeout))
}

// New members replay the former cluster's history, in which the survivor had another incarnation.
// That must not make them refuse the survivor, which would stop it.
func TestSurvivorKeepsRunningWhileNewMembersReplayItsHistory(t *testing.T) {
	cluster := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})
	must(t, cluster.WaitHealthy(3*harness.Timeout))
	for _, n := range cluster.Nodes {
		n.Kill()
	}
	survivor, lost := cluster.Nodes[0], cluster.Nodes[1:]
	for _, n := range lost {
		must(t, os.RemoveAll(n.Dir))
	}

	expectOutput(t, 0, []string{"recover", "--data", survivor.Dir, "--force-new-cluster", "--yes"}, "is now the only member")
	must(t, survivor.Run())
	must(t, cluster.RunAll(lost...))

	must(t, cluster.WaitHealthy(3*harness.Timeout))
}

// On request, a survivor with a corrupt log continues with the entries before the
// corruption.
func TestForceNewClusterWithCorruption(t *testing.T) {
	_, left, _ := lostMajority(t)
	log := filepath.Join(left.Dir, "wal", "0000000000000001.wal")
	data, err := os.ReadFile(log)
	must(t, err)
	at := bytes.LastIndex(data, body(150)) // of the protocol that is the slowest
	if at < 0 {
		t.Fatal("message 150 is not in the log")
	}

	data[at] ^= 1
	must(t, os.WriteFile(log, data, 0o600))
	expectOutput(t, 1, []string{"recover", "--data", left.Dir, "--force-new-cluster", "--yes"}, "corrupt", "--accept-loss")
	expectOutput(t, 0, []string{
		"recover", "--data", left.Dir, "--force-new-cluster", "--accept-loss", "--yes",
	}, "corrupt at", "messages and sessions of data group", "lost+", "is now the only member")

	must(t, left.Run())
	checkState(t, left.Addresses, counts{150, 150, 150})
}

// Forcing a new cluster leaves a single node unchanged.
func TestForceNewClusterOnSingleNode(t *testing.T) {
	b := harness.Start(t)
	prepare(t, b.Addresses)
	c := startWorkload(t, b.Addresses)
	c.reach(t, 20)
	c.shutdown()
	expectOutput(t, 2, []string{"recover", "--data", b.Dir, "--force-new-cluster", "--yes"}, "in use")

	b.Stop()
	expectOutput(t, 2, []string{"recover", "--data", b.Dir, "--force-new-cluster", "--yes"}, "already")
	b.Run()
	checkState(t, b.Addresses, c.confirmed())
}

// A backup from any member has all confirmed messages and can bootstrap a new cluster.
func TestBackupOfAnyMember(t *testing.T) {
	cluster := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})
	must(t, cluster.WaitHealthy(3*harness.Timeout))
	guest(t, cluster.Nodes[0])
	prepare(t, cluster.Nodes[0].Addresses)
	c := startWorkload(t, cluster.Nodes[0].Addresses)
	var backups []string
	var confirmed []counts
	for _, n := range cluster.Nodes {
		confirmed = append(confirmed, c.reach(t, 100))
		backups = append(backups, backupOf(t, n.HTTP))
	}

	c.reach(t, 20)
	c.shutdown()
	for _, n := range cluster.Nodes {
		n.Kill()
		n.Removed = true
	}

	for i, from := range backups[:2] {
		b := restored(t, from)
		checkState(t, b.Addresses, confirmed[i])
		b.Kill()
	}

	first := cluster.Nodes[0]
	first.Dir, first.Removed = filepath.Join(t.TempDir(), "data"), false
	expectOutput(t, 0, []string{"restore", "--from", backups[2], "--data", first.Dir, "--node-id", "1"}, "in the new cluster")

	must(t, first.Run())
	cluster.Add()
	must(t, cluster.WaitHealthy(3*harness.Timeout))
	must(t, cluster.SameChecksums(harness.Timeout))
	checkState(t, first.Addresses, confirmed[2])
}
