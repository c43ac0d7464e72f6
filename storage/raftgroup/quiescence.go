package raftgroup

import (
	"time"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/storage/raftgroup/beat"
)

// The library keeps a randomized timer per group and follower, and on an idle node those wakeups dominate CPU use. The
// code in this file aligns heartbeats and suppresses repeated empty appends.

// It does so only while responses are fast. When they are slow, every message is needed as evidence that the peer is
// alive.

const (
	// heartbeatDivisor divides the heartbeat timeout to give the heartbeat period. The
	// library pauses for between half a period and a full one.
	heartbeatDivisor = 5
	// fastDivisor divides the period to give the slowest heartbeat response that counts as
	// fast.
	fastDivisor = 5
	// maxQuiescence is how long a pipeline may send nothing. Empty appends carry the
	// commit index, which a restarted follower needs.
	maxQuiescence = time.Second
)

// isHeartbeat reports whether a request is a library heartbeat, which carries no log
// position.
func isHeartbeat(req *raft.AppendEntriesRequest) bool {
	return len(req.Entries) == 0 && req.PrevLogEntry == 0 && req.LeaderCommitIndex == 0
}

// pace delays a heartbeat so that it goes out with those to other followers and groups,
// unless the gap since the previous one would be too long.
func (t *catchUpTransport) pace(id raft.ServerID) {
	now := time.Now()
	d := beat.Hold(now, t.period)
	t.mu.Lock()
	m, released := *t.of(id), t.released
	t.mu.Unlock()

	if d == 0 || !m.fast || now.Add(d).Sub(m.beat) > t.period+t.period/5 {
		return
	}
	timer := time.NewTimer(d)
	defer timer.Stop()

	select {
	case <-timer.C:
	case <-released:
	}
}

// lastAppend describes the last append sent through a pipeline. Like the pipeline, it
// belongs to one goroutine.
type lastAppend struct {
	at       time.Time
	commit   uint64
	failures uint64 // followerState.failures at that time
}

// redundant reports whether req is an empty append that repeats a recent one to a follower
// that has stayed reachable and fast. Otherwise it records req as the last append.
func (l *lastAppend) redundant(req *raft.AppendEntriesRequest, m followerState) bool {
	now := time.Now()
	repeats := len(req.Entries) == 0 && req.LeaderCommitIndex == l.commit && now.Sub(l.at) < maxQuiescence
	healthy := m.fast && m.failures == l.failures

	// Appends to the target of a leadership transfer are never suppressed. The library sends empty appends without a
	// pause until the target has synced its log, and only waiting for their responses keeps the library from spinning.
	if repeats && healthy && !m.target {
		return true
	}
	*l = lastAppend{now, req.LeaderCommitIndex, m.failures}
	return false
}
