package raftgroup

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// TestSettings checks the hashicorp/raft settings that this package depends on.
func TestSettings(t *testing.T) {
	n := startNode(t, "a", vfstest.NewMem(), nodeOptions{})
	defer n.close(t)

	c := n.group.raftConfig()
	for what, ok := range map[string]bool{
		"proposals are batched into one sync":                     c.BatchApplyCh,
		"an isolated node does not raise its term":                !c.PreVoteDisabled,
		"the library makes no snapshots":                          c.SnapshotThreshold > 1<<62 && c.SnapshotInterval >= time.Hour,
		"checkpoints are restored before NewRaft, and not by it":  c.NoSnapshotRestoreOnStart && !c.RestoreCommittedLogs,
		"a removed member does not shut down by itself":           !c.ShutdownOnRemove,
		"a slow watcher does not immediately block the main loop": c.NotifyCh != nil && cap(c.NotifyCh) >= 16,
		"metric names contain no peer names":                      c.NoLegacyTelemetry,
		"group commits and messages are bounded: 16 entries":      c.MaxAppendEntries == 16,
		"a 200 ms disk stall causes no failover":                  c.LeaderLeaseTimeout >= 400*time.Millisecond,
		"a leader steps down before another can be elected": c.LeaderLeaseTimeout < c.HeartbeatTimeout &&
			c.HeartbeatTimeout == c.ElectionTimeout,
		"the log keeps entries for briefly unreachable followers": n.group.cfg.KeepPeers >= 64<<20,
	} {
		if !ok {
			t.Errorf("configuration does not ensure that %s", what)
		}
	}

	if _, err := n.group.fsm.Snapshot(); !errors.Is(err, raft.ErrNothingNewToSnapshot) {
		t.Errorf("Snapshot: got %v, want ErrNothingNewToSnapshot", err)
	}
}

// TestGroupCommit checks that proposals made during a sync share the next sync, even if
// they come from one proposer.
func TestGroupCommit(t *testing.T) {
	fault := vfstest.NewFault(vfstest.NewMem())
	n := startNode(t, "a", fault, nodeOptions{})

	n.waitLeader(t)
	n.propose(t, "before", 1, 10)
	fault.Add(vfstest.Rule{Op: vfstest.OpSync, Name: "*.wal", Delay: 20 * time.Millisecond})
	before, count := n.wal.Stats().Syncs, 160
	_, had, _ := n.machine.state()
	for range count {
		n.group.Propose([]byte("x"), func(err error) { t.Errorf("proposal failed: %v", err) })
	}
	n.machine.waitFor(t, "all proposals", func() bool { return n.machine.count == had+uint64(count) })

	if syncs := n.wal.Stats().Syncs - before; syncs > int64(count)/4 {
		t.Errorf("got %d syncs for %d proposals, want at most a quarter as many", syncs, count)
	}

	fault.Clear()
	n.close(t)
}

// TestPreVotePreventsDisruption checks that an isolated follower neither raises its term
// nor deposes the leader when it returns. The transport wrappers must therefore expose
// pre-vote support.
func TestPreVotePreventsDisruption(t *testing.T) {
	synctest.Test(t, testPreVotePreventsDisruption)
}

func testPreVotePreventsDisruption(t *testing.T) {
	c := newCluster(t, nodeOptions{})
	lead := c.leader(t, 0, 1, 2)
	away := (lead + 1) % 3
	c.nodes[lead].propose(t, "before", 3, 10)
	c.waitEqual(t, lead, away, (lead+2)%3)
	term := c.nodes[lead].group.Term()
	for round := range 3 {
		c.net.Isolate(c.nodes[away].id)
		time.Sleep(20 * fastTiming.Heartbeat) // synctest fake time; spans many election timeouts
		if got := c.nodes[away].group.Term(); got != term {
			t.Errorf("term of the isolated follower = %d, want %d", got, term)
		}
		c.net.Rejoin(c.nodes[away].id)
		c.nodes[lead].propose(t, fmt.Sprint("after", round), 3, 10)
		c.waitEqual(t, lead, away, (lead+2)%3)
	}

	// Asymmetric partition: the follower can send but not receive.
	for _, n := range c.nodes {
		if n != c.nodes[away] {
			c.net.Cut(n.id, c.nodes[away].id)
		}
	}

	time.Sleep(20 * fastTiming.Heartbeat)
	if ok, _ := c.nodes[lead].group.Leader(); !ok || c.nodes[lead].group.Term() != term {
		t.Errorf("the partitioned follower deposed the leader: term = %d, want %d", c.nodes[lead].group.Term(), term)
	}

	for _, n := range c.nodes {
		c.net.Rejoin(n.id)
	}
	c.nodes[c.leader(t, 0, 1, 2)].propose(t, "end", 3, 10)
	for _, n := range c.nodes {
		n.close(t)
	}
}
