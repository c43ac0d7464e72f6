package raftgroup

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// firstAppends records the types of the entries in the first append that a follower accepts in each term.
type firstAppends struct {
	peerTransport
	byTerm *sync.Map // of []raft.LogType
}

func (t firstAppends) AppendEntries(
	id raft.ServerID,
	addr raft.ServerAddress,
	req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse,
) error {
	err := t.peerTransport.AppendEntries(id, addr, req, resp)
	if err == nil && resp.Success && !isHeartbeat(req) {
		var types []raft.LogType
		for _, e := range req.Entries {
			types = append(types, e.Type)
		}
		t.byTerm.LoadOrStore(req.Term, types)
	}
	return err
}

func TestNewLeaderNeedsOneAppendBeforeItServes(t *testing.T) {
	for name, test := range map[string]struct {
		syncTime time.Duration
		missed   int // commands that the remaining follower lacks
		want     []raft.LogType
	}{
		"equal logs":             {firstEntryWait / 4, 0, []raft.LogType{raft.LogNoop, raft.LogBarrier}},
		"the follower lags":      {firstEntryWait / 4, 1, []raft.LogType{raft.LogCommand, raft.LogNoop, raft.LogBarrier}},
		"the disks are too slow": {2 * firstEntryWait, 0, nil},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var byTerm sync.Map
				slowSync := vfstest.Rule{
					Op:     vfstest.OpSync,
					Name:   "*.wal",
					Before: func(vfstest.Op, string) { time.Sleep(test.syncTime) },
				}
				c := newCluster(t, nodeOptions{
					timing: nodeTiming,
					disk:   func(_ string, fs vfs.FS) vfs.FS { return vfstest.NewFault(fs, slowSync) },
					wire:   func(inner raft.Transport) raft.Transport { return firstAppends{inner.(peerTransport), &byTerm} },
				})
				defer c.close(t)

				old := c.anyLeader(t)
				survivors := c.without(old)
				c.net.Cut(c.nodes[old].id, c.nodes[survivors[0]].id)
				c.nodes[old].propose(t, "missed", test.missed, 10)
				c.net.Isolate(c.nodes[old].id)

				next := c.nodes[c.leader(t, survivors...)]
				recorded, _ := byTerm.Load(next.group.Term())
				if got := recorded.([]raft.LogType); !slices.Equal(got, test.want) {
					t.Errorf("first accepted append of the new leader = %v, want %v", got, test.want)
				}
			})
		})
	}
}
