package cluster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// recoveryTimeout bounds the time to serve all clients again after a fault ends.
const recoveryTimeout = 30 * time.Second

// requireNemeses skips the test unless the full fault suite is enabled.
func requireNemeses(t testing.TB) {
	t.Helper()
	if os.Getenv("TEST_NEMESES") == "" && os.Getenv("TEST_CHAOS") == "" {
		t.Skip("make test-cluster or make chaos runs this")
	}
}

// testCluster is a cluster with an optional client workload.
type testCluster struct {
	badDisk *harness.Node // see withBadDisk; nil until it is chosen

	t   *testing.T
	c   *harness.Cluster
	l   *load
	rng *rand.Rand
	aim uint32 // the group whose leader the current nemesis targets

	checksStatus bool          // see wantNamed
	syncTime     time.Duration // see ledger.Config.SyncTime

	// These are for splitFaults.
	unsplit  []string      // queues that may still be isolated
	splits   int           // begun so far
	splitter *harness.Node // that began the last one
}

// newIdleCluster starts a cluster without clients and waits until it is healthy.
func newIdleCluster(t *testing.T, config harness.ClusterConfig) *testCluster {
	t.Helper()
	a := &testCluster{t: t, c: harness.StartCluster(t, config), rng: rand.New(rand.NewPCG(1, 1))}
	a.waitHealthy()
	return a
}

// newLoadedCluster starts a cluster and its clients.
func newLoadedCluster(t *testing.T, config harness.ClusterConfig, seed uint64) *testCluster {
	t.Helper()
	a := &testCluster{t: t, c: harness.StartCluster(t, config), rng: rand.New(rand.NewPCG(seed, 0))}
	a.waitHealthy()
	a.l = newLoad(t, a.c.Nodes, seed)
	a.l.prepare()
	a.l.start()
	a.l.waitProgress(recoveryTimeout)
	return a
}

// waitHealthy waits for a leader and full replication.
func (a *testCluster) waitHealthy() {
	a.t.Helper()
	if err := a.c.WaitHealthy(recoveryTimeout); err != nil {
		a.t.Error(err)
	}
}

// inject runs a nemesis and waits until all clients make progress. It does nothing after
// a test failure, to keep the cause visible.
func (a *testCluster) inject(n nemesis) {
	a.t.Helper()
	if a.t.Failed() {
		a.t.Logf("%-24s not run", n.name)
		return
	}

	begin, before := time.Now(), a.l.work.Counts()
	aims := append([]uint32{harness.CatalogGroup}, a.l.groups...)
	if a.l.unpinned {
		aims = a.groupIDs()
	}
	a.aim = aims[a.rng.IntN(len(aims))]
	n.run(a)
	broken := time.Since(begin)
	a.waitHealthy()
	a.l.waitProgress(recoveryTimeout)
	after := a.l.work.Counts()
	a.t.Logf("%s %-30s (group %d) %5.1f s, healed after %4.1f s; %d confirmed, %d unknown",
		begin.Format(time.TimeOnly), n.name, a.aim, broken.Seconds(),
		(time.Since(begin) - broken).Seconds(), after.Confirmed-before.Confirmed, after.Unknown-before.Unknown)
}

// verify stops the workload and checks its history and the replica checksums.
func (a *testCluster) verify() {
	a.t.Helper()
	a.l.settle(recoveryTimeout)
	a.l.check()

	if a.l.unpinned {
		a.eachIdleSession(true)
	}
	if err := a.c.SameChecksums(recoveryTimeout); err != nil {
		a.t.Error(err)
	}
}

// nodes are those that have not been removed.
func (a *testCluster) nodes() []*harness.Node {
	return slices.DeleteFunc(slices.Clone(a.c.Nodes), func(n *harness.Node) bool { return n.Removed })
}

// hold waits for a random time between d and 1.5*d.
func (a *testCluster) hold(d time.Duration) {
	pause(context.Background(), d+time.Duration(a.rng.Int64N(int64(d)/2)))
}

// leader returns the leader of the Home group, which with ClusterConfig.DataGroups 1 leads
// everything.
func (a *testCluster) leader() *harness.Node {
	a.t.Helper()
	return a.groupLeader(harness.HomeGroup)
}

// groupLeader returns a group's leader. On timeout it fails the test and returns the first node.
func (a *testCluster) groupLeader(group uint32) *harness.Node {
	a.t.Helper()
	n, err := a.c.GroupLeader(group, recoveryTimeout)
	if err != nil {
		a.t.Error(err)
		return a.nodes()[0]
	}
	return n
}

// queueGroup returns the data group of a durable queue.
func (a *testCluster) queueGroup(name string) uint32 {
	a.t.Helper()
	return a.locate((*harness.Node).QueueGroup, name)
}

// locate asks the nodes in turn, because some may be down.
func (a *testCluster) locate(ask func(*harness.Node, string) (uint32, error), name string) (group uint32) {
	a.t.Helper()
	var err error
	for _, n := range a.nodes() {
		if group, err = ask(n, name); err == nil {
			return group
		}
	}

	a.t.Fatalf("find the data group of %s: %v", name, err)
	return 0
}

// follower returns a random node other than the leader of the Home group.
func (a *testCluster) follower() *harness.Node {
	others := a.without(a.leader())
	return others[a.rng.IntN(len(others))]
}

// must reports an error without stopping the test, so that verify still runs.
func (a *testCluster) must(err error, what string, args ...any) {
	a.t.Helper()
	if err != nil {
		a.t.Errorf("%s: %v", fmt.Sprintf(what, args...), err)
	}
}

// without returns all nodes except n.
func (a *testCluster) without(n *harness.Node) []*harness.Node {
	return slices.DeleteFunc(a.nodes(), func(other *harness.Node) bool { return other == n })
}

// waitAvailable waits until a publish is confirmed through each of the nodes.
func (a *testCluster) waitAvailable(nodes ...*harness.Node) {
	a.t.Helper()
	begin := time.Now()
	for _, n := range nodes {
		if took := confirmed(a.t, []*harness.Node{n}, begin); took > time.Second {
			a.t.Logf("a client of node %d has waited %.1f s", n.ID, took.Seconds())
		}
	}
}
