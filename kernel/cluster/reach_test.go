package cluster

import (
	"net"
	"sync"
	"testing"
	"time"

	slowtest "github.com/trivium-mq/trivium/integration/slow"
)

// door is a listener that can be shut, as by a firewall: its node still reaches the others.
type door struct {
	net.Listener
	mu     sync.Mutex
	isShut bool
	conns  []net.Conn
}

func (d *door) Accept() (net.Conn, error) {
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

func (d *door) shut() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.isShut = true
	for _, c := range d.conns {
		_ = c.Close()
	}
}

// TestALeaderThatIsNotReachedHandsOver: Raft has no fault to find with a leader to which nobody
// can connect, but the clients of the others do not get to it. It gives both groups away.
func TestALeaderThatIsNotReachedHandsOver(t *testing.T) {
	slowtest.Skip(t)
	list := three(t)
	var first *member
	until(t, "a leader reaches all", func() bool { first = leading(list); return first != nil && first.node.reached() == 2 })
	first.door.shut()
	until(t, "another one leads", func() bool { now := leading(list); return now != nil && now != first })
	until(t, "it does not keep the catalog", func() bool { leads, _ := first.catalog.Raft().Leader(); return !leads })
	propose(t, list...)
}

// TestWhoMayBridge: no leadership goes to a voter that would hand it back, and the catalog's
// does not leave that of the placement group.
func TestWhoMayBridge(t *testing.T) {
	list := three(t)
	n, other := list[0].node, list[1].node.Self()
	catalog, placed := &n.replicas.Load().Groups[0], &n.replicas.Load().Groups[1]
	fit := &Info{Raft: other.Raft}
	until(t, "a fit voter may have the data, and not the catalog alone", func() bool {
		return n.Move(t.Context(), placedGroup, n.Self().Node) == nil && n.mayBridge(placed, fit) && !n.mayBridge(catalog, fit)
	})
	if n.mayBridge(placed, &Info{Raft: other.Raft, Slow: true}) {
		t.Error("one whose disk is worse may")
	}
	until(t, "a drained one may have the catalog that is apart, and not the data", func() bool {
		return n.Drain(t.Context(), other.Node, false) == nil && n.Move(t.Context(), placedGroup, list[2].node.Self().Node) == nil &&
			!n.mayBridge(placed, fit) && n.mayBridge(catalog, fit)
	})
}

// TestOutreachHasToLast: a voter that only learns later that a member has gone gets nothing.
func TestOutreachHasToLast(t *testing.T) {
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
			t.Errorf("%+v: %v", step, got)
		}
	}
}

// TestHeirsWhileAVoterComesAndGoes: what a node has told may be withdrawn between two looks.
func TestHeirsWhileAVoterComesAndGoes(t *testing.T) {
	list := three(t)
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
