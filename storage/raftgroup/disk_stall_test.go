package raftgroup

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// TestLeaderDiskStall checks that a leader with a stalled disk stops sending heartbeats,
// which would otherwise prevent an election. A merely slow sync must not cause a
// failover.
func TestLeaderDiskStall(t *testing.T) {
	for name, op := range map[string]vfstest.Op{"write": vfstest.OpWrite, "sync": vfstest.OpSync} {
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { testLeaderDiskStall(t, op) }) })
	}
}

func testLeaderDiskStall(t *testing.T, op vfstest.Op) {
	var hung atomic.Pointer[node]
	proceed := make(chan struct{}, 1)
	c := newCluster(t, nodeOptions{disk: func(id string, fs vfs.FS) vfs.FS {
		return vfstest.NewFault(fs, vfstest.Rule{
			Op:   op,
			Name: "*.wal",
			Before: func(vfstest.Op, string) {
				if n := hung.Load(); n != nil && n.id == id {
					<-proceed
				}
			},
		})
	}})

	lead := c.leader(t, 0, 1, 2)
	old := c.nodes[lead]
	old.propose(t, "before", 5, 10)
	others := []int{(lead + 1) % 3, (lead + 2) % 3}

	hung.Store(old)
	failed := make(chan error, 2)
	old.group.Propose([]byte("slow"), func(err error) { failed <- err })
	time.Sleep(stallFactor * fastTiming.Heartbeat / 2) // synctest fake time
	if leads, _ := old.group.Leader(); !leads {
		t.Error("the leader stepped down after a slow sync")
	}

	proceed <- struct{}{}
	old.machine.waitFor(t, "the slow proposal", func() bool { return old.machine.seen["slow"] != 0 })

	old.group.Propose([]byte("hangs"), func(err error) { failed <- err })
	next := c.leader(t, others...)
	if leads, _ := old.group.Leader(); leads || old.group.Leadership().Leader {
		t.Error("the stalled node still reports leadership after the failover")
	}

	c.nodes[next].propose(t, "after", 5, 10)
	hung.Store(nil)
	proceed <- struct{}{}
	if op == vfstest.OpSync { // the followers have stored the entry meanwhile
		old.machine.waitFor(t, "the in-flight proposal", func() bool { return old.machine.seen["hangs"] != 0 })
	} else if err := <-failed; !errors.Is(err, ErrUnknown) {
		t.Errorf("in-flight proposal: got %v, want ErrUnknown", err)
	}

	c.waitEqual(t, next, (next+1)%3, (next+2)%3)
	for _, n := range c.nodes {
		n.close(t)
	}
}

// TestDiskStallOnFirstLeaderWrite checks that a stall also causes a failover before the
// new leader has been announced.
func TestDiskStallOnFirstLeaderWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var hung atomic.Pointer[node]
		proceed := make(chan struct{})
		c := newCluster(t, nodeOptions{disk: func(id string, fs vfs.FS) vfs.FS {
			return vfstest.NewFault(fs, vfstest.Rule{
				Op:   vfstest.OpSync,
				Name: "*.wal",
				Before: func(vfstest.Op, string) {
					if n := hung.Load(); n != nil && n.id == id && n.group.raft.Load().State() == raft.Leader {
						<-proceed
					}
				},
			})
		}})

		first := c.leader(t, 0, 1, 2)
		second := (first + 1) % 3
		hung.Store(c.nodes[second])
		c.move(t, first, second)
		next := c.leader(t, first, (first+2)%3)
		c.nodes[next].propose(t, "after", 5, 10)
		close(proceed)
		c.waitEqual(t, next, second)

		// The recovered node can lead again. Its new term is not muted, even if it wins at the moment of its recovery.
		c.move(t, next, second)
		c.leader(t, second)
		c.nodes[second].propose(t, "again", 5, 10)
		c.close(t)
	})
}

// TestSingleVoterDiskStall checks that a single voter stays leader during a disk stall.
func TestSingleVoterDiskStall(t *testing.T) { synctest.Test(t, testSingleVoterDiskStall) }

func testSingleVoterDiskStall(t *testing.T) {
	var diskStalled atomic.Bool
	proceed := make(chan struct{})
	n := startNode(t, "a", vfstest.NewFault(vfstest.NewMem(), vfstest.Rule{
		Op:   vfstest.OpSync,
		Name: "*.wal",
		Before: func(vfstest.Op, string) {
			if diskStalled.Load() {
				<-proceed
			}
		},
	}), nodeOptions{timing: fastTiming})

	n.waitLeader(t)
	diskStalled.Store(true)
	n.group.Propose([]byte("hangs"), func(err error) { t.Errorf("proposal failed: %v", err) })
	time.Sleep(3 * stallFactor * fastTiming.Heartbeat) // synctest fake time
	diskStalled.Store(false)
	close(proceed)
	n.machine.waitFor(t, "the stalled proposal", func() bool { return n.machine.seen["hangs"] != 0 })

	if leads, _ := n.group.Leader(); !leads {
		t.Error("the single voter stepped down")
	}
	n.close(t)
}
