//go:build unported

package broker

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/slow"
	"github.com/trivium-mq/trivium/kernel/node"
)

// TestCatalogIsNotTransferredToDeadLeader checks that the catalog leader keeps its
// leadership and accepts commands while it still believes that a dead node leads the data
// group. This happens when the catalog group elects first.
func TestCatalogIsNotTransferredToDeadLeader(t *testing.T) {
	slow.Skip(t)
	for range 3 {
		if catalogStays(t) {
			return
		}
	}
	t.Fatal("machine too slow: the node always noticed the dead leader first")
}

// catalogStays runs the scenario once and reports whether it was reached. On a stalled
// machine the stale belief expires too early.
func catalogStays(t *testing.T) (tried bool) {
	slow := func(c *Config) { c.Cluster.Heartbeat = 2 * time.Second } // prolongs the stale belief
	var peers []*peer
	first := ""
	for i := range 3 {
		at := freePort(t)
		peers = append(peers, openPeer(t, t.TempDir(), fmt.Sprint(i+1), at, first, slow))
		first = peers[0].cfg.Cluster.Listen
	}
	gone, _ := awaitLeader(t, peers, 3)
	var left []*peer
	for _, p := range peers {
		if p != gone {
			left = append(left, p)
		}
	}
	p := left[0]
	stays := suspendColocation(p) // otherwise the catalog moves back to the data leader
	takeCatalog(t, gone, p)
	gone.end(t)
	until(t, "doubt", func() bool { return p.Store.Raft().Follows() == "" })
	tried = believes(p, gone)
	stays()
	for believes(p, gone) {
		if err := p.Catalog.Raft().Barrier(soon(t)); err != nil && believes(p, gone) {
			t.Fatalf("a command: %v", err)
		}
		pause := time.NewTimer(10 * time.Millisecond)
		<-pause.C
	}
	awaitLeader(t, left, 3)
	for _, p := range left {
		p.end(t)
	}
	return tried
}

// TestDataLeadershipDoesNotBounceBack checks that a node that transferred the data group
// but still leads the catalog gets the data group back only as a last resort. Bouncing
// left the cluster without a broker.
func TestDataLeadershipDoesNotBounceBack(t *testing.T) {
	_, _, peers := threePeers(t)
	first, _ := awaitLeader(t, peers, 3)
	drained := peers[(slices.Index(peers, first)+1)%3]
	for _, p := range peers {
		defer p.end(t)
		defer suspendColocation(p)()
	}
	if err := first.Cluster.Drain(soon(t), drained.Identity.Node, false); err != nil {
		t.Fatal(err)
	}
	takeCatalog(t, first, drained)
	data := first.Store.Raft()
	term := data.Term()
	if first.YieldLeadership(data, drained.ID(), node.SlowPeerAttempts); data.Term() != term {
		t.Fatal("the node transferred its leadership")
	}
	until(t, "way in the end", func() bool {
		first.YieldLeadership(data, drained.ID(), node.SlowPeerAttempts+1)
		return data.Term() > term
	})
}

// believes reports whether a node leads the catalog and believes that another node leads
// the data group.
func believes(p, other *peer) bool {
	leads, _ := p.Catalog.Raft().Leader()
	_, placed := p.Store.Raft().Leader()
	return leads && placed == other.ID()
}

// suspendColocation stops a node's co-location checks, by sending it constant
// notifications, until the returned function is called.
func suspendColocation(p *peer) (end func()) {
	stop, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		tick := time.NewTicker(node.ColocateDelay / 10)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				p.Notify()
			case <-stop:
				return
			}
		}
	}()
	return func() { close(stop); <-done }
}

// takeCatalog transfers catalog leadership away from the leader.
func takeCatalog(t *testing.T, from, to *peer) {
	t.Helper()
	until(t, "transfer", func() bool {
		_ = from.Catalog.Raft().TransferLeadershipTo(soon(t), to.ID()) // retried until the target is a voter
		return believes(to, from)
	})
}
