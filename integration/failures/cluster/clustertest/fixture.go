package clustertest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// RecoveryTimeout limits a wait for something that must happen after a fault, but not within a given time. It exceeds
	// the 30 s for which a broker may hold a request that has no leader.
	RecoveryTimeout = wait.Timeout

	// RecoveryBound is the time within which a test requires that a majority serves its clients again.
	RecoveryBound = 30 * time.Second
)

// RequireNemeses skips the test unless the full fault suite is enabled.
func RequireNemeses(t testing.TB) {
	t.Helper()
	if os.Getenv("TEST_NEMESES") == "" && os.Getenv("TEST_CHAOS") == "" {
		t.Skip("make test-cluster or make chaos runs this")
	}
}

// Fixture is a cluster with an optional client workload.
type Fixture struct {
	badDisk *harness.Node // see withBadDisk; nil until it is chosen

	T       *testing.T
	Cluster *harness.Cluster
	Load    *load
	Rand    *rand.Rand
	aim     uint32 // the group whose leader the current nemesis targets

	ChecksStatus bool          // see WantNamed
	SyncTime     time.Duration // see ledger.Config.SyncTime

	// These are for SplitFaults.
	unsplit  []string      // queues that may still be isolated
	Splits   int           // begun so far
	splitter *harness.Node // that began the last one
}

// NewIdleCluster starts a cluster without clients and waits until it is healthy.
func NewIdleCluster(t *testing.T, config harness.ClusterConfig) *Fixture {
	t.Helper()
	a := &Fixture{T: t, Cluster: harness.StartCluster(t, config), Rand: rand.New(rand.NewPCG(1, 1))}
	a.WaitHealthy()
	return a
}

// NewLoadedCluster starts a cluster and its clients.
func NewLoadedCluster(t *testing.T, config harness.ClusterConfig, seed uint64) *Fixture {
	t.Helper()
	a := &Fixture{T: t, Cluster: harness.StartCluster(t, config), Rand: rand.New(rand.NewPCG(seed, 0))}
	a.WaitHealthy()
	a.Load = NewLoad(t, a.Cluster.Nodes, seed)
	a.Load.Prepare()
	a.Load.Start()
	a.Load.WaitProgress(RecoveryBound)
	return a
}

// WaitHealthy waits for a leader and full replication.
func (a *Fixture) WaitHealthy() {
	a.T.Helper()
	if err := a.Cluster.WaitHealthy(RecoveryTimeout); err != nil {
		a.T.Error(err)
	}
}

// Inject runs a nemesis and waits until all clients make progress. It does nothing after
// a test failure, to keep the cause visible.
func (a *Fixture) Inject(n Nemesis) {
	a.T.Helper()
	if a.T.Failed() {
		a.T.Logf("%-24s not run", n.Name)
		return
	}

	begin, before := time.Now(), a.Load.Work.Counts()
	aims := append([]uint32{harness.CatalogGroup}, a.Load.groups...)
	if a.Load.unpinned {
		aims = a.groupIDs()
	}
	a.aim = aims[a.Rand.IntN(len(aims))]
	n.Run(a)
	broken := time.Since(begin)
	a.WaitHealthy()
	a.Load.WaitProgress(RecoveryBound)
	after := a.Load.Work.Counts()
	a.T.Logf("%s %-30s (group %d) %5.1f s, healed after %4.1f s; %d confirmed, %d unknown",
		begin.Format(time.TimeOnly), n.Name, a.aim, broken.Seconds(),
		(time.Since(begin) - broken).Seconds(), after.Confirmed-before.Confirmed, after.Unknown-before.Unknown)
}

// Verify stops the workload and checks its history and the replica checksums.
func (a *Fixture) Verify() {
	a.T.Helper()
	a.Load.Settle(RecoveryTimeout)
	a.Load.Check()

	if a.Load.unpinned {
		a.eachIdleSession(true)
	}
	if err := a.Cluster.SameChecksums(RecoveryTimeout); err != nil {
		a.T.Error(err)
	}
}

// Nodes are those that have not been removed.
func (a *Fixture) Nodes() []*harness.Node {
	return slices.DeleteFunc(slices.Clone(a.Cluster.Nodes), func(n *harness.Node) bool { return n.Removed })
}

// Hold waits for a random time between d and 1.5*d.
func (a *Fixture) Hold(d time.Duration) {
	wakeup.Sleep(context.Background(), d+time.Duration(a.Rand.Int64N(int64(d)/2)))
}

// Leader returns the leader of the Home group, which with ClusterConfig.DataGroups 1 leads
// everything.
func (a *Fixture) Leader() *harness.Node {
	a.T.Helper()
	return a.GroupLeader(harness.HomeGroup)
}

// GroupLeader returns a group's leader. On timeout it fails the test and returns the first node.
func (a *Fixture) GroupLeader(group uint32) *harness.Node {
	a.T.Helper()
	n, err := a.Cluster.GroupLeader(group, RecoveryTimeout)
	if err != nil {
		a.T.Error(err)
		return a.Nodes()[0]
	}
	return n
}

// QueueGroup returns the data group of a durable queue.
func (a *Fixture) QueueGroup(name string) uint32 {
	a.T.Helper()
	return a.locate((*harness.Node).QueueGroup, name)
}

// locate asks the nodes in turn, because some may be down.
func (a *Fixture) locate(ask func(*harness.Node, string) (uint32, error), name string) (group uint32) {
	a.T.Helper()
	var err error
	for _, n := range a.Nodes() {
		if group, err = ask(n, name); err == nil {
			return group
		}
	}

	a.T.Fatalf("find the data group of %s: %v", name, err)
	return 0
}

// Follower returns a random node other than the leader of the Home group.
func (a *Fixture) Follower() *harness.Node {
	others := a.Without(a.Leader())
	return others[a.Rand.IntN(len(others))]
}

// Must reports an error without stopping the test, so that verify still runs.
func (a *Fixture) Must(err error, what string, args ...any) {
	a.T.Helper()
	if err != nil {
		a.T.Errorf("%s: %v", fmt.Sprintf(what, args...), err)
	}
}

// Without returns all nodes except n.
func (a *Fixture) Without(n *harness.Node) []*harness.Node {
	return slices.DeleteFunc(a.Nodes(), func(other *harness.Node) bool { return other == n })
}

// WaitAvailable waits until a publish is confirmed through each of the nodes.
func (a *Fixture) WaitAvailable(nodes ...*harness.Node) {
	a.T.Helper()
	begin := time.Now()
	for _, n := range nodes {
		if took := Confirmed(a.T, []*harness.Node{n}, begin); took > time.Second {
			a.T.Logf("a client of node %d has waited %.1f s", n.ID, took.Seconds())
		}
	}
}

// tried is how long a node that is asked to lead may take until it is asked again.
const tried = 3 * time.Second

// Lead transfers leadership to n, retrying if another node is elected.
func (a *Fixture) Lead(n *harness.Node) {
	a.T.Helper()
	wait.For(wait.Within(a.T, RecoveryTimeout), fmt.Sprintf("node %d serves", n.ID), func() bool {
		leader, err := a.Cluster.Leader(RecoveryTimeout)
		if err == nil && leader != n {
			_ = n.Lead()
			leader, err = a.Cluster.NextLeader(leader, tried)
		}
		return err == nil && leader == n
	})
}

// Others are the nodes but for one.
func (a *Fixture) Others(but *harness.Node) (list []*harness.Node) {
	for _, n := range a.Nodes() {
		if n != but {
			list = append(list, n)
		}
	}
	return list
}
