package cluster

import (
	"context"
	"testing"
	"time"

	slowtest "github.com/trivium-mq/trivium/integration/slow"
	"github.com/trivium-mq/trivium/kernel"
)

// TestANewLeaderIsKnownAtOnce: all nodes say who serves as soon as that changes, and not only
// when they exchange next how they are.
func TestANewLeaderIsKnownAtOnce(t *testing.T) {
	slowtest.Skip(t)
	list := three(t)
	until(t, "somebody leads", func() bool { return leading(list) != nil })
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
		until(t, "the leadership moves", func() bool {
			return next.node.Move(t.Context(), placedGroup, name) == nil && leading(list) == next
		})
		begin := time.Now()
		for _, m := range list {
			until(t, "every node knows", func() bool { return serves(m, name) })
		}
		took += time.Since(begin)
	}
	t.Logf("a move is known after %v, on average", (took / moves).Round(time.Millisecond))
	if took > moves*meetEvery*3/10 { // half of meetEvery, if nobody told it
		t.Error("that is too late")
	}
}

// TestRebalanceRightAfterAMove: a node that was not asked to move anything goes by who leads
// now, and not by what it has heard before.
func TestRebalanceRightAfterAMove(t *testing.T) {
	list := three(t)
	until(t, "somebody leads", func() bool { return leading(list) != nil })
	for i := range 6 {
		next, other := list[i%3], list[(i+1)%3]
		name := next.dir.identity.Node
		until(t, "the leadership moves", func() bool {
			return next.node.Move(t.Context(), placedGroup, name) == nil && leading(list) == next
		})
		if serves, err := other.node.Rebalance(t.Context()); err != nil || serves != name {
			t.Errorf("after a move to %s: %s, %v", name, serves, err)
		}
		if leading(list) != next {
			t.Error("it has moved on")
		}
	}
}

// TestRebalanceRightAfterALoss: what a node has told before it was lost is not who leads now.
func TestRebalanceRightAfterALoss(t *testing.T) {
	list := three(t)
	gone, left := list[0], list[1:]
	until(t, "the first node leads", func() bool {
		return gone.node.Move(t.Context(), placedGroup, "1") == nil && leading(list) == gone
	})
	left[0].node.meetNow()
	gone.stop()
	var next *member
	until(t, "another one leads", func() bool { next = leading(left); return next != nil })
	if serves, err := left[0].node.Rebalance(t.Context()); err != nil || serves == "1" {
		t.Errorf("%s leads: %s, %v", next.dir.identity.Node, serves, err)
	}
}

// TestMoveToWhoHasJustBecomeWhole: the leader does not refuse by what it was told a moment ago.
func TestMoveToWhoHasJustBecomeWhole(t *testing.T) {
	list := three(t)
	first, next := list[0].node, list[1]
	until(t, "the first one leads", func() bool { return first.Move(t.Context(), placedGroup, first.Self().Node) == nil })
	next.dir.lacks.Store(true)
	until(t, "it is told", func() bool {
		i := first.fresh(next.dir.identity.Raft)
		return i != nil && !i.whole(placedGroup)
	})
	next.dir.lacks.Store(false)
	if err := first.Move(t.Context(), placedGroup, next.dir.identity.Node); err != nil {
		t.Error(err)
	}
}

// TestStatusRightAfterAStop: a node stood by for up to a second after its end, and whoever
// restarts one after the other stopped the next.
func TestStatusRightAfterAStop(t *testing.T) {
	list := three(t)
	n := list[0].node
	until(t, "it is reached", func() bool { return n.Status().Nodes[2].State != kernel.NodeUnreachable })
	list[2].stop()
	if state := n.Status().Nodes[2].State; state != kernel.NodeUnreachable {
		t.Errorf("it is %s", state)
	}
}

// TestRebalanceBeforeTheElection: the node that was lost was chosen, as no other one led yet.
func TestRebalanceBeforeTheElection(t *testing.T) {
	list := three(t)
	gone, asked := list[0], list[1].node
	until(t, "the first node leads", func() bool { return gone.node.Move(t.Context(), placedGroup, "1") == nil && leading(list) == gone })
	asked.meetNow()
	gone.stop()
	if serves, err := asked.Rebalance(t.Context()); err != nil || serves == "1" {
		t.Errorf("%s, %v", serves, err)
	}
}

// TestWhoGivesUpEndsNoConnection: as Status does with a member that is slow, while segments are
// pulled from it.
func TestWhoGivesUpEndsNoConnection(t *testing.T) {
	list := three(t)
	n, other := list[0].node, list[1].node.Self()
	n.meetNow()
	before := n.links.known(other.Raft, other.Address)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if n.exchange(ctx, other.Raft, other.Address) == nil || before == nil || n.links.known(other.Raft, other.Address) != before {
		t.Error("the connection has not outlasted a call that was given up")
	}
}

// TestADeadlineOfWholeEndsNoConnection: who asks that lacks segments, and pulls them on it.
func TestADeadlineOfWholeEndsNoConnection(t *testing.T) {
	list := three(t)
	n, other := list[0].node, list[1].node.Self()
	n.meetNow()
	before := n.links.known(other.Raft, other.Address)
	ctx, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	if n.FullyReplicated(ctx, placedGroup); before == nil || n.links.known(other.Raft, other.Address) != before {
		t.Error("the connection has not outlasted the deadline")
	}
}
