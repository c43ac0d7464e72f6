package cluster

import (
	"testing"

	"github.com/trivium-mq/trivium/metasvc/raftgroup"
	"github.com/trivium-mq/trivium/metasvc/transport"
)

// TestRemoveWithSplitLeadership checks that the data group leader of a two-node cluster
// can be removed while the other node leads the catalog. It must leave the Raft groups
// before it is notified; otherwise it would stop and the removal would have no quorum.
func TestRemoveWithSplitLeadership(t *testing.T) {
	a, err := start(t, newDir("1"), "")
	if err != nil {
		t.Fatal(err)
	}
	b, err := start(t, newDir("2"), "", a.address())
	if err != nil {
		t.Fatal(err)
	}
	until(t, "two voters", func() bool { return votes(a, b) })
	lead := func(m *member, of func(*member) *raftgroup.Group) {
		until(t, "leadership is transferred", func() bool {
			for _, other := range []*member{a, b} {
				if leads, _ := of(other).Leader(); leads && other != m {
					_ = of(other).TransferLeadershipTo(t.Context(), m.dir.identity.Raft)
				}
			}
			leads, _ := of(m).Leader()
			return leads
		})
	}
	lead(a, func(m *member) *raftgroup.Group { return m.placed })
	lead(b, func(m *member) *raftgroup.Group { return m.catalog.Raft() })
	if err := b.node.Remove(t.Context(), "1", false); err != nil {
		t.Fatal(err)
	}
	if r := <-a.refused; r.Code != transport.CodeRemoved {
		t.Errorf("refusal = %+v, want CodeRemoved", r)
	}
	a.stop()
	until(t, "one voter", func() bool { return votes(b) })
	propose(t, b)
}

// TestRemoveLastPeer checks that removing the last peer empties the peer cache, so that
// the node restarts, and can be recovered, as a single node.
func TestRemoveLastPeer(t *testing.T) {
	a, err := start(t, newDir("1"), "")
	if err != nil {
		t.Fatal(err)
	}
	b, err := start(t, newDir("2"), "", a.address())
	if err != nil {
		t.Fatal(err)
	}
	until(t, "two voters", func() bool { return votes(a, b) })
	until(t, "the peer is in the peer cache", func() bool { return len(Others(a.dir.disk, "")) == 1 })
	if err := a.node.Remove(t.Context(), "2", false); err != nil {
		t.Fatal(err)
	}
	b.stop()
	until(t, "the peer cache is empty", func() bool { return len(Others(a.dir.disk, "")) == 0 })
	a.stop()
	again, err := start(t, a.dir, "")
	if err != nil {
		t.Fatal(err)
	}
	until(t, "one voter", func() bool { return votes(again) })
	propose(t, again)
}
