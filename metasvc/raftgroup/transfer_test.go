package raftgroup

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/storage/vfs"
)

// unanswered is a transport on which a transfer is done, and the answer to it comes late.
type unanswered struct {
	*raft.InmemTransport
	answer <-chan struct{}
}

func (u unanswered) TimeoutNow(id raft.ServerID, to raft.ServerAddress, req *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	defer func() { <-u.answer }()
	return u.InmemTransport.TimeoutNow(id, to, req, resp)
}

// TestElectedWhileAnOldTransferHangs: the library refuses the barrier of such a leader. It kept
// the others from electing, and was never announced.
func TestElectedWhileAnOldTransferHangs(t *testing.T) {
	synctest.Test(t, testElectedWhileAnOldTransferHangs)
}

func testElectedWhileAnOldTransferHangs(t *testing.T) {
	var wires [3]*raft.InmemTransport
	var servers []Server
	for i := range wires {
		id := fmt.Sprint("n", i)
		_, wires[i] = raft.NewInmemTransport(raft.ServerAddress(id))
		servers = append(servers, Server{ID: id, Address: id})
	}
	c, answer := &cluster{}, make(chan struct{})
	for i, wire := range wires {
		for _, other := range wires {
			wire.Connect(other.LocalAddr(), other)
		}
		c.nodes[i] = startNode(t, servers[i].ID, vfs.NewMem(), nodeOptions{servers: servers, timing: fastTiming,
			transport: func() (raft.Transport, error) { return unanswered{wire, answer}, nil }})
	}
	first := c.leader(t, 0, 1, 2)
	second := (first + 1) % 3
	_ = c.nodes[first].group.TransferLeadershipTo(t.Context(), c.nodes[second].id) // what comes of it is waited for
	c.leader(t, second)
	_ = c.nodes[second].group.TransferLeadershipTo(t.Context(), c.nodes[first].id)
	await(t, "election", func() bool { return c.nodes[first].group.raft.Load().State() == raft.Leader })
	synctest.Wait()
	close(answer)
	await(t, "announcement", func() bool { return c.nodes[first].group.Leadership().Leader })
	c.nodes[first].propose(t, "x", 5, 10)
	for _, n := range c.nodes {
		n.close(t)
	}
}
