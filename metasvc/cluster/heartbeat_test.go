package cluster

import (
	"context"
	"testing"
	"time"

	slowtest "github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/kernel"
)

// TestLeaderChangePropagatesImmediately checks that all nodes learn of a new leader
// without waiting for the next status heartbeat.
func TestLeaderChangePropagatesImmediately(t *testing.T) {
	slowtest.Skip(t)
	list := startThreeNodes(t)

	until(t, "a leader is elected", func() bool { return leading(list) != nil })
	serves := func(m *member, of string) bool {
		for _, n := range m.node.Known().Nodes {
			for _, r := range n.Replicas {
				if n.Name == of && r.Group == placedGroup {
					return r.Leads
				}
			}
		}
		return false
	}

	const moves = 8
	var took time.Duration
	for i := range moves {
		next := list[i%len(list)]
		name := next.dir.identity.Node
		until(t, "leadership is transferred", func() bool {
			return next.node.Move(t.Context(), placedGroup, name) == nil && leading(list) == next
		})

		begin := time.Now()
		for _, m := range list {
			until(t, "every node knows the new leader", func() bool { return serves(m, name) })
		}
		took += time.Since(begin)
	}

	t.Logf("mean time to propagate a leader change: %v", (took / moves).Round(time.Millisecond))
	if took > moves*heartbeatInterval*3/10 { // heartbeats alone would average half an interval
		t.Error("mean propagation time exceeds 0.3 status heartbeat intervals")
	}
}

// TestTransferToNewlyReplicatedNode checks that stale status does not block a transfer
// to a node that has just become fully replicated.
func TestTransferToNewlyReplicatedNode(t *testing.T) {
	list := startThreeNodes(t)
	first, next := list[0].node, list[1]
	until(t, "the first node leads", func() bool { return first.Move(t.Context(), placedGroup, first.Self().Node) == nil })

	next.dir.lacks.Store(true)
	until(t, "the leader learns that the target is missing segments", func() bool {
		g := first.view().replica(next.dir.identity.Raft, placedGroup)
		return g != nil && !g.FullyReplicated
	})

	next.dir.lacks.Store(false)
	if err := first.Move(t.Context(), placedGroup, next.dir.identity.Node); err != nil {
		t.Error(err)
	}
}

// TestStatusAfterNodeStops checks that Status reports a stopped node as unreachable
// immediately. A rolling restart relies on this before it stops the next node.
func TestStatusAfterNodeStops(t *testing.T) {
	list := startThreeNodes(t)
	n := list[0].node
	until(t, "node 3 is reachable", func() bool { return n.Status().Nodes[2].State != kernel.NodeUnreachable })
	list[2].stop()
	if state := n.Status().Nodes[2].State; state != kernel.NodeUnreachable {
		t.Errorf("state of the stopped node = %s, want unreachable", state)
	}
}

// TestCanceledCallKeepsConnection checks that canceling a call, as Status does with a
// slow member, leaves the shared connection open for segment transfers.
func TestCanceledCallKeepsConnection(t *testing.T) {
	list := startThreeNodes(t)
	n, other := list[0].node, list[1].node.Self()
	n.heartbeatAll()
	before := n.links.known(other.Raft, other.Address)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()

	if n.exchange(ctx, other.Raft, other.Address) == nil || before == nil || n.links.known(other.Raft, other.Address) != before {
		t.Error("want the canceled call to fail and its connection to stay open")
	}
}

// TestFullyReplicatedTimeoutKeepsConnection checks that a timeout of FullyReplicated
// leaves the connection open, since the caller fetches missing segments over it.
func TestFullyReplicatedTimeoutKeepsConnection(t *testing.T) {
	list := startThreeNodes(t)
	n, other := list[0].node, list[1].node.Self()
	n.heartbeatAll()
	before := n.links.known(other.Raft, other.Address)
	ctx, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	n.FullyReplicated(ctx, placedGroup)

	if before == nil || n.links.known(other.Raft, other.Address) != before {
		t.Error("the connection did not survive the call's timeout")
	}
}

// TestLaggingVoterIsNotCaughtUp checks that a reachable voter does not count as caught
// up while it lacks much of the log.
func TestLaggingVoterIsNotCaughtUp(t *testing.T) {
	d := newRollbackDetector(nil)
	d.Acknowledged(1, "b", 4, 9000, true)
	w := d.of[watermarkKey{1, 0, "b"}]
	for _, c := range []struct {
		term, last uint64
		near       bool
	}{
		{4, 9000, true},
		{4, 9000 + maxLag, true},
		{4, 9001 + maxLag, false},
		{5, 9000, false}, // no entry acknowledged in this term yet
	} {
		if got := w.near(c.term, c.last); got != c.near {
			t.Errorf("term %d, last index %d: caught up = %v, want %v", c.term, c.last, got, c.near)
		}
	}

	d.Acknowledged(1, "b", 5, 9000, true)
	w = d.of[watermarkKey{1, 0, "b"}]
	if !w.near(5, 9100) {
		t.Error("voter is not caught up after acknowledging entries of the new term")
	}
}

// TestRebalanceWithFailedLeader checks that Rebalance does not wait for, or transfer to, a
// preferred leader that has just failed.
func TestRebalanceWithFailedLeader(t *testing.T) {
	list := startThreeNodes(t)
	gone, asked := list[0], list[1].node
	until(t, "the first node leads", func() bool {
		return gone.node.Move(t.Context(), placedGroup, "1") == nil && leading(list) == gone
	})

	asked.heartbeatAll()
	gone.stop()
	if err := asked.Rebalance(t.Context()); err != nil {
		t.Errorf("Rebalance() = %v, want nil", err)
	}
}
