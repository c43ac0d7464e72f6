package raftgroup

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
)

// A follower that cannot read its log rejects appends, and the leader steps back by more than one batch.
// The first append that the follower accepts then ends before its uncommitted entry.
func TestFollowerCommitsOnlyEntriesThatMatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const readable = 5 // the follower cannot read later entries
		var failing atomic.Value
		c := startSyncCluster(t, new(disks), nodeOptions{wire: func(inner raft.Transport) raft.Transport {
			t := withoutPipelines(inner).(*plainTransport)
			t.before = func(to raft.ServerID, req *raft.AppendEntriesRequest) {
				switch {
				case failing.Load() != string(to) || isHeartbeat(req):
				case req.PrevLogEntry > readable:
					req.PrevLogTerm = 0 // the follower answers as after a read error
				default:
					failing.Store("")
				}
			}
			return t
		}})

		c.first.propose(t, "common", 60, 10)
		c.waitEqual(t, c.from(c.lead)...)

		c.net.Isolate(c.first.id)
		c.first.submit("stale")
		failing.Store(c.first.id)
		next := c.nodes[c.leader(t, (c.lead+1)%3, (c.lead+2)%3)]
		next.propose(t, "new", 50, 10)
		next.submit("last")
		c.net.Rejoin(c.first.id)
		c.first.waitApplied(t, "last")

		if failing.Load() != "" {
			t.Fatalf("the leader did not step back to entry %d, so the scenario was not exercised", readable)
		}
		c.first.machine.mu.Lock()
		defer c.first.machine.mu.Unlock()
		if c.first.machine.seen["stale"] != 0 {
			t.Error("violation: the former leader has applied its uncommitted entry")
		}
	})
}

// The limit must not slow a lagging follower: it commits all entries of an extended batch.
func TestCommitLimitCoversExtendedBatch(t *testing.T) {
	_, tr := newFaulty(new(uint64))
	tr.extendBatch = func(req *raft.AppendEntriesRequest, _ int) { req.Entries = entries(100, 64).Entries }
	req := entries(100, 16)
	req.LeaderCommitIndex = 5000

	if err := tr.send(req); err != nil {
		t.Fatal(err)
	}

	if req.LeaderCommitIndex != 164 {
		t.Errorf("commit index of an append of entries 101 to 164 = %d, want 164", req.LeaderCommitIndex)
	}
}
