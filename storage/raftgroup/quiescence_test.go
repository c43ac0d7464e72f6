package raftgroup

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// TestHeartbeatsAreCoalesced checks that independently timed heartbeats are sent at the
// same instants, with gaps not much longer than hashicorp/raft's longest interval.
func TestHeartbeatsAreCoalesced(t *testing.T) { synctest.Test(t, testHeartbeatsAreCoalesced) }

func testHeartbeatsAreCoalesced(t *testing.T) {
	var at [4][]time.Time
	done := make(chan struct{})
	for i := range at {
		last := uint64(0)
		_, t := newFaulty(&last)

		period := t.period
		go func() {
			defer func() { done <- struct{}{} }()
			for k := range 20 {
				time.Sleep(period/2 + time.Duration(17*i+31*k)*time.Millisecond%(period/2)) // jitter, as in hashicorp/raft
				_ = t.send(heartbeatRequest())
				at[i] = append(at[i], time.Now())
			}
		}()
	}

	for range at {
		<-done
	}
	instants := map[time.Time]bool{}
	for _, member := range at {
		for k, now := range member {
			instants[now] = true
			if k > 0 && now.Sub(member[k-1]) > time.Second/heartbeatDivisor*6/5 {
				t.Errorf("gap between heartbeats = %v, want at most 1.2 periods", now.Sub(member[k-1]))
			}
		}
	}

	if len(instants) > 30 { // 20, plus the unaligned first heartbeats
		t.Errorf("80 heartbeats were sent at %d instants, want at most 30", len(instants))
	}
}

// TestShutdownReleasesHeartbeats checks that shutdown does not wait for the next tick to
// send a delayed heartbeat.
func TestShutdownReleasesHeartbeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		last := uint64(0)
		_, tr := newFaulty(&last)

		_ = tr.send(heartbeatRequest())
		time.Sleep(tr.period / 2)
		begin := time.Now()
		go func() {
			_ = tr.send(heartbeatRequest())
			if d := time.Since(begin); d != 0 {
				t.Errorf("heartbeat was delayed by %v, want 0", d)
			}
		}()

		synctest.Wait()
		tr.release(true)
	})
}

// TestNoQuiescenceForSlowFollower checks that heartbeats to a slow follower are not
// delayed and repeated appends are not suppressed, because the leader needs every
// response.
func TestNoQuiescenceForSlowFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		last := uint64(0)
		f, tr := newFaulty(&last)

		p, err := tr.AppendEntriesPipeline("b", "b")
		if err != nil {
			t.Fatal(err)
		}
		f.takes = tr.period / 3
		_ = tr.send(heartbeatRequest())
		time.Sleep(tr.period/2 - f.takes)
		for range 3 {
			begin := time.Now()
			_ = tr.send(heartbeatRequest())
			if time.Since(begin) != f.takes {
				t.Errorf("heartbeat took %v, want only the follower's response time", time.Since(begin))
			}

			before := f.sent
			_, _ = p.AppendEntries(&raft.AppendEntriesRequest{Term: 1, LeaderCommitIndex: 1}, nil)
			if f.sent == before {
				t.Error("an append to a slow follower was suppressed")
			}
		}
	})
}

// TestPipelineSuppressesIdleAppends checks that redundant empty appends are suppressed
// for a limited time, and only while the follower is known not to have restarted.
func TestPipelineSuppressesIdleAppends(t *testing.T) {
	synctest.Test(t, testPipelineSuppressesIdleAppends)
}

func testPipelineSuppressesIdleAppends(t *testing.T) {
	last := uint64(100)
	f, tr := newFaulty(&last)

	_ = tr.send(heartbeatRequest())
	if err := tr.send(entries(99, 1)); err != nil {
		t.Fatal(err)
	}
	p, err := tr.AppendEntriesPipeline("b", "b")
	if err != nil {
		t.Fatal(err)
	}
	empty := func(commit uint64) *raft.AppendEntriesRequest {
		return &raft.AppendEntriesRequest{Term: 1, PrevLogEntry: 100, LeaderCommitIndex: commit}
	}
	for _, c := range []struct {
		what string
		req  *raft.AppendEntriesRequest
		goes bool
	}{
		{"first append", empty(99), true},
		{"repeated append", empty(99), false},
		{"higher commit index", empty(100), true},
		{"repeated commit index", empty(100), false},
		{"an entry", entries(100, 1), true},
		{"another entry", entries(101, 1), true},
	} {
		before := f.sent
		if _, err := p.AppendEntries(c.req, nil); err != nil || f.sent > before != c.goes {
			t.Errorf("%s: unexpected result: sent = %t, error = %v", c.what, f.sent > before, err)
		}
	}

	said := func() bool {
		before := f.sent
		_, _ = p.AppendEntries(empty(1), nil)
		return f.sent > before
	}

	if said() {
		t.Error("a commit index already sent with an entry was sent again")
	}

	time.Sleep(maxQuiescence)
	if !said() || said() {
		t.Error("want exactly one empty append after the suppression period")
	}

	f.away = true
	_ = tr.send(heartbeatRequest())
	f.away = false
	for range 2 {
		if !said() {
			t.Error("an append to an unreachable follower was suppressed")
		}
	}

	_ = tr.send(heartbeatRequest())
	if said() {
		t.Error("a redundant append was sent after the follower became reachable")
	}
}

// TestRestartedMemberLearnsTheCommit checks that a restarted follower of an idle group
// soon learns the commit index, whether or not a heartbeat failed while it was down.
func TestRestartedMemberLearnsTheCommit(t *testing.T) {
	synctest.Test(t, testRestartedMemberLearnsTheCommit)
}

func testRestartedMemberLearnsTheCommit(t *testing.T) {
	c := newCluster(t, nodeOptions{})
	lead := c.leader(t, 0, 1, 2)
	away := (lead + 1) % 3
	c.nodes[lead].propose(t, "x", 20, 10)
	c.waitEqual(t, lead, 0, 1, 2)
	for _, gone := range []time.Duration{0, time.Second, 5 * time.Second} {
		disk := c.nodes[away].fs
		c.nodes[away].close(t)
		time.Sleep(gone)
		c.start(t, away, disk)
		begin := time.Now()
		c.waitEqual(t, lead, away)

		if d := time.Since(begin); d > 2*maxQuiescence {
			t.Errorf("after %v of downtime, catching up took %v, want at most two suppression periods", gone, d)
		}
	}

	for _, n := range c.nodes {
		n.close(t)
	}
}
