package raftgroup

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// inspected is a transport that shows each append to a function first, also those of pipelines.
type inspected struct {
	peerTransport
	inspect func(*raft.AppendEntriesRequest) error
}

func (t inspected) AppendEntries(
	id raft.ServerID,
	addr raft.ServerAddress,
	req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse,
) error {
	if err := t.inspect(req); err != nil {
		return err
	}
	return t.peerTransport.AppendEntries(id, addr, req, resp)
}

func (t inspected) AppendEntriesPipeline(id raft.ServerID, addr raft.ServerAddress) (raft.AppendPipeline, error) {
	p, err := t.peerTransport.AppendEntriesPipeline(id, addr)
	return inspectedPipeline{p, t.inspect}, err
}

type inspectedPipeline struct {
	raft.AppendPipeline
	inspect func(*raft.AppendEntriesRequest) error
}

func (p inspectedPipeline) AppendEntries(
	req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	if err := p.inspect(req); err != nil {
		return nil, err
	}
	return p.AppendPipeline.AppendEntries(req, resp)
}

// TestAppendsAreBoundedInBytes replicates large entries through a pipeline, and to a follower that catches up.
// Every fifth large append fails.
func TestAppendsAreBoundedInBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var large atomic.Int64
		inspect := func(req *raft.AppendEntriesRequest) error {
			size := 0
			for _, e := range req.Entries {
				size += len(e.Data)
			}
			if len(req.Entries) > 1 && size > maxAppendBytes {
				t.Errorf("got an append of %d entries and %d bytes, want at most %d bytes",
					len(req.Entries), size, maxAppendBytes)
			}
			if last := req.PrevLogEntry + uint64(len(req.Entries)); req.LeaderCommitIndex > last {
				t.Errorf("got commit index %d in an append that ends at %d, want no higher one", req.LeaderCommitIndex, last)
			}

			if size > maxAppendBytes/4 && large.Add(1)%5 == 0 {
				return errors.New("connection reset")
			}
			return nil
		}

		c := newCluster(t, nodeOptions{wire: func(w raft.Transport) raft.Transport {
			return inspected{w.(peerTransport), inspect}
		}})
		defer c.close(t)
		lead := c.anyLeader(t)
		away := c.nodes[(lead+1)%3]

		c.net.Isolate(away.id)
		c.nodes[lead].propose(t, "third", 6, maxAppendBytes/3)
		c.nodes[lead].propose(t, "oversized", 2, maxAppendBytes)
		c.nodes[lead].propose(t, "small", 20, 10)
		c.net.Rejoin(away.id)

		c.waitEqual(t, lead, 0, 1, 2)
	})
}

func TestShortenedAppendIsNotTheEndOfTheLog(t *testing.T) {
	f, tr := newFaulty(new(uint64))
	tr.peerTransport = inspected{f, func(req *raft.AppendEntriesRequest) error {
		f.away = req.PrevLogEntry == 12
		return nil
	}}

	req, data := entries(10, 3), make([]byte, maxAppendBytes)
	for _, e := range req.Entries {
		e.Data = data
	}

	err := tr.send(req)

	follower := tr.known("b")
	if err != nil || len(req.Entries) != 2 || follower.has != 12 {
		t.Errorf("after two of three parts: got error %v, %d entries and index %d, want none, 2 and 12",
			err, len(req.Entries), follower.has)
	}
	if follower.lastSent != (time.Time{}) {
		t.Error("the follower counts as keeping up, although it lacks an entry")
	}
}
