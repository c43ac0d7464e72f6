package cluster

import (
	"net"
	"sync"
	"testing"
	"time"

	slowtest "github.com/trivium-mq/trivium/integration/slow"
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
	catalog, placed := &n.replicas.Load().Groups[0], &n.replicas.Load().Groups[1]
	fit := &Info{Raft: other.Raft}
	until(t, "a healthy voter is eligible for the data group but not for the catalog alone", func() bool {
		return n.Move(t.Context(), placedGroup, n.Self().Node) == nil && n.mayBridge(placed, fit) && !n.mayBridge(catalog, fit)
	})
	if n.mayBridge(placed, &Info{Raft: other.Raft, Slow: true}) {
		t.Error("a voter with a slow disk is eligible for the data group")
	}
	until(t, "with split leadership, a drained voter is eligible for the catalog only", func() bool {
		return n.Drain(t.Context(), other.Node, false) == nil && n.Move(t.Context(), placedGroup, list[2].node.Self().Node) == nil &&
			!n.mayBridge(placed, fit) && n.mayBridge(catalog, fit)
	})
}

// TestTransferCandidateMustBeStable checks that a voter must stay better connected for
// some time to receive leadership. It may just be slower to detect a failed member.
func TestTransferCandidateMustBeStable(t *testing.T) {
	var o outreach
	begin := time.Now()
	for _, step := range []struct {
		raft string
		told time.Duration
		want bool
	}{
		{"2", 0, false},
		{"2", reachTime, false},
		{"", 2 * outreachTime, false},
		{"", 3 * outreachTime, false},
		{"2", 4 * outreachTime, false},
		{"3", 5 * outreachTime, false},
		{"3", 6 * outreachTime, true},
	} {
		if got := o.lasts(step.raft, begin.Add(step.told)); got != step.want {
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
			n.met.missed(other)
			n.met.note(other, func(a *acquaintance) { a.at = time.Now() })
		}
	})
	for range 20_000 {
		n.heirs(n.replicas.Load().group(placedGroup), nil)
	}
}
