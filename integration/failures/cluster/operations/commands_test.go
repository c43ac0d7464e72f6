package operations

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// TestClusterCommands checks the output and exit codes of the cluster commands, and that
// --wait blocks until completion.
func TestClusterCommands(t *testing.T) {
	clustertest.RequireNemeses(t)
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})

	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	want := func(n *harness.Node, line string, code int, text string) {
		t.Helper()
		if out, got := clustertest.Command(t, n, line); got != code || !strings.Contains(out, text) {
			t.Fatalf("trivium %s: exit code %d, want %d with %q\n%s", line, got, code, text, out)
		}
	}

	serves := func(n *harness.Node) {
		t.Helper()
		if leader, err := c.Leader(clustertest.RecoveryTimeout); err != nil || leader != n {
			t.Errorf("node %d is not the leader: %v", n.ID, err)
		}
	}

	first, err := c.Leader(clustertest.RecoveryTimeout)
	harness.Must(t, err)
	second, third := c.Nodes[first.ID%3], c.Nodes[(first.ID+1)%3]
	for _, n := range c.Nodes {
		want(n, "cluster status", 0, " up ")
		want(n, "cluster status -o json", 0, `"state": "leader"`)
	}

	want(second, fmt.Sprintf("cluster drain %d --wait", first.ID), 0, "is drained")
	if s, err := second.Status(); err != nil || !clustertest.Drained(s, first) {
		t.Errorf("after the drain: %+v, %v", s, err)
	}
	want(first, fmt.Sprintf("cluster move 1 %d --wait", first.ID), 1, "node is draining")
	want(third, fmt.Sprintf("cluster drain %d --undo", first.ID), 0, "can become leader again")

	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	for _, n := range []*harness.Node{second, third, first} { // any node accepts the command
		want(third, fmt.Sprintf("cluster move 1 %d --wait", n.ID), 0, "is the leader of data group 1")
		serves(n)
	}

	want(third, "cluster rebalance --wait", 0, "leaders by data group: ")
	second.Kill()
	harness.Must(t, second.Run())
	want(second, "cluster status --wait", 0, " up ")
	want(first, "cluster move 1 9", 1, "")
	want(first, "cluster move one 2", 2, "")
	want(first, "cluster drain 9", 1, "")
	want(first, fmt.Sprintf("cluster remove %d --cancel", third.ID), 0, "stays in the cluster")
	want(third, fmt.Sprintf("cluster remove %d --wait", third.ID), 0, "removed,") // a node can remove itself

	third.Removed = true
	select {
	case <-third.Ended():
	case <-time.After(clustertest.RecoveryTimeout):
		t.Error("a removed node still runs")
	}

	want(third, "cluster status", 3, "")
	want(second, fmt.Sprintf("cluster remove %d", third.ID), 1, "")
	want(second, fmt.Sprintf("cluster remove %d --cancel", third.ID), 1, "not a member")

	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	want(first, fmt.Sprintf("cluster drain %d", second.ID), 1, "would lose its quorum")
	second.Kill()
	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "the last node knows that it is alone", func() bool {
		out, code := clustertest.Command(t, first, "cluster status")
		return code == 1 && strings.Contains(out, "quorum lost")
	})
	want(first, fmt.Sprintf("cluster remove %d", second.ID), 1, "")
}

// A transfer to a hung node is refused without interrupting clients.
func TestMoveToANodeThatHangs(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := clustertest.NewLoadedCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1}, 1)

	leader, hung := a.Leader(), a.Follower()
	harness.Must(t, hung.Pause())
	if out, code := clustertest.Command(t, leader, fmt.Sprint("cluster move 1 ", hung.ID)); code != 1 {
		t.Errorf("exit code %d: %s", code, out)
	}
	if took := clustertest.Confirmed(t, []*harness.Node{leader}, time.Now()); took > clustertest.FailoverTime {
		t.Errorf("a client has waited %v", took)
	}

	harness.Must(t, hung.Continue())
	a.WaitHealthy()
	a.Verify()
}

// A killed leader can be removed through a node that still considers it the leader.
func TestRemoveRightAfterAKill(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3})
	gone, asked := a.Leader(), a.Follower()
	gone.Kill()
	gone.Removed = true
	harness.Must(t, asked.RemoveNode(gone))
	a.WaitAvailable(asked)
}

// A node that is removed while running exits with code 2, which marks a permanent error.
func TestRemovedNodeStops(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})
	leader, err := c.Leader(clustertest.RecoveryTimeout)
	harness.Must(t, err)
	gone := c.Nodes[0]
	if gone == leader {
		gone = c.Nodes[1]
	}
	harness.Must(t, leader.RemoveNode(gone))
	select {
	case <-gone.Ended():
	case <-time.After(clustertest.RecoveryTimeout):
		t.Fatal("the removed node still runs")
	}

	if code, err := gone.Stop(); code != 2 || err != nil {
		t.Errorf("exit code %d, %v", code, err)
	}
}
