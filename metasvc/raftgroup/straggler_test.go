package raftgroup

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// faulty is a transport whose peers can be made slow or unreachable.
type faulty struct {
	raft.Transport
	raft.WithPreVote
	away  bool
	takes time.Duration
	sent  int
}

func (f *faulty) AppendEntries(_ raft.ServerID, _ raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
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

func newFaulty(last *uint64) (*faulty, *stragglers) {
	f := &faulty{}
	cfg := Config{Timing: Timing{Lease: time.Second, Heartbeat: time.Second}, MaxAppendEntries: 16}
	w := &witness{f, f, NewLease(&cfg)}
	return f, newStragglers(w, func() uint64 { return *last }, func(*raft.AppendEntriesRequest, int) {}, &cfg)
}

func entries(after uint64, n int) *raft.AppendEntriesRequest {
	return &raft.AppendEntriesRequest{Term: 1, PrevLogEntry: after, Entries: make([]*raft.Log, n), LeaderCommitIndex: 1}
}

var heartbeatRequest = &raft.AppendEntriesRequest{Term: 1}

func (s *stragglers) send(req *raft.AppendEntriesRequest) error {
	return s.AppendEntries("b", "b", req, &raft.AppendEntriesResponse{})
}

// TestLaggingFollowerIsNotPipelined checks that a lagging follower uses synchronous
// appends, which continue without new proposals, and that a follower leaves the pipeline
// when it falls behind.
func TestLaggingFollowerIsNotPipelined(t *testing.T) {
	last := uint64(5000)
	_, s := newFaulty(&last)
	if err := s.send(entries(100, 16)); err != nil {
		t.Fatal(err)
	}
	if _, err := s.AppendEntriesPipeline("b", "b"); !errors.Is(err, raft.ErrPipelineReplicationNotSupported) {
		t.Fatalf("pipeline for a follower at 116 of 5000: got %v, want ErrPipelineReplicationNotSupported", err)
	}
	if err := s.send(heartbeatRequest); err != nil { // a heartbeat carries no log position
		t.Fatal(err)
	}
	if err := s.send(entries(4970, 16)); err != nil {
		t.Fatal(err)
	}
	p, err := s.AppendEntriesPipeline("b", "b")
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
			t.Errorf("append of %d entries after index %d of %d: got %v, want an error only for a lagging follower", c.n, c.after, c.last, err)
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
	f, s := newFaulty(&last)
	f.away = true
	if s.send(entries(1, 1)) == nil {
		t.Fatal("append to an unreachable follower succeeded")
	}
	begin := time.Now()
	if err := s.send(entries(1, 1)); !errors.Is(err, errAway) || time.Since(begin) != awayTime || f.sent != 1 {
		t.Fatalf("append returned after %v with %d requests sent and error %v; want a timeout with 1 sent", time.Since(begin), f.sent, err)
	}
	got := make(chan error, 1)
	go func() { got <- s.send(entries(1, 1)) }()
	synctest.Wait()
	if s.send(heartbeatRequest) == nil {
		t.Fatal("heartbeat to an unreachable follower succeeded")
	}
	f.away = false
	if err := s.send(heartbeatRequest); err != nil {
		t.Fatal(err)
	}
	if err := <-got; err != nil || f.sent != 4 {
		t.Fatalf("got %d requests sent and error %v, want 4 and nil", f.sent, err)
	}

	f.away = true
	_ = s.send(heartbeatRequest)
	go func() { got <- s.send(entries(2, 1)) }()
	synctest.Wait()
	s.release(true)
	if err := <-got; !errors.Is(err, errAway) {
		t.Fatalf("waiting append at shutdown: got %v, want the unreachable error", err)
	}
	_ = s.send(heartbeatRequest)
	if err := s.send(entries(2, 1)); errors.Is(err, errAway) {
		t.Fatal("an append waited for the follower after shutdown")
	}
}
