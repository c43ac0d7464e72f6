package cluster

import (
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	slowtest "github.com/trivium-mq/trivium/integration/slow"
	"github.com/trivium-mq/trivium/kernel"
)

// firewallListener can drop all inbound connections. Outbound connections of its node
// are unaffected.
type firewallListener struct {
	net.Listener
	mu     sync.Mutex
	isShut bool
	conns  []net.Conn
}

func (d *firewallListener) Accept() (net.Conn, error) {
	c, err := d.Listener.Accept()
	if err != nil {
		return nil, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.conns = append(d.conns, c); d.isShut {
		_ = c.Close()
	}
	return c, nil
}

func (d *firewallListener) shut() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.isShut = true
	for _, c := range d.conns {
		_ = c.Close()
	}
}

// TestUnreachableLeaderTransfersLeadership checks that a leader that accepts no inbound
// connections transfers both groups. Raft considers it healthy, but clients on other
// nodes cannot reach it.
func TestUnreachableLeaderTransfersLeadership(t *testing.T) {
	slowtest.Skip(t)
	list := startThreeNodes(t)
	var first *member
	until(t, "the leader reaches both peers", func() bool { first = leading(list); return first != nil && first.node.reached() == 2 })
	first.listener.shut()
	until(t, "another node leads", func() bool { now := leading(list); return now != nil && now != first })
	until(t, "the unreachable node does not lead the catalog", func() bool { leads, _ := first.catalog.Raft().Leader(); return !leads })
	propose(t, list...)
}

// TestConnectivityTransferEligibility checks that leadership never goes to a voter that
// would transfer it back, and that catalog leadership stays with the data group leader.
func TestConnectivityTransferEligibility(t *testing.T) {
	list := startThreeNodes(t)
	n, other := list[0].node, list[1].node.Self()
	catalog, dataGroup := &n.replicas.Load().Groups[0], &n.replicas.Load().Groups[1]
	healthy := &Info{Raft: other.Raft}
	until(t, "a healthy voter is eligible for the data group but not for the catalog alone", func() bool {
		return n.Move(t.Context(), placedGroup, n.Self().Node) == nil && n.mayTransferForReach(dataGroup, healthy) && !n.mayTransferForReach(catalog, healthy)
	})
	if n.mayTransferForReach(dataGroup, &Info{Raft: other.Raft, Slow: true}) {
		t.Error("a voter with a slow disk is eligible for the data group")
	}
	until(t, "with split leadership, a drained voter is eligible for the catalog only", func() bool {
		return n.Drain(t.Context(), other.Node, false) == nil && n.Move(t.Context(), placedGroup, list[2].node.Self().Node) == nil &&
			!n.mayTransferForReach(dataGroup, healthy) && n.mayTransferForReach(catalog, healthy)
	})
}

// TestTransferCandidateMustBeStable checks that a voter must stay better connected for
// some time to receive leadership. It may just be slower to detect a failed member.
func TestTransferCandidateMustBeStable(t *testing.T) {
	var o transferCandidate
	begin := time.Now()
	for _, step := range []struct {
		raft     string
		reported time.Duration
		want     bool
	}{
		{"2", 0, false},
		{"2", reachTime, false},
		{"", 2 * candidateTime, false},
		{"", 3 * candidateTime, false},
		{"2", 4 * candidateTime, false},
		{"3", 5 * candidateTime, false},
		{"3", 6 * candidateTime, true},
	} {
		if got := o.lasts(step.raft, begin.Add(step.reported)); got != step.want {
			t.Errorf("step %+v: got %v", step, got)
		}
	}
}

// TestTransferCandidatesWithFlappingVoter checks that candidate selection tolerates a
// peer status that disappears between two reads.
func TestTransferCandidatesWithFlappingVoter(t *testing.T) {
	list := startThreeNodes(t)
	n, other := list[0].node, list[1].node.Self().Raft
	var flapping sync.WaitGroup
	defer flapping.Wait()
	flapping.Go(func() {
		for range 200_000 {
			n.peers.markUnreachable(other)
			n.peers.note(other, func(a *peerStatus) { a.at = time.Now() })
		}
	})
	for range 20_000 {
		n.successors(n.replicas.Load().group(placedGroup), nil)
	}
}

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
		n.peers.recordInfo(&low, false, nil) // repeated because the peer's heartbeats overwrite it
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
			return n.HandsBack(bad) && !n.HandsBack(good) && slices.Equal(n.successors(n.replicas.Load().group(placedGroup), nil), []string{good, bad})
		})
	}
}

// leading returns the leader of the data group, or nil.
func leading(list []*member) *member {
	for _, m := range list {
		if leads, _ := m.dataGroup.Leader(); leads {
			return m
		}
	}
	return nil
}
