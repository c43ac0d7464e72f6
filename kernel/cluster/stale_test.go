package cluster

import (
	"testing"

	slowtest "github.com/trivium-mq/trivium/integration/slow"
	"github.com/trivium-mq/trivium/metasvc/transport"
)

// TestStaleCatalogAcceptsRejoinedNode checks that only the leader rejects an unknown
// incarnation. A follower may have missed that the node was removed and rejoined under
// the same ID, and its refusal would stop that node.
func TestStaleCatalogAcceptsRejoinedNode(t *testing.T) {
	slowtest.Skip(t)
	list := startThreeNodes(t)
	replacement := list[1].node.Self()
	replacement.Incarnation = NewIncarnation()
	replacement.Raft, replacement.Boot = RaftName("2", replacement.Incarnation), replacement.Boot+1
	until(t, "the first node leads", func() bool { leads, _ := list[0].catalog.Raft().Leader(); return leads })
	refusedWith(t, list[0].node.belongs(replacement), transport.CodeIncarnation)
	if err := list[2].node.belongs(replacement); err != nil {
		t.Errorf("follower rejected an unknown incarnation: %v", err)
	}
	// End to end: node 3 has a checkpoint with the old incarnation and crashes while the
	// new one leads.
	list[2].stop()
	back, err := start(t, list[2].dir, list[2].address())
	if err != nil {
		t.Fatal(err)
	}
	until(t, "three voters", func() bool { return votes(list[0], list[1], back) })
	if err := list[0].node.Remove(t.Context(), "2", false); err != nil {
		t.Fatal(err)
	}
	list[1].stop()
	second, err := start(t, newDir("2"), "", list[0].address())
	if err != nil {
		t.Fatal(err)
	}
	until(t, "three voters again", func() bool { return votes(list[0], second, back) })
	until(t, "the rejoined node leads", func() bool {
		for _, m := range []*member{list[0], back} { // on a busy machine either node may be the leader
			_ = m.catalog.Raft().TransferLeadershipTo(t.Context(), second.node.Self().Raft)
		}
		leads, _ := second.catalog.Raft().Leader()
		return leads
	})
	crashed := back.dir.copied()
	back.stop()
	if back, err = start(t, crashed, back.address()); err != nil {
		t.Fatal(err)
	}
	propose(t, second, list[0], back)
	until(t, "the restarted node has a leader and applies the removal", func() bool {
		_, leader := back.catalog.Raft().Leader()
		return leader != "" && back.catalog.State().Removed(list[1].node.Self().Raft)
	})
	if r := second.node.Refused(); r != nil {
		t.Error(r)
	}
}
