package operations

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/codebase/mutants"
	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// behind is enough bulk records to make a stopped node catch up from a checkpoint.
const behind = 400

// TestUpgrade runs this program and a next release, which has one more command and one more stored
// field: integration/codebase/mutants/patches/next-version.txt.
func TestUpgrade(t *testing.T) {
	clustertest.RequireNemeses(t)
	present, next := harness.Binary(t), mutants.Broker(t, "next-version", "skip-version-gate")
	for name, test := range map[string]func(t *testing.T, present, next string){
		"rolling":      testRollingUpgrade,
		"node is down": testFinalizeWithNodeDown,
		"single node":  testSingleNodeUpgrade,
		"standby":      testUpgradeWithStandby,
		"new cluster":  testNewClusterOfNextRelease,
		"without gate": testUngatedCommandStopsNode,
	} {
		t.Run(name, func(t *testing.T) { test(t, present, next) })
	}
}

// Under load on all three protocols, three nodes are upgraded in turn, one is rolled back and upgraded
// again, and the upgrade is finalized. Nothing confirmed is lost, and no job of a running node is repeated.
func testRollingUpgrade(t *testing.T, present, next string) {
	a := clustertest.NewLoadedCluster(t, harness.ClusterConfig{Nodes: 3}, 21)
	step := func(name string, restarted *harness.Node, change func()) { upgradeStep(a, name, restarted, change) }

	first := a.Cluster.Nodes[0]
	for i, n := range a.Cluster.Nodes {
		step(fmt.Sprint("upgrade ", n.ID), n, func() { change(a, n, next) })
		if i < len(a.Cluster.Nodes)-1 {
			clustertest.WantCommand(t, n, "cluster finalize", 1, "not all nodes support cluster version 4")
		}
	}

	wait.Contains(wait.Within(t, clustertest.RecoveryTimeout), "the status asks to finalize",
		"cluster version 3; all nodes support version 4", func() string {
			out, _ := clustertest.Command(t, first, "cluster status")
			return out
		})

	for _, n := range a.Cluster.Nodes {
		if times := upgradeTimes(t, n.Addresses); len(times) == 0 || slices.Max(times) != 0 {
			t.Errorf("node %d has the upgrade times %v before the upgrade is finalized, want zeros", n.ID, times)
		}
	}

	step("roll back", first, func() {
		halt(a, first)
		clustertest.ProduceBulk(t, a.Others(first), 0, behind) // the next release writes the checkpoint that it catches up from
		first.Binary = present
		a.Must(first.Run(), "start node %d with the earlier release", first.ID)
		clustertest.WantCommand(t, a.Cluster.Nodes[1], "cluster finalize", 1, "node 1 runs")
		resume(a, first)
	})
	step("upgrade again", first, func() { change(a, first, next) })

	var recorded []int64
	step("finalize", nil, func() {
		clustertest.WantCommand(t, first, "cluster finalize", 0, "the cluster version is 4")
		recorded = awaitUpgradeTimes(t, first.Addresses, nil)
	})

	step("late rollback", first, func() {
		halt(a, first)
		before := hashFiles(t, first.Dir)
		first.Binary = present
		wantTooOld(t, first.Run())
		if !maps.Equal(hashFiles(t, first.Dir), before) {
			t.Error("the refused start has changed the data directory")
		}

		first.Binary = next
		a.Must(first.Run(), "start node %d", first.ID)
		resume(a, first)
	})

	for _, n := range a.Cluster.Nodes {
		awaitUpgradeTimes(t, n.Addresses, recorded)
	}
	a.Verify()
}

// upgradeStep makes a change while the clients of the other nodes hold jobs, and then checks that the cluster works with
// the restarted node as its leader. restarted may be nil.
func upgradeStep(a *clustertest.Fixture, name string, restarted *harness.Node, change func()) {
	t := a.T
	if t.Failed() {
		t.FailNow()
	}

	finish := holdJobs(t, a.Others(restarted))
	change()
	if restarted != nil {
		a.Lead(restarted) // both releases lead while the other follows
	}
	exerciseFeatures(a, name)
	a.Load.WaitProgress(clustertest.RecoveryBound)
	t.Logf("%s: %d jobs were held; %+v", name, finish(), a.Load.Work.Counts())
}

// A node that is down counts with its last release. If it then returns with the earlier one, its
// directory does not know of the new version, so its peers refuse it.
func testFinalizeWithNodeDown(t *testing.T, present, next string) {
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3})
	first, last := a.Cluster.Nodes[0], a.Cluster.Nodes[2]
	for _, n := range a.Others(last) {
		change(a, n, next)
	}
	halt(a, last)

	clustertest.WantCommand(t, first, "cluster finalize", 1, "node 3 runs")
	last.Binary = next
	harness.Must(t, last.Run())
	wait.Contains(wait.Within(t, clustertest.RecoveryTimeout), "the catalog knows the new release of node 3", "all nodes support version 4",
		func() string {
			out, _ := clustertest.Command(t, first, "cluster version")
			return out
		})

	halt(a, last)
	clustertest.WantCommand(t, first, "cluster finalize", 0, "the cluster version is 4")
	recorded := awaitUpgradeTimes(t, first.Addresses, nil)

	before := hashFiles(t, last.Dir)
	last.Binary = present
	wantTooOld(t, last.Run())
	if !maps.Equal(hashFiles(t, last.Dir), before) {
		t.Error("the refused start has changed the data directory")
	}

	last.Binary = next
	harness.Must(t, last.Run())
	awaitUpgradeTimes(t, last.Addresses, recorded)
}

// A single node keeps its version, and can be rolled back, until it is finalized. Its backups have that version.
func testSingleNodeUpgrade(t *testing.T, present, next string) {
	b := harness.Start(t)
	run := func(args ...string) string {
		return harness.ExpectOutput(t, 0, append(args, "--url", "http://"+b.HTTP))
	}
	restart := func(binary string) {
		b.Stop()
		b.SetBinary(binary)
		b.Run()
	}

	restart(next)
	before, after := filepath.Join(t.TempDir(), "before"), filepath.Join(t.TempDir(), "after")
	run("backup", "--to", before)
	restart(present)
	restart(next)
	run("cluster", "finalize")
	recorded := awaitUpgradeTimes(t, b.Addresses, nil)
	run("backup", "--to", after)
	restart(next)
	awaitUpgradeTimes(t, b.Addresses, recorded)

	harness.ExpectOutput(t, 0, []string{"restore", "--from", before, "--data", t.TempDir()})
	if out, code := harness.Command(t, clustertest.RecoveryTimeout, "restore", "--from", after, "--data", t.TempDir()); code == 0 ||
		!strings.Contains(out, installNext) {
		t.Errorf("restoring a later backup: exit code %d, want a failure with %q\n%s", code, installNext, out)
	}
}

// A standby follows across releases, counts for finalize, and can be promoted afterwards.
func testUpgradeWithStandby(t *testing.T, _, next string) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 1, Growing: true})
	first, standby := c.Nodes[0], c.NewStandby()
	harness.Must(t, standby.Run())
	upgrade := func(n *harness.Node) {
		n.Kill()
		n.Binary = next
		harness.Must(t, n.Run())
		clustertest.NewHoldingClient(t, first, clustertest.QuorumQueue, "a record for the standby")
		harness.Must(t, first.WaitStandby(clustertest.RecoveryTimeout))
	}

	upgrade(first)
	clustertest.WantCommand(t, first, "cluster finalize", 1, fmt.Sprintf("node %d runs", standby.ID))
	upgrade(standby)
	clustertest.WantCommand(t, first, "cluster finalize", 0, "the cluster version is 4")
	recorded := awaitUpgradeTimes(t, first.Addresses, nil)

	first.ExpectExit()
	harness.ExpectOutput(t, 0, []string{"promote", "--data", standby.Dir})
	awaitUpgradeTimes(t, standby.Addresses, recorded)
	clustertest.WantCommand(t, standby, "cluster version", 0, "cluster version 4\n")
}

// A new cluster has the latest version of its first node, and admits no earlier release.
func testNewClusterOfNextRelease(t *testing.T, present, next string) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 2, Binary: next})
	awaitUpgradeTimes(t, c.Nodes[0].Addresses, nil)
	n := c.AddStopped()
	n.Binary = present
	wantTooOld(t, n.Run())
	n.Binary = next
	harness.Must(t, n.Run())
	clustertest.WantCommand(t, n, "cluster version", 0, "cluster version 4\n")
}

// A node stops at a command that it does not know. It has skipped nothing when it continues with the next release.
func testUngatedCommandStopsNode(t *testing.T, _, next string) {
	t.Setenv("SELECTED_MUTANT", "skip-version-gate")
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1})

	first := a.Cluster.Nodes[0]
	clustertest.NewHoldingClient(t, first, clustertest.QuorumQueue, "a record for the checksums")
	change(a, first, next)
	_ = first.LeadGroup(harness.HomeGroup) // the others may stop before they answer
	for _, n := range a.Others(first) {
		n.ExpectExit()
		select {
		case <-n.Ended():
		case <-time.After(clustertest.RecoveryTimeout):
			t.Fatalf("node %d still runs, want it to stop at the unknown command", n.ID)
		}

		log, err := os.ReadFile(n.Logs)
		if err != nil || !strings.Contains(string(log), "unknown command 200, probably from a later release") {
			t.Errorf("the log of node %d does not name the unknown command: %v", n.ID, err)
		}

		n.Kill()
		n.Binary = next
		harness.Must(t, n.Run())
	}

	for _, n := range a.Cluster.Nodes {
		awaitUpgradeTimes(t, n.Addresses, nil)
	}
	harness.Must(t, a.Cluster.SameChecksums(clustertest.RecoveryTimeout))
}

const installNext = "install a release that supports cluster version 4, such as Trivium 99.0.0"

// wantTooOld checks the error of a start with a release that lacks the cluster version.
func wantTooOld(t *testing.T, err error) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), installNext) {
		t.Fatalf("start with the earlier release: got %v, want an error with %q", err, installNext)
	}
}

// upgradeTimes returns the next release's stored field for each of a node's data groups.
func upgradeTimes(t *testing.T, at harness.Addresses) (times []int64) {
	t.Helper()
	for line := range strings.Lines(at.Metrics(t)) {
		if strings.HasPrefix(line, "trivium_replica_upgraded_at{") {
			value, err := strconv.ParseFloat(strings.Fields(line)[1], 64)
			harness.Must(t, err)
			times = append(times, int64(value))
		}
	}
	return times
}

// awaitUpgradeTimes waits until all upgradeTimes are set, and equal to want unless that is nil.
func awaitUpgradeTimes(t *testing.T, at harness.Addresses, want []int64) (times []int64) {
	t.Helper()
	wait.For(wait.Within(t, clustertest.RecoveryTimeout), fmt.Sprintf("%s has the upgrade times %v", at.HTTP, want), func() bool {
		times = upgradeTimes(t, at)
		return len(times) > 0 && slices.Min(times) > 0 && (want == nil || slices.Equal(times, want))
	})
	return times
}

// hashFiles returns the checksums of the files below dir.
func hashFiles(t *testing.T, dir string) map[string][sha256.Size]byte {
	t.Helper()
	sums := map[string][sha256.Size]byte{}
	harness.Must(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		data, err := os.ReadFile(path)
		sums[path] = sha256.Sum256(data)
		return err
	}))
	return sums
}

// publishJob repeats a publish that a leader change has left unconfirmed. The broker stores it once.
func publishJob(c *clustertest.HoldingClient, job string) {
	c.T.Helper()
	wait.For(wait.Within(c.T, clustertest.RecoveryTimeout), "job "+job+" is confirmed", func() bool {
		confirm, err := c.Conn.Channel.PublishWithDeferredConfirm("", c.Queue, false, false,
			amqp.Publishing{Body: []byte(job), DeliveryMode: amqp.Persistent, Headers: amqp.Table{"x-deduplication-id": job}})
		harness.Must(c.T, err)
		return confirm.Wait()
	})
}

// holdJobs starts AMQP and MQTT workers on the nodes, with queues in all data groups, and returns
// once they hold their jobs. finish lets the jobs end, checks that none ran twice, and returns their number.
func holdJobs(t *testing.T, nodes []*harness.Node) (finish func() int) {
	t.Helper()
	const jobs, groups = 2, 3
	type worker struct {
		protocol string
		*clustertest.HoldingClient
		*clustertest.JobRuns
	}

	done := make(chan struct{})
	endJobs := sync.OnceFunc(func() { close(done) })
	t.Cleanup(endJobs)
	var workers []worker
	for _, n := range nodes {
		for _, protocol := range []string{"AMQP", "MQTT"} {
			for range groups { // consecutive queues are in different data groups
				w := worker{protocol, clustertest.NewHoldingClient(t, n, clustertest.QuorumQueue), &clustertest.JobRuns{Done: done}}
				clustertest.StartWorker(t, protocol, w.HoldingClient, w.JobRuns)
				for job := range jobs {
					publishJob(w.HoldingClient, strconv.Itoa(job))
				}
				workers = append(workers, w)
			}
		}
	}

	awaitStarted := func(want int) {
		for _, w := range workers {
			wait.Equal(wait.Within(t, clustertest.RecoveryTimeout),
				fmt.Sprintf("the %s worker of node %d has %d jobs", w.protocol, w.Node.ID, want), want, func() int {
					started, _ := w.Totals()
					return started
				})
		}
	}

	awaitStarted(jobs)
	return func() int {
		for _, w := range workers {
			publishJob(w.HoldingClient, "last") // a repeated job would be delivered before it
		}
		awaitStarted(jobs + 1)

		endJobs()
		for _, w := range workers {
			w.WantSettled()
			if _, repeats := w.Totals(); repeats > 0 {
				t.Errorf("the %s worker of node %d repeated %d jobs, want none", w.protocol, w.Node.ID, repeats)
			}
		}
		return len(workers) * jobs
	}
}

// change drains a node and restarts it with another binary.
func change(a *clustertest.Fixture, n *harness.Node, binary string) {
	a.T.Helper()
	halt(a, n)
	n.Binary = binary
	a.Must(n.Run(), "start node %d with %s", n.ID, binary)
	resume(a, n)
}

// halt drains a node and stops it.
func halt(a *clustertest.Fixture, n *harness.Node) {
	a.T.Helper()
	a.Must(n.Drain(), "drain node %d", n.ID)
	_, err := a.Cluster.NextLeader(n, clustertest.RecoveryTimeout)
	a.Must(err, "drain node %d", n.ID)
	if code, err := n.Stop(); code != 0 || err != nil {
		a.T.Errorf("node %d ended with code %d, %v", n.ID, code, err)
	}
}

// resume lets a node that has been drained lead again.
func resume(a *clustertest.Fixture, n *harness.Node) {
	a.T.Helper()
	a.WaitHealthy()
	a.Must(n.Undrain(), "undo the drain of node %d", n.ID)
}

// exerciseFeatures writes many kinds of catalog and log entries. After a disconnect it
// retries with new names.
func exerciseFeatures(a *clustertest.Fixture, name string) {
	a.T.Helper()
	var err error
	for try := range 3 {
		if err = trySettings(a, fmt.Sprint(name, " ", try)); err == nil {
			return
		}
		a.T.Logf("%s: %v", name, err)
	}
	a.T.Errorf("%s: %v", name, err)
}

func trySettings(a *clustertest.Fixture, name string) error {
	c, err := clustertest.DialAMQP(a.Leader())
	if err != nil {
		return err
	}
	defer c.Close()
	q := "settings " + name
	dead := "dead " + name
	exchange := "exchange " + name
	limits := amqp.Table{
		"x-max-length":              50,
		"x-message-ttl":             60_000,
		"x-retention":               0,
		"x-dead-letter-exchange":    "",
		"x-dead-letter-routing-key": dead,
	}

	_, err1 := c.Channel.QueueDeclare(dead, true, false, false, false, nil)
	_, err2 := c.Channel.QueueDeclare(q, true, false, false, false, limits)
	err = errors.Join(c.Channel.Confirm(false), err1, err2, c.Channel.ExchangeDeclare(exchange, "topic", true, false, false, false, nil),
		c.Channel.QueueBind(q, "a.#", exchange, false, nil))
	for i := 0; err == nil && i < 100; i++ { // half of them die
		var confirm *amqp.DeferredConfirmation
		confirm, err = c.Channel.PublishWithDeferredConfirm(exchange, "a.b", false, false, amqp.Publishing{
			Body:         []byte("x"),
			DeliveryMode: amqp.Persistent,
		})
		if err == nil && !confirm.Wait() {
			err = errors.New("a publish is not confirmed")
		}
	}

	if err != nil {
		return err
	}
	wait.For(wait.Within(a.T, clustertest.RecoveryTimeout), name+": dead letters", func() bool {
		var d amqp.Queue
		d, err = c.Channel.QueueDeclarePassive(dead, true, false, false, false, nil)
		return err != nil || d.Messages == 50
	})

	for i := 0; err == nil && i < 10; i++ {
		_, _, err = c.Channel.Get(q, true)
	}
	if err != nil {
		return err
	}
	n, err := c.Channel.QueuePurge(q, false)

	if err == nil && n != 40 {
		a.T.Errorf("%s: %d messages are purged", name, n)
	}

	_, err1 = c.Channel.QueueDelete(dead, false, false, false)
	return errors.Join(err, err1)
}
