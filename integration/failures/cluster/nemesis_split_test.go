package cluster

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"regexp"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/packets"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

const (
	// idleSessions is enough for the balancer to split session slots off.
	idleSessions = 300
	// maxSplits limits the splits of a cluster, because each group costs CPU time.
	maxSplits = 8
	// balancerTime is how long a nemesis waits for the balancer to split.
	balancerTime = 10 * time.Second
)

// splitFaults begin within moments of a split. Leader and follower refer to its source.
var splitFaults = []nemesis{
	duringSplit("nothing", func(*testCluster) {}),
	duringSplit("kill the leader", func(a *testCluster) { a.kill(a.splitter) }),
	duringSplit("kill a follower", func(a *testCluster) { a.kill(a.splitFollower()) }),
	duringSplit("kill all", func(a *testCluster) { a.kill(a.nodes()...) }),
	duringSplit("pause the leader", func(a *testCluster) { a.pauseNode(a.splitter, 5*time.Second) }),
	duringSplit("cut the leader off", func(a *testCluster) { a.cutOff(a.splitter, true, true) }),
	duringSplit("cut a follower off", func(a *testCluster) { a.cutOff(a.splitFollower(), true, true) }),
	{"a node misses a split", (*testCluster).missSplit},
}

// TestSplitsWithFaults injects each fault into a split once.
func TestSplitsWithFaults(t *testing.T) {
	requireNemeses(t)
	a := newSplittingCluster(t, harness.ClusterConfig{Nodes: 3, Network: true, Faults: true, LoseUnsynced: true}, seed(t))
	for _, n := range splitFaults {
		a.inject(n)
	}
	a.verify()
}

// newSplittingCluster is newLoadedCluster with all queues, partitions and sessions in one data group, which
// they may leave. The balancer is paused except during splitFaults.
func newSplittingCluster(t *testing.T, config harness.ClusterConfig, seed uint64) *testCluster {
	t.Helper()
	config.DataGroups = 1
	a := &testCluster{t: t, c: harness.StartCluster(t, config), rng: rand.New(rand.NewPCG(seed, 0))}
	a.waitHealthy()
	a.setBalancer(http.MethodPut)
	a.l = newLoad(t, a.c.Nodes, seed)
	a.l.unpinned = true
	a.l.prepare()
	a.l.prepareSpread()
	a.eachIdleSession(false)
	a.l.start()

	for _, topic := range slices.Concat(a.l.fan, a.l.exact) {
		a.unsplit = append(a.unsplit, topic.Name)
	}
	a.unsplit = append(a.unsplit, "work", "events", "once", lockQueue)
	a.rng.Shuffle(len(a.unsplit), func(i, j int) { a.unsplit[i], a.unsplit[j] = a.unsplit[j], a.unsplit[i] })
	wantCommand(t, a.c.Nodes[0], "cluster set data_groups 0", 0, "data_groups")
	wait.For(wait.Within(t, recoveryTimeout), "each node has a data group", func() bool {
		return len(a.groupIDs()) > len(a.c.Nodes)
	})

	a.waitHealthy()
	a.l.waitProgress(recoveryTimeout)
	return a
}

// eachIdleSession connects and disconnects each idle session. If resumes is set, it must exist.
func (a *testCluster) eachIdleSession(resumes bool) {
	const workers = 10
	var all sync.WaitGroup
	for w := range workers {
		all.Go(func() {
			for i := w; i < idleSessions; i += workers {
				r := roamer{
					client:  &client{name: fmt.Sprint("idle-", i), load: a.l, rng: rand.New(rand.NewPCG(uint64(i), 0))},
					resumes: resumes,
				}

				err := r.connect()
				if err == nil {
					err = r.write(&packets.Disconnect{Properties: &packets.Properties{}})
				}
				r.close()
				a.must(err, "connect session %s", r.name)
			}
		})
	}
	all.Wait()
}

// setBalancer pauses the balancer with PUT, and resumes it with DELETE.
func (a *testCluster) setBalancer(method string) {
	a.t.Helper()
	wait.NoError(wait.Within(a.t, recoveryTimeout), method+" of the balancer's pause", func() error {
		_, err := a.nodes()[a.rng.IntN(len(a.nodes()))].API().Try(method, "/api/cluster/rebalance/pause", nil)
		return err
	})
}

// groupIDs returns the catalog and the data groups.
func (a *testCluster) groupIDs() (ids []uint32) {
	a.t.Helper()
	s, err := a.nodes()[0].Status()
	harness.Must(a.t, err)
	for _, g := range s.Groups {
		ids = append(ids, g.Group)
	}
	return ids
}

var splitLine = regexp.MustCompile(`(?m)^.*splitting a data group.*$`)

// splitsLogged returns the lines that a node has logged when it began a split as the leader.
func splitsLogged(n *harness.Node) []string { return splitLine.FindAllString(n.Output(), -1) }

// awaitSplit calls begin, and waits until a leader begins a split. It sets splitter, or returns false.
func (a *testCluster) awaitSplit(timeout time.Duration, begin func()) bool {
	before := map[*harness.Node]int{}
	for _, n := range a.nodes() {
		before[n] = len(splitsLogged(n))
	}
	begin()
	for end := time.Now().Add(timeout); time.Now().Before(end); pause(a.t.Context(), 5*time.Millisecond) {
		for n, count := range before {
			if lines := splitsLogged(n); len(lines) > count {
				a.t.Logf("node %d: %s", n.ID, lines[count])
				a.splitter = n
				a.splits++
				return true
			}
		}
	}
	return false
}

func (a *testCluster) splitFollower() *harness.Node {
	others := a.without(a.splitter)
	return others[a.rng.IntN(len(others))]
}

// duringSplit returns a nemesis that injects a fault into a split. Every other split is the balancer's, of
// queues, partitions and session slots, until it has no more to make. The others isolate a queue.
func duringSplit(name string, fault func(*testCluster)) nemesis {
	return nemesis{"split; " + name, func(a *testCluster) {
		defer a.setBalancer(http.MethodPut)
		began := a.splits%2 == 0 && a.awaitSplit(balancerTime, func() {
			a.setBalancer(http.MethodDelete)
			a.must(a.nodes()[0].Rebalance(), "start balancing")
		})

		finish := func() {}
		if !began {
			a.setBalancer(http.MethodPut)
			finish, began = a.beginIsolation(a.nodes())
			if !began {
				return
			}
		}

		pause(a.t.Context(), time.Duration(a.rng.IntN(100))*time.Millisecond)
		fault(a)
		finish()
	}}
}

// beginIsolation starts to isolate the next queue through one of some nodes. finish waits until that is done.
func (a *testCluster) beginIsolation(through []*harness.Node) (finish func(), began bool) {
	queue := a.unsplit[0]
	a.unsplit = a.unsplit[1:]
	var asking sync.WaitGroup
	began = a.awaitSplit(recoveryTimeout, func() {
		asking.Go(func() { _, _ = through[0].Isolate(queue) }) // a fault may end the call; finish repeats it
	})

	if !began {
		a.t.Errorf("no leader began to isolate %s within %v", queue, recoveryTimeout)
	}

	return func() {
		asking.Wait()
		var err error
		for end := time.Now().Add(recoveryTimeout); time.Now().Before(end); pause(a.t.Context(), retry) {
			if _, err = through[0].Isolate(queue); err == nil {
				return
			}
		}
		a.must(err, "isolate %s", queue)
	}, began
}

// missSplit splits while a node is down.
func (a *testCluster) missSplit() {
	absent := a.nodes()[a.rng.IntN(len(a.nodes()))]
	absent.Kill()
	finish, _ := a.beginIsolation(a.without(absent))
	finish()
	a.hold(2 * time.Second)
	a.must(absent.Run(), "start node %d after the split", absent.ID)
}
