package raftgroup

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/storage/wal"

	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// faulty is a transport whose peers can be made slow or unreachable.
type faulty struct {
	peerTransport
	away  bool
	takes time.Duration
	sent  int
}

func (f *faulty) AppendEntries(
	_ raft.ServerID,
	_ raft.ServerAddress,
	req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse,
) error {
	f.sent++
	time.Sleep(f.takes) // synctest fake time
	if f.away {
		return errors.New("no route")
	}
	resp.Success, resp.Term = true, req.Term
	return nil
}

func (f *faulty) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return noPipeline{f: f}, nil
}

type noPipeline struct {
	raft.AppendPipeline
	f *faulty
}

func (p noPipeline) AppendEntries(*raft.AppendEntriesRequest, *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	p.f.sent++
	return nil, nil
}

func newFaulty(last *uint64) (*faulty, *catchUpTransport) {
	f := &faulty{}
	cfg := Config{Timing: Timing{Lease: time.Second, Heartbeat: time.Second}, MaxAppendEntries: 16}
	t := &leaseTransport{f, NewLease(&cfg)}
	cfg.Group = new(wal.Group) // has no unsynced entries
	return f, newCatchUpTransport(t, func() uint64 { return *last }, func(*raft.AppendEntriesRequest, int) {}, &cfg)
}

func entries(after uint64, n int) *raft.AppendEntriesRequest {
	req := &raft.AppendEntriesRequest{Term: 1, PrevLogEntry: after, LeaderCommitIndex: 1}
	for i := range uint64(n) {
		req.Entries = append(req.Entries, &raft.Log{Index: after + 1 + i, Term: 1})
	}
	return req
}

// heartbeatRequest returns a new request, because the transport modifies what it sends.
func heartbeatRequest() *raft.AppendEntriesRequest { return &raft.AppendEntriesRequest{Term: 1} }

func (t *catchUpTransport) send(req *raft.AppendEntriesRequest) error {
	return t.AppendEntries("b", "b", req, &raft.AppendEntriesResponse{})
}

// TestLaggingFollowerIsNotPipelined checks that a lagging follower uses synchronous
// appends, which continue without new proposals, and that a follower leaves the pipeline
// when it falls behind.
func TestLaggingFollowerIsNotPipelined(t *testing.T) {
	last := uint64(5000)
	_, tr := newFaulty(&last)

	if err := tr.send(entries(100, 16)); err != nil {
		t.Fatal(err)
	}
	if _, err := tr.AppendEntriesPipeline("b", "b"); !errors.Is(err, raft.ErrPipelineReplicationNotSupported) {
		t.Fatalf("pipeline for a follower at 116 of 5000: got %v, want ErrPipelineReplicationNotSupported", err)
	}

	if err := tr.send(heartbeatRequest()); err != nil { // a heartbeat carries no log position
		t.Fatal(err)
	}
	if err := tr.send(entries(4970, 16)); err != nil {
		t.Fatal(err)
	}
	p, err := tr.AppendEntriesPipeline("b", "b")
	if err != nil {
		t.Fatalf("pipeline for a follower at 4986 of 5000 failed: %v", err)
	}

	for _, c := range []struct {
		after, last uint64
		n           int
		behind      bool
	}{{4986, 5000, 14, false}, {5000, 5100, 16, false}, {5016, 5200, 16, true}, {5016, 9000, 3, false}} {
		last = c.last
		if _, err := p.AppendEntries(entries(c.after, c.n), nil); errors.Is(err, errBehind) != c.behind {
			t.Errorf("append of %d entries after index %d of %d: got %v, want an error only for a lagging follower",
				c.n, c.after, c.last, err)
		}
	}
}

// TestAppendsWaitForUnreachableFollower checks that an append to an unreachable follower
// is sent as soon as a heartbeat succeeds, rather than after exponential backoff.
func TestAppendsWaitForUnreachableFollower(t *testing.T) {
	synctest.Test(t, testAppendsWaitForUnreachableFollower)
}

func testAppendsWaitForUnreachableFollower(t *testing.T) {
	last := uint64(100)
	f, tr := newFaulty(&last)

	f.away = true
	if tr.send(entries(1, 1)) == nil {
		t.Fatal("append to an unreachable follower succeeded")
	}

	begin := time.Now()
	if err := tr.send(entries(1, 1)); !errors.Is(err, errUnreachable) || time.Since(begin) != unreachableWait || f.sent != 1 {
		t.Fatalf("append returned after %v with %d requests sent and error %v; want a timeout with 1 sent",
			time.Since(begin), f.sent, err)
	}

	got := make(chan error, 1)
	go func() { got <- tr.send(entries(1, 1)) }()
	synctest.Wait()
	if tr.send(heartbeatRequest()) == nil {
		t.Fatal("heartbeat to an unreachable follower succeeded")
	}

	f.away = false
	if err := tr.send(heartbeatRequest()); err != nil {
		t.Fatal(err)
	}
	if err := <-got; err != nil || f.sent != 4 {
		t.Fatalf("got %d requests sent and error %v, want 4 and nil", f.sent, err)
	}

	f.away = true
	_ = tr.send(heartbeatRequest())
	go func() { got <- tr.send(entries(2, 1)) }()
	synctest.Wait()
	tr.release(true)
	if err := <-got; !errors.Is(err, errUnreachable) {
		t.Fatalf("waiting append at shutdown: got %v, want the unreachable error", err)
	}

	_ = tr.send(heartbeatRequest())
	if err := tr.send(entries(2, 1)); errors.Is(err, errUnreachable) {
		t.Fatal("an append waited for the follower after shutdown")
	}
}

// TestCatchUpBatchesSmallEntries checks that a lagging follower needs far fewer syncs
// than one per 16 entries. It also verifies that hashicorp/raft resumes after the
// entries added to its request.
func TestCatchUpBatchesSmallEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var syncs atomic.Int64
		c := newCluster(t, nodeOptions{disk: func(_ string, fs vfs.FS) vfs.FS {
			return vfstest.NewFault(fs, vfstest.Rule{
				Op:   vfstest.OpSync,
				Name: "*.wal",
				Before: func(vfstest.Op, string) {
					syncs.Add(1)
				},
			})
		}})

		lead := c.leader(t, 0, 1, 2)
		away := (lead + 1) % 3
		c.net.Isolate(c.nodes[away].id)
		c.nodes[lead].propose(t, "x", 4000, 100)
		syncs.Store(0)
		c.net.Rejoin(c.nodes[away].id)
		c.waitEqual(t, lead, away)

		if n := syncs.Load(); n > 4000/catchUpEntries+12 {
			t.Errorf("catching up took %d syncs, want about one per full catch-up batch", n)
		}
		c.close(t)
	})
}

func TestCatchUpBatchLimits(t *testing.T) {
	n := startNode(t, "a", vfstest.NewMem(), nodeOptions{timing: fastTiming})
	defer n.close(t)

	n.waitLeader(t)
	g := n.group
	small := g.LastIndex()
	n.propose(t, "small", 600, 20)
	large := g.LastIndex()
	n.propose(t, "large", 40, 50_000)
	for name, c := range map[string]struct {
		behind, commit, term uint64
		want                 int
	}{
		"entries":        {small, g.LastIndex(), g.Term(), catchUpEntries},
		"bytes":          {large, g.LastIndex(), g.Term(), catchUpBytes/50_000 + 1},
		"committed":      {small, small + 100, g.Term(), 100},
		"another leader": {small, g.LastIndex(), g.Term() - 1, 16},
	} {
		req := raft.AppendEntriesRequest{Term: c.term, LeaderCommitIndex: c.commit, Entries: make([]*raft.Log, 16)}
		for i := range req.Entries {
			req.Entries[i] = new(raft.Log)
			if err := g.store.GetLog(c.behind+1+uint64(i), req.Entries[i]); err != nil {
				t.Fatal(err)
			}
		}

		g.extendBatch(&req, catchUpEntries)
		if len(req.Entries) != c.want {
			t.Errorf("%s: got %d entries, want %d", name, len(req.Entries), c.want)
		}
	}
}

// TestCatchUpBatchGrowth checks that batches grow only after successful appends. Large
// batches would be resent for every conflicting entry of a divergent follower.
func TestCatchUpBatchGrowth(t *testing.T) {
	for name, c := range map[string][2]int{
		"accepted": {nextBatchLimit(16, true), 32},
		"most":     {nextBatchLimit(catchUpEntries, true), catchUpEntries},
		"refused":  {nextBatchLimit(64, false), 0},
	} {
		if c[0] != c[1] {
			t.Errorf("%s: got %d entries, want %d", name, c[0], c[1])
		}
	}
}
