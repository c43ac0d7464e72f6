package cluster

import (
	"slices"
	"testing"

	slowtest "github.com/trivium-mq/trivium/integration/slow"
	"github.com/trivium-mq/trivium/kernel"
)

// TestStatusReportsLowDisk checks that the status shows which node reported low disk
// space.
func TestStatusReportsLowDisk(t *testing.T) {
	list := startThreeNodes(t)
	n := list[0].node
	second := list[1].node.Self()
	until(t, "the peer's status arrives", func() bool { return n.fresh(second.Raft) != nil })
	low := *n.fresh(second.Raft)
	low.Low = true
	member := Member{Node: second.Node, Raft: second.Raft}
	until(t, "the status shows low disk space", func() bool {
		n.met.told(&low, false, nil) // repeated because the peer's heartbeats overwrite it
		return n.describe(member, n.fresh(member.Raft), nil).Low
	})
	if n.describe(Member{Node: "1", Raft: n.Self().Raft, Self: true}, nil, nil).Low {
		t.Error("the status shows low disk space for the healthy local node")
	}
}

// TestLowDiskTransfersLeadership checks that a leader that is low on disk space, and so
// rejects all publishes, transfers leadership to a node with free space.
func TestLowDiskTransfersLeadership(t *testing.T) {
	slowtest.Skip(t)
	list := startThreeNodes(t)
	leader := func() *member { return leading(list) }
	var first *member
	until(t, "a leader is elected", func() bool { first = leader(); return first != nil })
	first.dir.low.Store(true)
	until(t, "a node with free space leads", func() bool { now := leader(); return now != nil && now != first })
	var second *member
	until(t, "the new leader is known", func() bool { second = leader(); return second != nil && second != first })
	until(t, "a transfer to the node with low disk space is rejected", func() bool {
		return kernel.CodeOf(second.node.Move(t.Context(), placedGroup, first.dir.identity.Node)) == kernel.CodePrecondition
	})
	var third *member
	for _, m := range list {
		if m != first && m != second {
			third = m
		}
	}
	second.dir.low.Store(true)
	until(t, "the last node with free space leads", func() bool { return leader() == third })
}

// TestSlowDiskTransfersLeadership checks that a leader with slow syncs transfers
// leadership to a healthy node, but not to one whose disk is also slow or is low on
// space.
func TestSlowDiskTransfersLeadership(t *testing.T) {
	slowtest.Skip(t)
	list := startThreeNodes(t)
	var first *member
	until(t, "a leader is elected", func() bool { first = leading(list); return first != nil })
	var others []*member
	for _, m := range list {
		if m != first {
			others = append(others, m)
		}
	}
	others[0].dir.low.Store(true)
	others[1].dir.slow.Store(true)
	until(t, "the followers report their disk health", func() bool {
		a, b := first.node.fresh(others[0].node.Self().Raft), first.node.fresh(others[1].node.Self().Raft)
		return a != nil && a.Low && b != nil && b.Slow && leading(list) == first
	})
	first.dir.slow.Store(true)
	until(t, "a transfer to the node with low disk space is rejected", func() bool {
		return kernel.CodeOf(first.node.Move(t.Context(), placedGroup, others[0].dir.identity.Node)) == kernel.CodePrecondition
	})
	if leading(list) != first {
		t.Error("leadership moved to a node whose disk is no healthier")
	}
	others[1].dir.slow.Store(false)
	until(t, "the node with a healthy disk leads", func() bool { return leading(list) == others[1] })
	until(t, "the status shows the slow disk", func() bool {
		return others[1].node.Status().Nodes[slices.Index(list, first)].Slow
	})
}

// TestTransferPrefersHealthyDisks checks that candidates with healthy disks come first,
// so that a drain does not pick a node that would transfer leadership again.
func TestTransferPrefersHealthyDisks(t *testing.T) {
	slowtest.Skip(t)
	list := startThreeNodes(t)
	n := list[0].node
	for _, pair := range [][2]*member{{list[1], list[2]}, {list[2], list[1]}} {
		good, bad := pair[0].node.Self().Raft, pair[1].node.Self().Raft
		pair[0].dir.slow.Store(false)
		pair[1].dir.slow.Store(true)
		until(t, "the healthy node is the first candidate", func() bool {
			return n.HandsBack(bad) && !n.HandsBack(good) && slices.Equal(n.heirs(n.replicas.Load().group(placedGroup), nil), []string{good, bad})
		})
	}
}

// leading returns the leader of the data group, or nil.
func leading(list []*member) *member {
	for _, m := range list {
		if leads, _ := m.placed.Leader(); leads {
			return m
		}
	}
	return nil
}
