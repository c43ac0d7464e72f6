package broker

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/slow"
	"github.com/trivium-mq/trivium/kernel/node"
)

// TestCatalogStaysWhenTheOtherLeaderIsGone: the catalog's leader takes a node that has gone
// for the leader of the placement group, as it does for some time when its own group was the
// first to elect another one. It does not hand over to that node, and takes commands.
func TestCatalogStaysWhenTheOtherLeaderIsGone(t *testing.T) {
	slow.Skip(t)
	for range 3 {
		if catalogStays(t) {
			return
		}
	}
	t.Fatal("the machine is too slow: each time the node knew already that the other one has gone")
}

// catalogStays plays that once, and reports whether it came to it: on a machine that stands
// still for a second the node believes no more when it looks.
func catalogStays(t *testing.T) (tried bool) {
	slow := func(c *Config) { c.Cluster.Heartbeat = 2 * time.Second } // it is believed in for longer
	var peers []*peer
	first := ""
	for i := range 3 {
		at := freePort(t)
		peers = append(peers, openPeer(t, t.TempDir(), fmt.Sprint(i+1), at, first, slow))
		first = peers[0].cfg.Cluster.Listen
	}
	gone, _ := whoServes(t, peers, 3)
	var left []*peer
	for _, p := range peers {
		if p != gone {
			left = append(left, p)
		}
	}
	p := left[0]
	stays := restless(p) // while the other one is there it gets the catalog back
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
	whoServes(t, left, 3)
	for _, p := range left {
		p.end(t)
	}
	return tried
}

// TestNoWayIsGivenToWhoHandsBack: a node that has handed the data over and still leads the
// catalog got the data again, and nobody served meanwhile. Only in the end it does.
func TestNoWayIsGivenToWhoHandsBack(t *testing.T) {
	_, _, peers := threePeers(t)
	first, _ := whoServes(t, peers, 3)
	drained := peers[(slices.Index(peers, first)+1)%3]
	for _, p := range peers {
		defer p.end(t)
		defer restless(p)()
	}
	if err := first.Cluster.Drain(soon(t), drained.Identity.Node, false); err != nil {
		t.Fatal(err)
	}
	takeCatalog(t, first, drained)
	data := first.Store.Raft()
	term := data.Term()
	if first.YieldLeadership(data, drained.ID(), node.SlowPeerAttempts); data.Term() != term {
		t.Fatal("it has given way")
	}
	until(t, "way in the end", func() bool {
		first.YieldLeadership(data, drained.ID(), node.SlowPeerAttempts+1)
		return data.Term() > term
	})
}

// believes reports whether a node leads the catalog, and takes another one for the leader of
// the placement group.
func believes(p, other *peer) bool {
	leads, _ := p.Catalog.Raft().Leader()
	_, placed := p.Store.Raft().Leader()
	return leads && placed == other.ID()
}

// restless has a node not look at who leads what, until the function is called: there is
// always news.
func restless(p *peer) (end func()) {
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

// takeCatalog passes the catalog's leadership on from the node that serves.
func takeCatalog(t *testing.T, from, to *peer) {
	t.Helper()
	until(t, "transfer", func() bool {
		_ = from.Catalog.Raft().TransferLeadershipTo(soon(t), to.ID()) // again, if it does not vote yet
		return believes(to, from)
	})
}
