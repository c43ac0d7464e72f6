package clustertest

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
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// idleSessions is enough for the balancer to split session slots off.
	idleSessions = 300
	// MaxSplits limits the splits of a cluster, because each group costs CPU time.
	MaxSplits = 8
	// balancerTime is how long a nemesis waits for the balancer to split.
	balancerTime = 10 * time.Second
)

// SplitFaults begin within moments of a split. Leader and follower refer to its source.
var SplitFaults = []Nemesis{
	duringSplit("nothing", func(*Fixture) {}),
	duringSplit("kill the leader", func(a *Fixture) { a.Kill(a.splitter) }),
	duringSplit("kill a follower", func(a *Fixture) { a.Kill(a.splitFollower()) }),
	duringSplit("kill all", func(a *Fixture) { a.Kill(a.Nodes()...) }),
	duringSplit("pause the leader", func(a *Fixture) { a.pauseNode(a.splitter, 5*time.Second) }),
	duringSplit("cut the leader off", func(a *Fixture) { a.cutOff(a.splitter, true, true) }),
	duringSplit("cut a follower off", func(a *Fixture) { a.cutOff(a.splitFollower(), true, true) }),
	{"a node misses a split", (*Fixture).missSplit},
}

// NewSplittingCluster is NewLoadedCluster with all queues, partitions and sessions in one data group, which
// they may leave. The balancer is paused except during SplitFaults.
func NewSplittingCluster(t *testing.T, config harness.ClusterConfig, seed uint64) *Fixture {
	t.Helper()
	config.DataGroups = 1
	a := &Fixture{T: t, Cluster: harness.StartCluster(t, config), Rand: rand.New(rand.NewPCG(seed, 0))}
	a.WaitHealthy()
	a.setBalancer(http.MethodPut)
	a.Load = NewLoad(t, a.Cluster.Nodes, seed)
	a.Load.unpinned = true
	a.Load.Prepare()
	a.Load.prepareSpread()
	a.eachIdleSession(false)
	a.Load.Start()

	for _, topic := range slices.Concat(a.Load.fan, a.Load.exact) {
		a.unsplit = append(a.unsplit, topic.Name)
	}
	a.unsplit = append(a.unsplit, "work", "events", "once", lockQueue)
	a.Rand.Shuffle(len(a.unsplit), func(i, j int) { a.unsplit[i], a.unsplit[j] = a.unsplit[j], a.unsplit[i] })
	WantCommand(t, a.Cluster.Nodes[0], "cluster set data_groups 0", 0, "data_groups")
	wait.For(wait.Within(t, RecoveryTimeout), "each node has a data group", func() bool {
		return len(a.groupIDs()) > len(a.Cluster.Nodes)
	})

	a.WaitHealthy()
	a.Load.WaitProgress(RecoveryBound)
	return a
}

// eachIdleSession connects and disconnects each idle session. If resumes is set, it must exist.
func (a *Fixture) eachIdleSession(resumes bool) {
	const workers = 10
	var all sync.WaitGroup
	for w := range workers {
		all.Go(func() {
			for i := w; i < idleSessions; i += workers {
				r := roamer{
					client:  &client{name: fmt.Sprint("idle-", i), load: a.Load, rng: rand.New(rand.NewPCG(uint64(i), 0))},
					resumes: resumes,
				}

				err := r.connect()
				if err == nil {
					err = r.write(&packets.Disconnect{Properties: &packets.Properties{}})
				}
				r.close()
				a.Must(err, "connect session %s", r.name)
			}
		})
	}
	all.Wait()
}

// setBalancer pauses the balancer with PUT, and resumes it with DELETE.
func (a *Fixture) setBalancer(method string) {
	a.T.Helper()
	wait.NoError(wait.Within(a.T, RecoveryTimeout), method+" of the balancer's pause", func() error {
		_, err := a.Nodes()[a.Rand.IntN(len(a.Nodes()))].API().Try(method, "/api/cluster/rebalance/pause", nil)
		return err
	})
}

// groupIDs returns the catalog and the data groups.
func (a *Fixture) groupIDs() (ids []uint32) {
	a.T.Helper()
	s, err := a.Nodes()[0].Status()
	harness.Must(a.T, err)
	for _, g := range s.Groups {
		ids = append(ids, g.Group)
	}
	return ids
}

var splitLine = regexp.MustCompile(`(?m)^.*splitting a data group.*$`)

// splitsLogged returns the lines that a node has logged when it began a split as the leader.
func splitsLogged(n *harness.Node) []string { return splitLine.FindAllString(n.Output(), -1) }

// awaitSplit calls begin, and waits until a leader begins a split. It sets splitter, or returns false.
func (a *Fixture) awaitSplit(timeout time.Duration, begin func()) bool {
	before := map[*harness.Node]int{}
	for _, n := range a.Nodes() {
		before[n] = len(splitsLogged(n))
	}
	begin()
	for end := time.Now().Add(timeout); time.Now().Before(end); wakeup.Sleep(a.T.Context(), 5*time.Millisecond) {
		for n, count := range before {
			if lines := splitsLogged(n); len(lines) > count {
				a.T.Logf("node %d: %s", n.ID, lines[count])
				a.splitter = n
				a.Splits++
				return true
			}
		}
	}
	return false
}

func (a *Fixture) splitFollower() *harness.Node {
	others := a.Without(a.splitter)
	return others[a.Rand.IntN(len(others))]
}

// duringSplit returns a nemesis that injects a fault into a split. Every other split is the balancer's, of
// queues, partitions and session slots, until it has no more to make. The others isolate a queue.
func duringSplit(name string, fault func(*Fixture)) Nemesis {
	return Nemesis{"split; " + name, func(a *Fixture) {
		defer a.setBalancer(http.MethodPut)
		began := a.Splits%2 == 0 && a.awaitSplit(balancerTime, func() {
			a.setBalancer(http.MethodDelete)
			a.Must(a.Nodes()[0].Rebalance(), "start balancing")
		})

		finish := func() {}
		if !began {
			a.setBalancer(http.MethodPut)
			finish, began = a.beginIsolation(a.Nodes())
			if !began {
				return
			}
		}

		wakeup.Sleep(a.T.Context(), time.Duration(a.Rand.IntN(100))*time.Millisecond)
		fault(a)
		finish()
	}}
}

// beginIsolation starts to isolate the next queue through one of some nodes. finish waits until that is done.
func (a *Fixture) beginIsolation(through []*harness.Node) (finish func(), began bool) {
	queue := a.unsplit[0]
	a.unsplit = a.unsplit[1:]
	var asking sync.WaitGroup
	began = a.awaitSplit(RecoveryTimeout, func() {
		asking.Go(func() { _, _ = through[0].Isolate(queue) }) // a fault may end the call; finish repeats it
	})

	if !began {
		a.T.Errorf("no leader began to isolate %s within %v", queue, RecoveryTimeout)
	}

	return func() {
		asking.Wait()
		var err error
		for end := time.Now().Add(RecoveryTimeout); time.Now().Before(end); wakeup.Sleep(a.T.Context(), Retry) {
			if _, err = through[0].Isolate(queue); err == nil {
				return
			}
		}
		a.Must(err, "isolate %s", queue)
	}, began
}

// missSplit splits while a node is down.
func (a *Fixture) missSplit() {
	absent := a.Nodes()[a.Rand.IntN(len(a.Nodes()))]
	absent.Kill()
	finish, _ := a.beginIsolation(a.Without(absent))
	finish()
	a.Hold(2 * time.Second)
	a.Must(absent.Run(), "start node %d after the split", absent.ID)
}
