package transport

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

func TestRoundTripIsThatOfTheNearestQuorum(t *testing.T) {
	const ms = time.Millisecond
	var gt groupTransport
	now := time.Now()
	heartbeats := func(n int, took map[raft.ServerID]time.Duration) {
		for range n {
			now = now.Add(200 * ms)
			for id, d := range took {
				gt.times.observe(id, now.Add(-d), now)
			}
		}
	}

	want := func(when string, roundTrip time.Duration, window int) {
		t.Helper()
		if got, gotWindow := gt.RoundTrip(), gt.window("a"); got != roundTrip || gotWindow != window {
			t.Errorf("%s: the round trip is %v and the window of a is %d, want %v and %d",
				when, got, gotWindow, roundTrip, window)
		}
	}

	heartbeats(2, map[raft.ServerID]time.Duration{"a": 50 * ms, "b": 50 * ms})
	want("after a slow start", 0, nearAppends)
	heartbeats(roundTripSamples, map[raft.ServerID]time.Duration{"a": 30 * ms, "b": ms})
	want("with one near peer", ms, distantAppends)

	heartbeats(roundTripSamples-1, map[raft.ServerID]time.Duration{"a": 90 * ms, "b": 90 * ms})
	want("while the peers are busy", ms, distantAppends)
	heartbeats(1, map[raft.ServerID]time.Duration{"b": ms})
	heartbeats(2*roundTripSamples, map[raft.ServerID]time.Duration{"a": 30 * ms})
	want("after the near peer has failed", 30*ms, distantAppends)

	heartbeats(1, map[raft.ServerID]time.Duration{"a": ms})
	want("after one fast response", ms, nearAppends)
}

func TestOnePreVoteGivesAnEstimate(t *testing.T) {
	var times roundTrips
	now := time.Unix(1000, 0)
	for _, step := range []struct{ after, took, want time.Duration }{
		{took: 400 * time.Millisecond, want: 400 * time.Millisecond}, // with the dial
		{after: time.Second, took: 100 * time.Millisecond, want: 100 * time.Millisecond},
		{after: time.Second, took: 300 * time.Millisecond, want: 100 * time.Millisecond},
		{after: time.Minute, took: 200 * time.Millisecond, want: 200 * time.Millisecond},
	} {
		now = now.Add(step.after)
		times.observePreVote("a", now, now.Add(step.took))
		if got := time.Duration(times.quorum.Load()); got != step.want {
			t.Errorf("after a pre-vote of %v: got %v, want %v", step.took, got, step.want)
		}
	}
}

func TestOnlyASlowFollowerGetsOneAppendAtATime(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		roundTrip, latency, interval time.Duration // interval is the time between two responses
		slow                         bool
	}{
		"near":            {roundTrip: ms, latency: 3 * ms, interval: 2 * ms},
		"idle":            {roundTrip: ms, latency: 3 * ms, interval: time.Minute},
		"distant":         {roundTrip: 150 * ms, latency: 160 * ms, interval: time.Minute},
		"distant, loaded": {roundTrip: 30 * ms, latency: 500 * ms, interval: 20 * ms},
		"slow disk":       {roundTrip: 20 * ms, latency: 2 * time.Second, interval: time.Second, slow: true},
	} {
		var pace followerPace
		for i := range 3 {
			answered := time.Unix(1000, 0).Add(time.Duration(i) * c.interval)
			pace.observe(answered.Add(-c.latency), answered, c.roundTrip)
		}

		if got := pace.slow.Load(); got != c.slow {
			t.Errorf("%s: slow = %v, want %v", name, got, c.slow)
		}
	}
}

// heldPipeline counts requests, and leaves the responses to the test.
type heldPipeline struct {
	sent      atomic.Int64
	responses chan raft.AppendFuture
}

func (p *heldPipeline) AppendEntries(*raft.AppendEntriesRequest, *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	p.sent.Add(1)
	return nil, nil
}

func (p *heldPipeline) Consumer() <-chan raft.AppendFuture { return p.responses }
func (p *heldPipeline) Close() error                       { return nil }

type heldResponse struct {
	raft.AppendFuture
	success bool
}

func (heldResponse) Error() error                        { return nil }
func (heldResponse) Request() *raft.AppendEntriesRequest { return new(raft.AppendEntriesRequest) }
func (a heldResponse) Response() *raft.AppendEntriesResponse {
	return &raft.AppendEntriesResponse{Success: a.success}
}

func TestPipelineFollowsItsWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var window atomic.Int64
		window.Store(nearAppends)
		held := &heldPipeline{responses: make(chan raft.AppendFuture)}
		p := newObservedPipeline(held, func(raft.AppendFuture) {}, func() int { return int(window.Load()) })
		defer p.Close()
		go func() {
			for err := error(nil); err == nil; {
				_, err = p.AppendEntries(nil, nil)
			}
		}()

		respond := func(success bool, wantSent int64) {
			t.Helper()
			synctest.Wait()
			held.responses <- heldResponse{success: success}
			<-p.Consumer()
			synctest.Wait()
			if got := held.sent.Load(); got != wantSent {
				t.Errorf("%d appends were sent with a window of %d, want %d", got, window.Load(), wantSent)
			}
		}

		respond(true, 1+nearAppends)
		window.Store(distantAppends)
		respond(true, 2+distantAppends)
		window.Store(nearAppends)
		respond(true, 2+distantAppends)
		respond(false, 2+distantAppends) // ends the sender, or the test would deadlock
	})
}
