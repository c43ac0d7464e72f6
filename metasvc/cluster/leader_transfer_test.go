package cluster

import (
	"net"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	slowtest "github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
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
	d.conns = append(d.conns, c)
	if d.isShut {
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
	until(t, "the leader reaches both peers", func() bool {
		first = leading(list)
		return first != nil && first.node.reached() == 2
	})

	first.listener.shut()
	until(t, "another node leads", func() bool { now := leading(list); return now != nil && now != first })
	until(t, "the unreachable node does not lead the catalog", func() bool {
		leads, _ := first.catalog.Raft().Leader()
		return !leads
	})
	propose(t, list...)
}

// TestTransferCandidateMustBeStable checks that a voter must stay better connected for
// some time to receive leadership. It may just be slower to detect a failed member.
func TestTransferCandidateMustBeStable(t *testing.T) {
	var c transferCandidate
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
		if got := c.lasts(step.raft, begin.Add(step.reported), candidateTime); got != step.want {
			t.Errorf("step %+v: got %v", step, got)
		}
	}
}

// TestStatusReportsLowDisk checks that the status shows which node reported low disk
// space, and that publishers are blocked only once a quorum is low.
func TestStatusReportsLowDisk(t *testing.T) {
	list := startThreeNodes(t)
	n := list[0].node
	list[1].dir.low.Store(true)
	if s := n.Status(); s.Nodes[0].Low || !s.Nodes[1].Low {
		t.Errorf("low disk on nodes 1 and 2 = %v and %v, want false and true", s.Nodes[0].Low, s.Nodes[1].Low)
	}
	if s := n.DiskShortage(); s.Voters != 0 {
		t.Errorf("shortage with one low voter = %+v, want none", s)
	}

	list[2].dir.low.Store(true)
	until(t, "two low voters are a shortage", func() bool { s := n.DiskShortage(); return s.Short == 2 && s.Voters == 3 })
	list[0].dir.low.Store(true)
	until(t, "a follower reports the low leader", func() bool { return list[1].node.DiskShortage().Leader != "" })
}

// TestDiskShortage checks which combinations of low and unreachable voters leave no quorum.
func TestDiskShortage(t *testing.T) {
	for voters, want := range map[string]bool{ // h is healthy, l low, d down
		"l":     false,
		"hh":    false,
		"hl":    true,
		"hhl":   false,
		"hhd":   false,
		"hll":   true,
		"hld":   true,
		"hdd":   false,
		"hhhll": false,
		"hhlld": true,
	} {
		g := &GroupInfo{Group: 1}
		v := &view{self: "0", state: &catalog.State{}, infos: map[string]*Info{}}
		for i, state := range voters {
			id := strconv.Itoa(i)
			g.Voters = append(g.Voters, id)
			if state != 'd' {
				v.infos[id] = &Info{Low: state == 'l', Groups: []*GroupInfo{g}}
			}
		}

		if got := v.diskShortage().Voters > 0; got != want {
			t.Errorf("voters %s: shortage = %v, want %v", voters, got, want)
		}
	}
}

func TestReserveNeedsAQuorumWithHalfOfTheFloor(t *testing.T) {
	for free, want := range map[[3]int64]bool{{50, 50, 0}: false, {90, 49, 49}: true} {
		g := &GroupInfo{Group: 1, Voters: []string{"0", "1", "2"}}
		v := &view{self: "0", state: &catalog.State{}, infos: map[string]*Info{}}
		for i, id := range g.Voters {
			v.infos[id] = &Info{Low: true, DiskSize: 1000, DiskFloor: 100, DiskFree: free[i], Groups: []*GroupInfo{g}}
		}

		if got := v.diskShortage().QuorumFree; got != free[1] {
			t.Errorf("QuorumFree with %v bytes free: got %d, want %d", free, got, free[1])
		}
		if got := v.diskShortage().NoReserve; got != want {
			t.Errorf("NoReserve with %v bytes free: got %v, want %v", free, got, want)
		}
	}
}

// TestLowInMemoryGroupBlocksOtherNodes checks that a node that leads no data group is reported
// only while its in-memory group needs the disk.
func TestLowInMemoryGroupBlocksOtherNodes(t *testing.T) {
	for _, backlog := range []bool{false, true} {
		v := &view{
			self:  "0",
			state: &catalog.State{},
			infos: map[string]*Info{"0": {}, "1": {Node: "1", Low: true, VolatileLow: backlog}},
		}
		if got := v.diskShortage().Leader != ""; got != backlog {
			t.Errorf("with a backlog: %v: got shortage %v, want %v", backlog, got, backlog)
		}
	}
}

// TestLeadershipReturnsToPreferredNode checks that the preferred leader takes over again after
// a restart, but not while it lacks segments.
func TestLeadershipReturnsToPreferredNode(t *testing.T) {
	slowtest.Skip(t)
	list := startThreeNodes(t)

	address := list[0].address()
	list[0].node.Resign(t.Context())
	if leading(list) == list[0] {
		t.Error("the node still leads after Resign")
	}

	list[0].stop()
	list[0].dir.lacks.Store(true)
	back, err := start(t, list[0].dir, address)
	if err != nil {
		t.Fatal(err)
	}
	list[0] = back
	for begun := time.Now(); time.Since(begun) < 2*handBackTime; {
		propose(t, list...)
		if leading(list) == back {
			t.Fatal("leadership returned to a node that lacks segments")
		}
		<-time.After(100 * time.Millisecond)
	}

	back.dir.lacks.Store(false)
	until(t, "the preferred node leads", func() bool { return leading(list) == back })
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
			return slices.Equal(n.view().successors(placedGroup), []string{good, bad})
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
