package cluster

import (
	"slices"
	"strings"
	"testing"
	"time"

	slowtest "github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
)

// lead makes m the leader of a group that it shares with one other member.
func lead(t *testing.T, m, other *member, of func(*member) *raftgroup.Group) {
	t.Helper()
	until(t, "leadership is transferred", func() bool {
		if leads, _ := of(other).Leader(); leads {
			_ = of(other).TransferLeadershipTo(t.Context(), m.dir.identity.Raft)
		}
		leads, _ := of(m).Leader()
		return leads
	})
}

func catalogOf(m *member) *raftgroup.Group { return m.catalog.Raft() }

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
	lead(t, a, b, func(m *member) *raftgroup.Group { return m.dataGroup })
	lead(t, b, a, catalogOf)
	if err := b.remove("1", false); err != nil {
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
	if err := a.remove("2", false); err != nil {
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

// TestRemoveWithoutQuorum checks that even a forced removal fails promptly without
// quorum, with an error that explains why.
func TestRemoveWithoutQuorum(t *testing.T) {
	slowtest.Skip(t)
	all := startThreeNodes(t)

	for _, m := range all[1:] {
		m.stop()
	}
	until(t, "both peers are reported unreachable", func() bool {
		return all[0].node.fresh(all[1].node.Self().Raft) == nil && all[0].node.fresh(all[2].node.Self().Raft) == nil
	})
	until(t, "the node is not the leader", func() bool { leads, _ := all[0].catalog.Raft().Leader(); return !leads })

	begin := time.Now()
	err := all[0].remove("2", true)
	if kernel.CodeOf(err) != kernel.CodeUnavailable ||
		!strings.Contains(err.Error(), "the catalog has no leader: of its 3 voters, 1 are reachable, including this node") {
		t.Errorf("Remove: got %v, want CodeUnavailable with 1 of 3 voters reachable", err)
	}
	if !strings.Contains(err.Error(), "recover --force-new-cluster") {
		t.Errorf("error does not name the recovery command: %v", err)
	}
	if took := time.Since(begin); took > 2*leaderTime {
		t.Errorf("Remove took %v, want at most twice the leader wait timeout", took)
	}
}

// TestRemoveFailedNodeOfTwo checks that removing one of two voters fails right after it
// stops, and leaves no pending removal that would take effect when it returns.
func TestRemoveFailedNodeOfTwo(t *testing.T) {
	all := startThreeNodes(t)
	until(t, "node 3 is removed", func() bool { return all[0].remove("3", false) == nil })
	until(t, "two voters", func() bool { return votes(all[0], all[1]) })

	lead(t, all[0], all[1], catalogOf) // a request to a leader that has failed has an unknown outcome
	all[1].stop()
	err := all[0].remove("2", true)
	if kernel.CodeOf(err) != kernel.CodeUnavailable ||
		!strings.Contains(err.Error(), "the catalog has no leader: of its 2 voters, 1 are reachable, including this node") {
		t.Errorf("Remove: got %v, want CodeUnavailable with 1 of 2 voters reachable", err)
	}
	if m, ok := all[0].catalog.State().Node("2"); !ok || m.Leaving {
		t.Errorf("node 2 = %+v, want a member that is not leaving", m)
	}
}

// TestCancelRemoval checks that a removal that waits for a replacement is visible, and that the
// node is a voter again after it was canceled.
func TestCancelRemoval(t *testing.T) {
	slowtest.Skip(t)
	all := startThreeNodes(t)
	incomplete := newDir("4")

	incomplete.lacks.Store(true) // it cannot be promoted
	fourth, err := start(t, incomplete, "", all[0].address())
	if err != nil {
		t.Fatal(err)
	}
	until(t, "node 4 has joined", fourth.node.joinDone)

	ended := make(chan error, 1)
	go func() { ended <- all[1].remove("3", false) }()
	until(t, "the status shows the removal waiting for the replacement", func() bool {
		s := all[1].node.Status()
		r := s.Nodes[2].Removal
		return r != nil && slices.Contains(r.Groups, placedGroup) && slices.Contains(s.Groups[1].Learners, "4")
	})
	if err := all[0].node.Undrain(t.Context(), "3"); kernel.CodeOf(err) != kernel.CodePrecondition {
		t.Errorf("Undrain during the removal: got %v, want CodePrecondition", err)
	}

	if err := all[0].node.CancelRemoval(t.Context(), "3"); err != nil {
		t.Fatal(err)
	}
	if err := <-ended; err == nil || !strings.Contains(err.Error(), "was canceled") {
		t.Errorf("Remove: got %v, want an error that says it was canceled", err)
	}

	incomplete.lacks.Store(false)
	until(t, "the data group has settled, and node 3 votes in the catalog", func() bool {
		s := all[0].node.Status()
		g := s.Groups[1]
		return len(g.Learners) == 0 && len(g.Voters) == 3 && len(s.Nodes) == 4 &&
			s.Nodes[2].Removal == nil && slices.Contains(s.Groups[0].Voters, "3")
	})

	if err := all[2].node.Refused(); err != nil {
		t.Errorf("node 3 was refused after the cancellation: %v", err)
	}
}
