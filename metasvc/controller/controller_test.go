package controller

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// withCluster runs a test on a cluster of the given size.
func withCluster(t *testing.T, size int, test func(t *testing.T, c *testCluster)) {
	synctest.Test(t, func(t *testing.T) { test(t, newCluster(t, size)) })
}

func counter(s *catalog.State, key string) int {
	value, _ := s.Value(key)
	n, _ := strconv.Atoi(string(value))
	return n
}

func increment(key string) func(*Tx) error {
	return func(tx *Tx) error {
		tx.Lock(key)
		tx.Add(catalog.PutValue{Key: key, Value: []byte(strconv.Itoa(counter(tx.State, key) + 1))})
		return nil
	}
}

func (n *testNode) update(t *testing.T, fn func(*Tx) error) uint64 {
	t.Helper()
	revision, err := n.Update(t.Context(), fn)
	if err != nil {
		t.Errorf("update on %s: %v", n.id, err)
	}
	return revision
}

// checkFresh checks the promise of a lease.
func (c *testCluster) checkFresh(revision uint64) {
	c.t.Helper()
	for _, n := range c.nodes {
		if got := n.State().Revision(); n.HasLease() && got < revision {
			c.t.Errorf("stale lease: %s is at revision %d, want at least %d", n.id, got, revision)
		}
	}
}

// An update that reacts to a change in the view must see that change, because one that adds no
// ops is never checked for conflicts.
func TestUpdateSeesChangeThatIsBeingApplied(t *testing.T) {
	withCluster(t, 1, func(t *testing.T, c *testCluster) {
		n, seen := c.nodes[0], make(chan int, 1)
		react := func(*catalog.State) {
			go n.update(t, func(tx *Tx) error {
				seen <- counter(tx.State, "k")
				return nil
			})
			synctest.Wait()
		}

		n.onNextApply.Store(&react)
		n.update(t, increment("k"))
		if got := <-seen; got != 1 {
			t.Errorf("counter read by the second update = %d, want 1", got)
		}
		synctest.Wait()
	})
}

func TestConflictingUpdatesAreSerialized(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, c *testCluster) {
		start := time.Now()
		var wg sync.WaitGroup
		for i := range 60 {
			wg.Go(func() { c.checkFresh(c.nodes[i%3].update(t, increment("k"))) })
		}
		wg.Wait()

		if got := counter(c.nodes[0].State(), "k"); got != 60 {
			t.Errorf("counter after 60 increments = %d", got)
		}
		if took := time.Since(start); took >= 100*time.Millisecond {
			t.Errorf("the updates took %v of fake time, want no wait for a renewal or for Raft's commit timeout", took)
		}
	})
}

func TestUpdatesOfOneNodeRunAtMostTwice(t *testing.T) {
	withCluster(t, 1, func(t *testing.T, c *testCluster) {
		var wg sync.WaitGroup
		for range 100 {
			wg.Go(func() {
				runs := 0
				c.nodes[0].update(t, func(tx *Tx) error { runs++; return increment("k")(tx) })
				if runs > 2 {
					t.Errorf("an update ran %d times, want at most 2", runs)
				}
			})
		}
		wg.Wait()
	})
}

func TestLockModes(t *testing.T) {
	lock, rlock := (*Tx).Lock, (*Tx).RLock
	for name, test := range map[string]struct {
		first, second func(*Tx, string)
		runs          int
	}{"shared, shared": {rlock, rlock, 1}, "shared, exclusive": {rlock, lock, 2}, "exclusive, shared": {lock, rlock, 2}} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, 3, func(t *testing.T, c *testCluster) {
				runs := 0
				c.nodes[0].update(t, func(tx *Tx) error {
					runs++
					if runs == 1 {
						c.nodes[1].update(t, func(tx *Tx) error { test.first(tx, "k"); return increment("a")(tx) })
					}
					test.second(tx, "k")
					return increment("b")(tx)
				})
				if runs != test.runs {
					t.Errorf("the second update ran %d times, want %d", runs, test.runs)
				}
			})
		})
	}
}

func TestRefusedOp(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, c *testCluster) {
		n, topic := c.nodes[0], kernel.Topic{ID: kernel.TopicID{1}, Name: "t"}
		group := catalog.PutShareGroup{Group: catalog.ShareGroup{Topic: topic.ID}}
		if _, err := n.Update(t.Context(), func(tx *Tx) error {
			tx.Add(group)
			return nil
		}); kernel.CodeOf(err) != kernel.CodeNotFound {
			t.Errorf("Update with a group of a missing topic: got %v, want CodeNotFound", err)
		}
		if _, err := n.Do(t.Context(), group); kernel.CodeOf(err) != kernel.CodeNotFound {
			t.Errorf("Do with a group of a missing topic: got %v, want CodeNotFound", err)
		}

		// An op that a concurrent change invalidates makes the function run again.
		n.update(t, func(tx *Tx) error { tx.Add(catalog.PutTopic{Topic: topic}); return nil })
		n.update(t, func(tx *Tx) error {
			if _, ok := tx.State.TopicByID(topic.ID); !ok {
				return nil
			}
			tx.Add(group)
			_, err := c.nodes[1].Do(t.Context(), catalog.DropTopic{ID: topic.ID})
			return err
		})
	})
}

func TestCommandIsAppliedOnceAfterLostResponse(t *testing.T) {
	for _, failover := range []bool{false, true} {
		t.Run(fmt.Sprint("failover=", failover), func(t *testing.T) {
			withCluster(t, 3, func(t *testing.T, c *testCluster) {
				leader, others := c.roles()
				var lost atomic.Bool
				c.onCommit(func() bool {
					first := !lost.Swap(true)
					if first && failover {
						leader.isolate()
					}
					return first
				})

				for _, want := range []int64{0, 10} {
					if res, err := others[0].Do(t.Context(), catalog.TakeProducers{Count: 10}); err != nil ||
						res.Producers != want {
						t.Errorf("first producer ID = %d, %v; want %d", res.Producers, err, want)
					}
				}
			})
		})
	}
}

// TestLeaseImpliesFreshCatalog checks that a change completes only after a node that cannot
// apply it has lost its lease, and that the node gets no lease until it has caught up.
func TestLeaseImpliesFreshCatalog(t *testing.T) {
	for name, fault := range map[string]func(*testNode){
		"isolated":        (*testNode).isolate,
		"not replicating": (*testNode).stopReplication,
	} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, 3, func(t *testing.T, c *testCluster) {
				leader, others := c.roles()
				fault(others[0])
				start := time.Now()
				revision := others[1].update(t, increment("k"))
				if took := time.Since(start); took > DefaultLease+DefaultLease/10 {
					t.Errorf("the update took %v, want about one lease", took)
				}
				wait.For(c.t, "two more renewals were attempted", func() bool {
					c.checkFresh(revision)
					return t.Failed() || time.Since(start) > DefaultLease+2*time.Second
				})

				ids, err := leader.Lagging(t.Context(), revision)
				if want := []kernel.ProcessID{others[0].Process()}; err != nil || !slices.Equal(ids, want) {
					t.Errorf("Lagging = %v, %v; want %v", ids, err, want)
				}

				others[0].rejoin()
				if err := others[0].AwaitLease(t.Context()); err != nil {
					t.Fatal(err)
				}
				c.checkFresh(revision)
			})
		})
	}
}

func TestFailoverKeepsLeases(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, c *testCluster) {
		leader, others := c.roles()
		c.pass(2 * DefaultLease) // the followers learn the last commit
		leader.isolate()
		start := time.Now()
		wait.For(c.t, "the former controller is fenced", func() bool {
			for _, n := range others {
				if !n.HasLease() {
					t.Fatalf("%s has no lease %v after the controller failed", n.id, time.Since(start))
				}
			}
			return others[0].State().ProcessFenced(leader.Process())
		})
		c.checkFresh(others[0].update(t, increment("k")))
	})
}

func TestFencedProcessDelaysNoChange(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, c *testCluster) {
		leader, others := c.roles()
		n, id := others[0], others[0].Process()
		var unavailable atomic.Bool
		n.OnAvailable(func(available bool) { unavailable.CompareAndSwap(false, !available) })
		n.isolate()
		c.pass((leasesUntilFence + 1) * DefaultLease)
		start := time.Now()
		leader.update(t, increment("k"))

		if took, fenced := time.Since(start), leader.State().ProcessFenced(id); !fenced || took > DefaultLease/10 {
			t.Errorf("fenced = %v and the update took %v, want true and no wait", fenced, took)
		}

		n.rejoin()
		if !n.AwaitRenewal(nil) || unavailable.Load() || n.Process() != id || leader.State().ProcessFenced(id) {
			t.Errorf("after a lapse of %v: lease = %v, was unavailable = %v, process = %d; want true, false and %d",
				time.Since(start), n.HasLease(), unavailable.Load(), n.Process(), id)
		}
	})
}

func TestFoundObjectDoesNotWaitForLaterChanges(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, c *testCluster) {
		_, others := c.roles()
		n := others[1]
		complete := n.update(t, increment("a"))
		others[0].isolate()
		pending, err := n.Submit(t.Context(), catalog.PutValue{Key: "b", Value: []byte{1}})
		if err != nil {
			t.Fatal(err)
		}
		start := time.Now()
		n.update(t, func(tx *Tx) error { tx.Found(complete); return nil })

		if took := time.Since(start); took > 0 {
			t.Errorf("finding the effect of a complete change took %v, want no wait", took)
		}

		n.update(t, func(tx *Tx) error { tx.Found(pending.Revision); return nil })
		c.checkFresh(pending.Revision)
	})
}

// After a change of cluster.heartbeat, nodes differ in Config.Lease until all have restarted.
func TestLeaseImpliesFreshCatalogWhileHeartbeatsDiffer(t *testing.T) {
	const slow = 2 * time.Second
	for name, setting := range map[string]time.Duration{"raised": slow, "lowered": DefaultLease / 2} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, 3, func(t *testing.T, c *testCluster) {
				leader, others := c.roles()
				if _, err := leader.Do(t.Context(), catalog.PutSettings{
					Settings: catalog.Settings{Heartbeat: setting},
				}); err != nil {
					t.Fatal(err)
				}

				n := others[0]
				if err := n.Close(t.Context()); err != nil {
					t.Fatal(err)
				}
				n.ownLease = LeaseFor(slow)
				n.start()

				wait.For(c.t, "the restarted node has a lease", n.HasLease)
				n.isolate()
				c.checkFresh(leader.update(t, increment("k")))
			})
		})
	}
}

func TestLostProcessIsEnded(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, c *testCluster) {
		leader, others := c.roles()
		n, old := others[0], others[0].Process()
		var contexts []context.Context
		n.OnProcess(func(ctx context.Context, _ kernel.ProcessID) { contexts = append(contexts, ctx) })
		n.isolate()
		start := time.Now()

		wait.For(c.t, "the process has ended", func() bool { return leader.State().ProcessEnded(old) })
		if took := time.Since(start); took < 9*time.Second || took > 11*time.Second {
			t.Errorf("the process was ended after %v, want 10s", took)
		}

		n.rejoin()
		wait.For(c.t, "the node has a lease again", n.HasLease)
		if id := n.Process(); id <= old || n.endedAs.Load() != uint32(id) {
			t.Errorf("got process %d and OnEnded(%d), want the same ID above %d", id, n.endedAs.Load(), old)
		}
		if len(contexts) != 2 || contexts[0].Err() == nil || contexts[1].Err() != nil {
			t.Errorf("OnProcess got %v, want an ended and a running context", contexts)
		}
	})
}

func TestProcessWithClosedPortIsEndedEarly(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, c *testCluster) {
		leader, others := c.roles()
		n, id := others[0], others[0].Process()
		n.portClosed.Store(true)
		c.pass(time.Minute)
		if leader.State().LeaseLost(id) {
			t.Fatal("a process that renews has lost its lease because its port is closed")
		}

		n.isolate()
		start := time.Now()
		wait.For(c.t, "the process has ended", func() bool { return leader.State().ProcessEnded(id) })
		if took := time.Since(start); took > 2*DefaultLease || n.HasLease() {
			t.Errorf("the process was ended after %v with HasLease = %v, want at most two leases and false", took, n.HasLease())
		}
	})
}

func TestNewControllerProbesAtOnce(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, c *testCluster) {
		leader, others := c.roles()
		id := leader.Process()
		leader.portClosed.Store(true)
		leader.isolate()

		wait.For(c.t, "another controller", func() bool {
			first, _ := others[0].cfg.Catalog.Leadership()
			second, _ := others[1].cfg.Catalog.Leadership()
			return first.Leader || second.Leader
		})

		elected := time.Now()
		wait.For(c.t, "the former one is fenced", func() bool {
			return others[0].State().ProcessFenced(id) || others[1].State().ProcessFenced(id)
		})

		if took := time.Since(elected); took >= DefaultLease/2 {
			t.Errorf("the process was fenced %v after the election, want less than half a lease", took)
		}
	})
}

func TestNodeTimeoutIsASetting(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, c *testCluster) {
		leader, others := c.roles()
		if _, err := leader.Do(t.Context(), catalog.PutSettings{
			Settings: catalog.Settings{NodeTimeout: 20 * time.Second},
		}); err != nil {
			t.Fatal(err)
		}

		id := others[0].Process()
		others[0].isolate()
		start := time.Now()
		wait.For(c.t, "the process has ended", func() bool { return leader.State().ProcessEnded(id) })
		if took := time.Since(start); took < 19*time.Second || took > 21*time.Second {
			t.Errorf("the process was ended after %v, want 20s", took)
		}
	})
}

func TestTimeWithoutQuorumIsNotSilence(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, c *testCluster) {
		for _, n := range c.nodes {
			n.isolate()
		}
		c.pass(time.Minute)
		for _, n := range c.nodes {
			n.rejoin()
		}
		for _, n := range c.nodes {
			wait.For(c.t, n.id+" has a lease again", n.HasLease)
			if n.endedAs.Load() != 0 {
				t.Errorf("the process of %s was ended", n.id)
			}
		}
	})
}

func TestCloseEndsProcessAtOnce(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, c *testCluster) {
		leader, others := c.roles()
		start := time.Now()
		if err := others[0].Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		others[0].isolate()
		leader.update(t, increment("k"))

		if took := time.Since(start); took > time.Second || others[0].HasLease() {
			t.Errorf("after Close: an update took %v and HasLease = %v, want no wait and false", took, others[0].HasLease())
		}
	})
}

func TestUpdateWithoutQuorumIsUnavailable(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, c *testCluster) {
		n := c.nodes[0]
		n.isolate()
		wait.For(c.t, "the lease has expired", func() bool { return !n.HasLease() })
		if _, err := n.Update(t.Context(), func(*Tx) error { return nil }); kernel.CodeOf(err) != kernel.CodeUnavailable {
			t.Errorf("Update without ops: got %v, want CodeUnavailable", err)
		}
	})
}

func TestForgottenLocksConflict(t *testing.T) {
	h := newLockHistory(0)
	for revision := uint64(1); revision <= 3*historySize; revision++ {
		h.record(lockSet{revision: true}, revision)
	}
	if n := len(h.current) + len(h.previous); n > 2*historySize {
		t.Errorf("the history holds %d keys, want at most %d", n, 2*historySize)
	}

	for key := uint64(1); key <= 3*historySize; key++ {
		if !h.conflicts(lockSet{key: false}, key-1) {
			t.Fatalf("no conflict with the lock at revision %d", key)
		}
	}
}
