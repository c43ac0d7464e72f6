package raftgroup

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

const standbyID = "s-standby"

// startWithStandby starts three voters and a standby. Their timing leaves room for a busy machine.
func startWithStandby(t *testing.T, o nodeOptions, limits *ApplyLimits) (c *cluster, leader, standby *node) {
	slow.Skip(t)
	o.timing = Timing{Heartbeat: 2 * time.Second, Commit: 10 * time.Millisecond}
	c = newCluster(t, o)
	leader = c.nodes[c.leader(t, 0, 1, 2)]

	o.servers = []Server{}
	o.limits = limits
	o.transport = func() (raft.Transport, error) { return c.net.Join(standbyID), nil }
	standby = startNode(t, standbyID, vfstest.NewMem(), o)
	t.Cleanup(func() {
		for _, n := range append(c.nodes, standby) {
			n.close(t)
		}
	})

	if err := leader.group.AddServer(t.Context(), Server{ID: standbyID, Address: standbyID, Learner: true}); err != nil {
		t.Fatal(err)
	}
	wait.Equal(t, "the standby's applied index", leader.group.AppliedIndex(), standby.group.AppliedIndex)
	return c, leader, standby
}

func holdCommits(t *testing.T, n *node, limit time.Duration) (hold *Hold) {
	t.Helper()
	wait.NoError(t, "a hold", func() (err error) {
		hold, err = n.group.Hold(limit)
		return err
	})
	return hold
}

func currentPosition(t *testing.T, n *node) []Position {
	t.Helper()
	p, err := holdCommits(t, n, time.Hour).Release()
	if err != nil {
		t.Fatal(err)
	}
	return []Position{p}
}

func TestLeaderThatIsCutOffWithItsStandbyIsNotVerified(t *testing.T) {
	c, leader, _ := startWithStandby(t, nodeOptions{}, nil)
	if err := leader.group.VerifyLeader(t.Context()); err != nil {
		t.Fatalf("VerifyLeader with all voters = %v, want nil", err)
	}

	for _, n := range c.nodes {
		if n != leader {
			c.net.Isolate(n.id)
		}
	}

	if err := leader.group.VerifyLeader(t.Context()); !errors.Is(err, ErrNotLeader) {
		t.Errorf("VerifyLeader with only the standby = %v, want ErrNotLeader", err)
	}
	if left := leader.group.Lease() - leader.group.lease.now(); left > 0 {
		t.Errorf("the lease has %v left, want none", time.Duration(left))
	}
}

func TestHeldCommitsHaveNoEffectOnAnyNode(t *testing.T) {
	c, leader, _ := startWithStandby(t, nodeOptions{}, nil)
	hold := holdCommits(t, leader, time.Hour)
	before := leader.group.CommitIndex()

	for i := range uint64(3) { // each append would carry the commit of the previous one
		leader.group.Propose([]byte{byte(i)}, func(err error) { t.Error(err) })
		wait.Above(t, "the leader's commit index", before+i, leader.group.CommitIndex)
		leader.group.AnnounceCommit()
	}
	for _, n := range c.nodes {
		if got := n.group.DispatchedIndex(); got > before {
			t.Errorf("%s has applied entry %d during a hold at %d", n.id, got, before)
		}
	}

	if p, err := hold.Release(); err != nil || p.Index != before || !leader.group.Has(p) {
		t.Errorf("Release = %+v, %v; want the entry at %d", p, err, before)
	}
	wait.Equal(t, "the applied index after the hold", before+3, leader.group.AppliedIndex)
}

func TestHoldGivesNoPositionAfterItsLimitOrAnElection(t *testing.T) {
	c, leader, _ := startWithStandby(t, nodeOptions{}, nil)

	expired := holdCommits(t, leader, time.Millisecond)
	leader.propose(t, "after", 1, 1)
	if p, err := expired.Release(); err == nil {
		t.Errorf("Release after the limit = %+v, want an error", p)
	}

	deposed := holdCommits(t, leader, time.Hour)
	at := c.leader(t, 0, 1, 2)
	c.net.Isolate(leader.id)
	c.leader(t, (at+1)%3, (at+2)%3)
	if p, err := deposed.Release(); err == nil {
		t.Errorf("Release after an election = %+v, want an error", p)
	}
}

func TestSealBindsTheNextLeaderUntilItEnds(t *testing.T) {
	var ended atomic.Bool
	c, leader, _ := startWithStandby(t, nodeOptions{sealHolds: func(string) bool { return !ended.Load() }}, nil)
	if err := leader.group.Seal(t.Context(), "one"); err != nil {
		t.Fatal(err)
	}
	at := c.leader(t, 0, 1, 2)
	c.net.Isolate(leader.id)
	next := c.nodes[c.leader(t, (at+1)%3, (at+2)%3)]

	var refused atomic.Bool
	next.group.Propose([]byte("sealed"), func(err error) { refused.Store(errors.Is(err, ErrNotApplied)) })
	wait.For(t, "the refusal of a proposal", refused.Load)
	if got := currentPosition(t, next)[0].Seal; got != "one" {
		t.Errorf("seal of the position = %q, want one", got)
	}

	ended.Store(true)
	next.propose(t, "open", 1, 1)
	if _, count, _ := next.machine.state(); count != 1 || next.group.CommittedSeal() != "" {
		t.Errorf("the machine has %d commands and the seal is %q, want one command and no seal", count, next.group.CommittedSeal())
	}
}

func TestProtectedStandbyStaysAtItsPosition(t *testing.T) {
	var limits ApplyLimits
	c, leader, standby := startWithStandby(t, nodeOptions{keep: 1}, &limits)
	first := currentPosition(t, leader)
	if !limits.Protect(first) {
		t.Fatal("Protect at the current position = false, want true")
	}

	leader.propose(t, "a", 20, 10)
	second := currentPosition(t, leader)
	leader.propose(t, "b", 20, 10)
	wait.Equal(t, "the end of the standby's log", leader.group.LastIndex(), standby.group.LastIndex)
	if got := standby.group.AppliedIndex(); got != first[0].Index {
		t.Errorf("applied index = %d, want %d", got, first[0].Index)
	}
	limits.Advance(second)
	wait.Equal(t, "the applied index", second[0].Index, standby.group.AppliedIndex)

	conflict := retryingStore{standby.group.store, standby.group}.DeleteRange(second[0].Index, standby.group.LastIndex())
	if !errors.Is(conflict, errDiverged) || !limits.Diverged() {
		t.Errorf("deletion of an applied entry = %v and Diverged = %v, want a refusal and true", conflict, limits.Diverged())
	}

	c.net.Isolate(standbyID)
	leader.propose(t, "c", 100, 10)
	newest := leader.checkpoint(t)
	c.net.Rejoin(standbyID)
	wait.For(t, "a refused checkpoint", limits.Refused)

	limits.SetPaused(false)
	wait.Equal(t, "the applied index of the free standby", newest.Index, standby.group.AppliedIndex)
	if limits.Protect(second) {
		t.Error("Protect before the installed checkpoint = true, want false")
	}
}
