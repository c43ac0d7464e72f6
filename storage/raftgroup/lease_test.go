package raftgroup

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
	"github.com/trivium-mq/trivium/storage/wal"
)

func voters(ids ...string) (c raft.Configuration) {
	for _, id := range ids {
		c.Servers = append(c.Servers, raft.Server{ID: raft.ServerID(id), Suffrage: raft.Voter})
	}
	return c
}

// TestLease checks that the lease runs from the send time of the latest message that a
// quorum acknowledged in the current term, and is suspended during a leadership
// transfer.
func TestLease(t *testing.T) {
	now, renewals := int64(1000), 0
	l := NewLease(&Config{
		NodeID: "a",
		Timing: Timing{Lease: 100},
		Mono: func() int64 {
			return now
		},
		OnLease: func() { renewals++ },
	})

	is := func(want int64) {
		t.Helper()
		if got := l.Until.Load(); got != want {
			t.Fatalf("lease expiry = %d, want %d", got, want)
		}
	}

	l.Acked("b", 7, 990)
	is(0) // not the leader yet
	l.Begin(7, voters("a", "b", "c"))
	is(1090)
	l.Acked("c", 6, 1000)
	l.Acked("b", 7, 980)
	is(1090) // acks from another term and late acks are ignored
	l.Acked("c", 7, 995)
	is(1095)
	l.configure(voters("a", "b", "c", "d", "e"))
	is(1090) // quorum now needs two peers
	l.configure(voters("a"))
	is(Forever)
	c := voters("a", "b", "c")
	c.Servers[2].Suffrage = raft.Nonvoter
	l.configure(c)
	is(1090)
	l.configure(voters("b", "c", "d")) // the node leads until its removal commits
	is(1090)
	l.configure(voters("a", "b", "c"))
	renewals = 0
	now = 1095
	l.Acked("b", 7, 1094)
	now = 1300

	if renewals != 1 { // the lease had just expired
		t.Fatalf("got %d renewals, want 1", renewals)
	}

	l.Suspend()
	is(0)
	l.Acked("b", 7, 1299)
	is(0)
	l.Resume()
	is(0)
	l.Acked("c", 7, 1300)
	is(1400)

	if renewals != 2 {
		t.Fatalf("got %d renewals, want 2", renewals)
	}

	l.Begin(0, raft.Configuration{})
	is(0)
}

// TestLeaseEnds checks that an isolated leader's lease expires before another leader is
// elected and that a transfer revokes the lease.
func TestLeaseEnds(t *testing.T) { synctest.Test(t, testLeaseEnds) }

func testLeaseEnds(t *testing.T) {
	c := newCluster(t, nodeOptions{})
	lead := c.leader(t, 0, 1, 2)
	g := c.nodes[lead].group
	held := func(g *Group) bool { return g.lease.now() < g.Lease() }
	wait.For(t, "a lease", func() bool { return held(g) })

	c.net.Isolate(c.nodes[lead].id)
	others := []int{(lead + 1) % 3, (lead + 2) % 3}
	next := c.leader(t, others...)
	if held(g) {
		t.Fatal("the old leader holds a lease while another node leads")
	}

	c.net.Rejoin(c.nodes[lead].id)
	g = c.nodes[next].group
	wait.For(t, "the new leader's lease", func() bool { return held(g) })

	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	wait.NoError(t, "a transfer", func() error {
		return c.nodes[next].group.TransferLeadershipTo(ctx, c.nodes[lead].id)
	})
	if held(g) {
		t.Fatal("the old leader holds a lease after the transfer")
	}

	c.nodes[c.leader(t, lead)].propose(t, "x", 3, 10)
	if err := g.TransferLeadershipTo(ctx, "nobody"); err == nil {
		t.Fatal("transfer to an unknown server succeeded")
	}

	for _, n := range c.nodes {
		n.close(t)
	}
}

// TestSingleVoterLease checks that the lease of a single voter never expires.
func TestSingleVoterLease(t *testing.T) {
	n := startNode(t, "a", vfstest.NewMem(), nodeOptions{})
	n.waitLeader(t)
	if n.group.Lease() != Forever || !n.group.Alone() || !n.group.MayVote() {
		t.Fatalf("lease = %d, single voter = %v, may vote = %v; want Forever, true, true",
			n.group.Lease(), n.group.Alone(), n.group.MayVote())
	}
	n.close(t)
}

// TestNoVoteAfterStart checks that a restarted node does not vote until any lease it
// supported before the restart has expired.
func TestNoVoteAfterStart(t *testing.T) {
	log, err := wal.Open(vfstest.NewMem(), "wal", wal.Options{})
	if err != nil {
		t.Fatal(err)
	}

	now := int64(0)
	s := &store{Group: log.Group(7), now: func() int64 { return now }}
	s.quiet.Store(100)
	if err := s.SetUint64([]byte(keyVoteTerm), 3); !errors.Is(err, errVotingDisabled) || s.mayVote() {
		t.Fatalf("storing a vote right after startup: got %v, want voting to be blocked", err)
	}

	if err := s.SetUint64([]byte(KeyCurrentTerm), 3); err != nil {
		t.Fatal(err)
	}
	now = 100
	if !s.mayVote() {
		t.Error("voting is still blocked after the lease period")
	}

	if err := errors.Join(s.SetUint64([]byte(keyVoteTerm), 3),
		s.Set([]byte("LastVoteCand"), []byte("b")), log.Close()); err != nil {
		t.Fatal(err)
	}
}

// TestCandidacy checks that Candidacy returns the term of the node's last vote for
// itself, which is the last term in which it may have appended proposals.
func TestCandidacy(t *testing.T) {
	log, err := wal.Open(vfstest.NewMem(), "wal", wal.Options{})
	if err != nil {
		t.Fatal(err)
	}

	g := &Group{store: &store{Group: log.Group(7), now: func() int64 { return 1 }, self: []byte("a")}}
	for _, vote := range []struct {
		term uint64
		whom string
		want uint64
	}{{2, "b", 0}, {3, "a", 3}, {5, "b", 3}, {6, "a", 6}} {
		err := errors.Join(g.store.SetUint64([]byte(KeyCurrentTerm), vote.term),
			g.store.SetUint64([]byte(keyVoteTerm), vote.term), g.store.Set([]byte(keyVoteFor), []byte(vote.whom)))
		if got := g.Candidacy(); err != nil || got != vote.want {
			t.Errorf("after voting for %s in term %d: Candidacy() = %d, want %d (error: %v)",
				vote.whom, vote.term, got, vote.want, err)
		}
	}

	if err := log.Close(); err != nil {
		t.Fatal(err)
	}
}
