package raftgroup

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// TestCatchUpBatchesSmallEntries checks that a lagging follower needs far fewer syncs
// than one per 16 entries. It also verifies that hashicorp/raft resumes after the
// entries added to its request.
func TestCatchUpBatchesSmallEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var syncs atomic.Int64
		c := newCluster(t, nodeOptions{disk: func(_ string, fs vfs.FS) vfs.FS {
			return vfstest.NewFault(fs, vfstest.Rule{Op: vfstest.OpSync, Name: "*.wal", Before: func(vfstest.Op, string) { syncs.Add(1) }})
		}})
		lead := c.leader(t, 0, 1, 2)
		away := (lead + 1) % 3
		c.net.Isolate(c.nodes[away].id)
		c.nodes[lead].propose(t, "x", 4000, 100)
		syncs.Store(0)
		c.net.Rejoin(c.nodes[away].id)
		c.waitEqual(t, lead, away)
		if n := syncs.Load(); n > 4000/refillEntries+12 {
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
		"entries":        {small, g.LastIndex(), g.Term(), refillEntries},
		"bytes":          {large, g.LastIndex(), g.Term(), refillBytes/50_000 + 1},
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
		if g.refill(&req, refillEntries); len(req.Entries) != c.want {
			t.Errorf("%s: got %d entries, want %d", name, len(req.Entries), c.want)
		}
	}
}

// TestCatchUpBatchGrowth checks that batches grow only after fast, successful appends.
// Large batches would delay a slow follower's heartbeat responses and be resent for
// every conflicting entry of a divergent one.
func TestCatchUpBatchGrowth(t *testing.T) {
	_, s := newFaulty(new(uint64))
	for name, c := range map[string][2]int{
		"quick":   {s.room(16, true, 0), 32},
		"most":    {s.room(refillEntries, true, 0), refillEntries},
		"slow":    {s.room(64, true, 2*s.period), 0},
		"refused": {s.room(64, false, 0), 0},
	} {
		if c[0] != c[1] {
			t.Errorf("%s: got %d entries, want %d", name, c[0], c[1])
		}
	}
}
