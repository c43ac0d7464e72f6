package raftgroup

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/integration/codebase/mutants"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// settleTime is long enough for everything that does not wait for a disk, and shorter than a disk stall.
const settleTime = 500 * time.Millisecond

// syncCluster is a cluster on disks whose first leader has committed an entry on all nodes.
type syncCluster struct {
	*cluster
	*disks
	lead      int
	first     *node // the first leader
	followers []*node
}

func startSyncCluster(t *testing.T, d *disks, o nodeOptions) *syncCluster {
	o.disk, o.fileSize = d.attach, smallFile
	c := &syncCluster{cluster: newCluster(t, o), disks: d}
	t.Cleanup(func() { c.close(t) })

	c.lead = c.leader(t, c.from(0)...)
	c.first, c.followers = c.nodes[c.lead], slices.Concat(c.nodes[c.lead+1:], c.nodes[:c.lead])
	c.first.propose(t, "before", 1, 10)
	c.waitEqual(t, c.from(c.lead)...)
	return c
}

// from returns the indexes of all nodes, beginning with first.
func (c *syncCluster) from(first int) (indexes []int) {
	for i := range c.nodes {
		indexes = append(indexes, (first+i)%len(c.nodes))
	}
	return indexes
}

// submit proposes a command, and returns its index and a channel for its failure.
func (n *node) submit(data string) (index uint64, failed chan error) {
	index, failed = n.group.LastIndex()+1, make(chan error, 1)
	n.group.Propose([]byte(data), func(err error) { failed <- err })
	return index, failed
}

func (n *node) waitApplied(t *testing.T, data string) {
	t.Helper()
	n.machine.waitFor(t, n.id+" to apply "+data, func() bool { return n.machine.seen[data] != 0 })
}

// wantUncommitted checks that no node has applied an entry or reports it as committed.
func wantUncommitted(t *testing.T, index uint64, nodes ...*node) {
	t.Helper()
	for _, n := range nodes {
		g := n.group
		for name, got := range map[string]uint64{
			"AppliedIndex":      g.AppliedIndex(),
			"DispatchedIndex":   g.DispatchedIndex(),
			"CommitIndex":       g.CommitIndex(),
			"Stats.CommitIndex": g.Stats().CommitIndex,
			"CommittedIn":       g.CommittedIn(g.Term(), index),
		} {
			if got >= index {
				t.Errorf("violation: %s of %s = %d, but no majority has synced entry %d", name, n.id, got, index)
			}
		}
	}
}

func TestCommitTakesOneSync(t *testing.T) {
	const syncTime = 10 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		c := startSyncCluster(t, &disks{beforeSync: func() { time.Sleep(syncTime) }}, nodeOptions{})
		for i := range 10 {
			begin := time.Now()
			c.first.propose(t, fmt.Sprint(i), 1, 10)
			if took := time.Since(begin); took != syncTime {
				t.Errorf("a commit took %v, want one sync of %v", took, syncTime)
			}
		}
	})
}

// The library takes an entry for committed once the leader has written it and one follower has synced it.
func TestSyncOfLeaderPrecedesCommit(t *testing.T) {
	for name, wire := range map[string]func(raft.Transport) raft.Transport{"pipeline": nil, "single appends": withoutPipelines} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startSyncCluster(t, new(disks), nodeOptions{wire: wire})
				c.net.Isolate(c.followers[1].id)
				release := c.hold(c.first)
				defer release()

				index, _ := c.first.submit("held")
				time.Sleep(settleTime)
				c.first.group.AnnounceCommit()
				time.Sleep(settleTime)
				if got := c.copies(t, index, c.first.group.Term()); got != 1 {
					t.Errorf("%d disks have the entry, want that of one follower", got)
				}
				wantUncommitted(t, index, c.nodes...)

				release()
				c.first.waitApplied(t, "held")
				c.followers[0].waitApplied(t, "held")
			})
		})
	}
}

func TestSyncOfFollowerPrecedesCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startSyncCluster(t, new(disks), nodeOptions{})
		for _, n := range c.followers {
			defer c.hold(n)()
		}

		index, _ := c.first.submit("held")
		time.Sleep(fastTiming.Lease / 2)
		wantUncommitted(t, index, c.nodes...)
	})
}

func TestSyncPrecedesSendingOfOtherEntries(t *testing.T) {
	for name, appendEntry := range map[string]func(*testing.T, *syncCluster) error{
		"barrier": func(t *testing.T, c *syncCluster) error { return c.first.group.Barrier(t.Context()) },
		"configuration": func(t *testing.T, c *syncCluster) error {
			return c.first.group.DemoteServer(t.Context(), c.followers[0].id)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startSyncCluster(t, new(disks), nodeOptions{})
				last := c.first.group.LastIndex()
				release := c.hold(c.first)
				done := make(chan error)
				go func() { done <- appendEntry(t, c) }()

				time.Sleep(settleTime)
				if got := c.followers[1].group.LastIndex(); got != last {
					t.Errorf("violation: a follower has entry %d before the leader has synced it", got)
				}
				release()
				if err := <-done; err != nil {
					t.Error(err)
				}
			})
		})
	}
}

func TestSyncOfSingleVoterIsNotDeferred(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := new(disks)
		n := startNode(t, "a", d.attach("a", vfstest.NewMem()), nodeOptions{timing: fastTiming})
		defer n.close(t)
		n.waitLeader(t)
		defer d.hold(n)()

		index, _ := n.submit("held")
		time.Sleep(settleTime)
		if got := n.group.LastIndex(); got >= index {
			t.Errorf("LastIndex during the sync = %d, want less than %d", got, index)
		}
	})
}

// The followers have the entry, so even a full disk must not make the proposal count as not applied.
func TestSyncFailureEndsLeadership(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startSyncCluster(t, new(disks), nodeOptions{})
		release := c.hold(c.first)
		index, failed := c.first.submit("unsynced")
		time.Sleep(settleTime)
		c.disk(c.first.id).fault.Add(vfstest.Rule{Op: vfstest.OpSync, Times: 1, Err: vfs.ErrNoSpace})
		release()
		time.Sleep(settleTime)

		select {
		case err := <-failed:
			if !errors.Is(err, ErrUnknown) || errors.Is(err, ErrNotApplied) {
				t.Errorf("violation: the proposal failed with %v, want ErrUnknown", err)
			}
		default:
			t.Error("violation: the proposal has not failed, want ErrUnknown")
		}

		wantUncommitted(t, index, c.first)
		if leads, _ := c.first.group.Leader(); leads {
			t.Fatal("violation: the node leads after its sync has failed")
		}

		c.restartAndCompare(t, c.cutPower(c.first, nil))
	})
}

// The next leader commits an entry that the first has sent and lost.
func TestSyncCutByPowerLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startSyncCluster(t, new(disks), nodeOptions{})
		release := c.hold(c.first)
		c.first.submit("unsynced")
		time.Sleep(settleTime)
		left := c.cutPower(c.first, nil)
		release()
		c.restartAndCompare(t, left)
	})
}

// The target of a transfer commits an entry that the first leader has yet to sync, and then loses.
func TestSyncOutlastsTransfer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startSyncCluster(t, new(disks), nodeOptions{})
		release := c.hold(c.first)
		defer release()
		index, _ := c.first.submit("unsynced")
		time.Sleep(settleTime)

		ctx, cancel := context.WithTimeout(t.Context(), settleTime)
		defer cancel()
		_ = c.first.group.TransferLeadershipTo(ctx, c.followers[0].id) // the first leader cannot store the new term
		c.leader(t, (c.lead+1)%3)
		c.followers[0].waitApplied(t, "unsynced")
		wantUncommitted(t, index, c.first)

		left := c.cutPower(c.first, nil)
		release()
		c.restartAndCompare(t, left)
	})
}

// A wait for a sync can fail after that sync has covered a later barrier, if the log fails or closes in between.
func TestSyncErrorFailsBarrier(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startSyncCluster(t, new(disks), nodeOptions{})
		synctest.Wait()
		c.first.group.fsm.sync = func(uint64) error { return errPower }

		_, failed := c.first.submit("skipped")
		select {
		case <-failed:
		case <-time.After(time.Minute):
			t.Fatal("violation: the proposal has not failed after its sync did")
		}

		if err := c.first.group.Barrier(t.Context()); !errors.Is(err, errSkipped) {
			t.Errorf("violation: Barrier after an entry that was not applied = %v, want %v", err, errSkipped)
		}
	})
}

// restartAndCompare restarts the first leader after a failover, and checks that it gets the entry "unsynced" back.
func (c *syncCluster) restartAndCompare(t *testing.T, left vfs.FS) {
	c.first.close(t)
	c.start(t, c.lead, left)
	next := c.leader(t, (c.lead+1)%3, (c.lead+2)%3)
	c.nodes[next].propose(t, "after", 1, 10)
	c.waitEqual(t, next, 0, 1, 2)
	c.nodes[c.lead].waitApplied(t, "unsynced")
}

// A log that is closed during a sync fails one wait, and may still finish the sync.
func TestSyncErrorLeavesNoGap(t *testing.T) {
	machine, result := newHashFSM(), errors.New("closed")
	f := &fsm{machine: machine, sync: func(uint64) error { return result }}
	f.Apply(&raft.Log{Index: 1})
	result = nil
	f.Apply(&raft.Log{Index: 2})
	if index, _, _ := machine.state(); index != 0 {
		t.Errorf("violation: entry %d was applied without the one before it", index)
	}
}

// TestSyncHistories runs the library with random delays of syncs, partitions, elections, membership changes
// and power losses, on three nodes for even seeds and five for odd ones.
// Whenever a node applies an entry or reports it as committed, crash copies of a majority of the disks must
// have it. A seed fixes the faults, but not the order of goroutines.
func TestSyncHistories(t *testing.T) {
	histories, first := int64(10), time.Now().UnixNano()
	if testing.Short() {
		histories = 2
	}
	if n, err := strconv.ParseInt(os.Getenv("TEST_HISTORIES"), 10, 64); err == nil {
		histories = n
	}
	if n, err := strconv.ParseInt(os.Getenv("TEST_SEED"), 10, 64); err == nil {
		first = n
	}

	for seed := first; seed < first+histories; seed++ {
		h := &syncHistory{
			t:       t,
			rng:     rand.New(rand.NewSource(seed)),
			delays:  rand.New(rand.NewSource(-seed)),
			size:    3 + 2*int(seed&1),
			applied: map[string]bool{},
			refused: map[string]bool{},
		}
		synctest.Test(t, h.run)
		if t.Failed() {
			t.Fatalf("TEST_SEED=%d TEST_HISTORIES=1", seed)
		}
	}
}

type syncHistory struct {
	*syncCluster
	t     *testing.T
	rng   *rand.Rand
	disks disks
	size  int // nodes

	started atomic.Bool // the cluster is set up

	mu      sync.Mutex
	delays  *rand.Rand
	applied map[string]bool // commands that any node has applied
	refused map[string]bool // commands that failed with ErrNotApplied
}

func (h *syncHistory) run(t *testing.T) {
	h.t, h.disks.beforeSync = t, h.delaySync
	h.syncCluster = startSyncCluster(t, &h.disks, nodeOptions{size: h.size, applying: h.checkApply})
	h.started.Store(true)

	for round := range 200 {
		time.Sleep(time.Duration(h.rng.Intn(30)) * time.Millisecond)
		h.disturb()
		for _, n := range h.nodes {
			h.checkCommit(n)
			if leads, _ := n.group.Leader(); leads {
				h.propose(n, fmt.Sprint(n.id, "-", round))
			}
		}
	}

	for _, n := range h.nodes {
		h.net.Rejoin(n.id)
	}
	h.checkEnd()
}

// delaySync makes most syncs take a few milliseconds, and some longer than an election.
func (h *syncHistory) delaySync() {
	if !h.started.Load() {
		return // the first leader must last until its first commit
	}

	h.mu.Lock()
	delay := time.Duration(h.delays.Int63n(int64(20 * time.Millisecond)))
	if h.delays.Intn(60) == 0 {
		delay *= 30
	}
	h.mu.Unlock()
	time.Sleep(delay)
}

func (h *syncHistory) disturb() {
	i := h.rng.Intn(h.size)
	n := h.nodes[i]
	switch h.rng.Intn(50) {
	case 0:
		h.net.Isolate(n.id)
	case 1:
		h.net.Cut(n.id, h.nodes[(i+1)%h.size].id)
	case 2, 3, 4, 5:
		for _, other := range h.nodes {
			h.net.Rejoin(other.id)
		}
	case 6, 7:
		left := h.disks.cutPower(n, h.rng)
		n.close(h.t)
		h.start(h.t, i, left)
	case 8:
		_ = n.group.Campaign(n.group.Term()) // fails unless the node leads; a transfer would spin while fake time stands still
	case 9, 10, 11, 12, 13:
		n.group.AnnounceCommit()
	case 14, 15, 16, 17:
		h.changeMembership(n)
	}
}

// changeMembership asks n to demote or promote the last node, which leaves the size of a majority as it is. The
// change fails unless n leads, and may still be pending on return.
func (h *syncHistory) changeMembership(n *node) {
	ctx, cancel := context.WithTimeout(h.t.Context(), time.Millisecond)
	defer cancel()

	if last := h.opts.servers[h.size-1]; slices.Contains(n.group.Servers(), last) {
		_ = n.group.DemoteServer(ctx, last.ID)
	} else {
		_ = n.group.AddServer(ctx, last)
	}
}

func (h *syncHistory) propose(n *node, prefix string) {
	for i := range 1 + h.rng.Intn(3) {
		data := fmt.Sprint(prefix, "-", i)
		n.group.Propose([]byte(data), func(err error) {
			h.mu.Lock()
			defer h.mu.Unlock()
			h.refused[data] = errors.Is(err, ErrNotApplied)
		})
	}
}

// checkApply checks the last entry. A log that has it has the earlier ones too.
func (h *syncHistory) checkApply(id string, entries []Entry) {
	last := entries[len(entries)-1]
	if got := h.disks.copies(h.t, last.Index, last.Term); got <= h.size/2 {
		h.t.Errorf("violation: %s applies entry %d, which %d of %d disks have", id, last.Index, got, h.size)
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	for _, e := range entries {
		h.applied[string(e.Data)] = true
	}
}

func (h *syncHistory) checkCommit(n *node) {
	index := n.group.CommitIndex()
	if index <= n.group.AppliedIndex() {
		return
	}
	term, _ := n.wal.Group(7).Term(index)
	if got := h.disks.copies(h.t, index, term); term == 0 || got <= h.size/2 {
		h.t.Errorf("violation: %s reports entry %d of term %d as committed, which %d of %d disks have",
			n.id, index, term, got, h.size)
	}
}

// checkEnd checks that all nodes end with every command that any has applied, and with none that was refused.
func (h *syncHistory) checkEnd() {
	lead := h.leader(h.t, h.from(0)...)
	for h.nodes[lead].group.Barrier(h.t.Context()) != nil {
		time.Sleep(fastTiming.Heartbeat)
		lead = h.leader(h.t, h.from(0)...)
	}
	h.waitEqual(h.t, h.from(lead)...)

	machine := h.nodes[lead].machine
	machine.mu.Lock()
	defer machine.mu.Unlock()
	h.mu.Lock()
	defer h.mu.Unlock()

	for data := range h.applied {
		if machine.seen[data] == 0 {
			h.t.Errorf("violation: %s was applied and is lost", data)
		}
		if h.refused[data] {
			h.t.Errorf("violation: %s failed with ErrNotApplied and was applied", data)
		}
	}
}

// TestSafeguardMutants removes each safeguard of DESIGN.md in turn. The histories must also find by themselves
// those that a random schedule reaches.
func TestSafeguardMutants(t *testing.T) {
	slow.Skip(t)
	const finding = `violation: .*`
	mutants.Check(t, mutants.Run{Test: "Test(Sync(Of|Precedes|Failure|Error)|Announce|FollowerCommits).*", Finding: finding},
		"apply-before-sync", "apply-after-gap", "commit-index-unsynced", "append-reports-unsynced", "pipeline-reports-unsynced",
		"follower-defers-sync", "every-entry-deferred", "failed-sync-keeps-leading",
		"failed-sync-no-outcome", "failed-sync-not-applied",
		"announce-without-position", "commit-beyond-match")
	mutants.Check(t, mutants.Run{Test: "TestSyncHistories", Env: []string{"TEST_HISTORIES=100"}, Finding: finding},
		"apply-before-sync", "commit-index-unsynced", "pipeline-reports-unsynced", "follower-defers-sync")
}
