package backup

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// point is a backup and what was confirmed before it began.
type point struct {
	dir  string
	want counts
}

// splitCluster returns three nodes with the workload in one data group.
func splitCluster(t *testing.T) (*harness.Cluster, *workload) {
	t.Helper()
	cluster := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Guest: true})
	must(t, cluster.WaitHealthy(3*harness.Timeout))
	prepare(t, cluster.Nodes[0].Addresses)
	c := startWorkload(t, cluster.Nodes[0].Addresses)
	c.reach(t, 20)
	return cluster, c
}

func killAll(cluster *harness.Cluster) {
	for _, n := range cluster.Nodes {
		n.Kill()
		n.Removed = true
	}
}

func checkBackups(t *testing.T, points []point) {
	t.Helper()
	for _, p := range points {
		b := restored(t, p.dir)
		checkState(t, b.Addresses, p.want)
		b.Kill()
	}
}

// Backups that begin before, during and after splits have all confirmed messages.
func TestBackupsAcrossSplits(t *testing.T) {
	cluster, c := splitCluster(t)
	var points []point
	backUp := func(n *harness.Node) {
		want := c.confirmed()
		points = append(points, point{backupOf(t, n.HTTP), want})
	}

	backUp(cluster.Nodes[0])
	for i, name := range []string{queue, topic} {
		done := make(chan error, 1)
		n := cluster.Nodes[i]
		begun := func() int { return strings.Count(n.Output(), "backup started") }
		before := begun()
		go func() {
			for tick := time.Tick(time.Millisecond); begun() == before && t.Context().Err() == nil; {
				<-tick
			}
			_, err := cluster.Nodes[0].Isolate(name)
			done <- err
		}()

		backUp(n)
		must(t, <-done)
		c.reach(t, 5)
	}

	backUp(cluster.Nodes[2])
	c.shutdown()
	killAll(cluster)
	checkBackups(t, points)
}

// The survivor of a cluster that was lost in the middle of a split has all confirmed messages.
func TestForceNewClusterDuringASplit(t *testing.T) {
	cluster, c := splitCluster(t)
	c.shutdown()
	must(t, cluster.SameChecksums(harness.Timeout))
	left, err := cluster.GroupLeader(harness.HomeGroup, harness.Timeout)
	must(t, err)
	var asking sync.WaitGroup
	asking.Go(func() { _, _ = left.Isolate(queue) }) // the kill ends the call

	awaitFile(t, filepath.Join(left.Dir, "group-2"))
	left.Kill()
	killAll(cluster)
	asking.Wait()
	expectOutput(t, 0, []string{"recover", "--data", left.Dir, "--force-new-cluster", "--yes"}, "is now the only member")

	left.Removed = false
	must(t, left.Run())
	must(t, cluster.WaitHealthy(3*harness.Timeout))
	checkState(t, left.Addresses, c.confirmed())
	if group, err := left.QueueGroup(queue); group != 2 || err != nil {
		t.Errorf("the queue is in data group %d, %v; want 2", group, err)
	}
}

// awaitFile returns within a millisecond after a file appears, which is sooner than wait.For.
func awaitFile(t *testing.T, name string) {
	t.Helper()
	tick, timeout := time.Tick(time.Millisecond), time.After(3*harness.Timeout)
	for _, err := os.Stat(name); err != nil; _, err = os.Stat(name) {
		select {
		case <-tick:
		case <-timeout:
			t.Fatalf("timed out waiting for %s", name)
		}
	}
}

// A backup of a cluster whose group IDs have a gap restores, and the restored node splits again.
func TestBackupAfterADeletedGroup(t *testing.T) {
	if os.Getenv("TEST_NEMESES") == "" {
		t.Skip("make test-cluster runs this, because a group is deleted only after it has been empty for some time")
	}
	cluster, c := splitCluster(t)
	first := cluster.Nodes[0]
	_, ch := first.DialAMQP(t)
	harness.Declare(t, ch, "brief")
	deleted, err := first.Isolate("brief")
	must(t, err)
	last, err := first.Isolate(queue)
	must(t, err)
	c.shutdown()
	_, err = ch.QueueDelete("brief", false, false, false)
	must(t, err)

	wait.For(wait.Within(t, 12*harness.Timeout), fmt.Sprint("the deletion of data group ", deleted), func() bool {
		s, err := first.Status()
		return err == nil && !slices.ContainsFunc(s.Groups, func(g harness.StatusGroup) bool {
			return g.Group == deleted && g.Ready
		})
	})

	from := backupOf(t, first.HTTP)
	killAll(cluster)
	checkBackups(t, []point{{from, c.confirmed()}})

	first.Dir, first.Removed = t.TempDir(), false
	expectOutput(t, 0, []string{"restore", "--from", from, "--data", first.Dir, "--node-id", "1"}, "in the new cluster")
	must(t, first.Run())
	if next, err := first.Isolate(topic); next != last+1 || err != nil {
		t.Errorf("the next split after the restore makes data group %d, %v; want %d", next, err, last+1)
	}
	checkState(t, first.Addresses, c.confirmed())
}
