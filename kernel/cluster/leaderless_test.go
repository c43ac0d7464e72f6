package cluster

import (
	"strings"
	"testing"
	"time"

	slowtest "github.com/trivium-mq/trivium/integration/slow"
	"github.com/trivium-mq/trivium/kernel"
)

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
	err := all[0].node.Remove(t.Context(), "2", true)
	if kernel.CodeOf(err) != kernel.CodeUnavailable || !strings.Contains(err.Error(), "of the 3 nodes that vote in group 0 this one reaches 1, itself included") {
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
	until(t, "node 3 is removed", func() bool { return all[0].node.Remove(t.Context(), "3", false) == nil })
	until(t, "two voters", func() bool { return votes(all[0], all[1]) })
	all[1].stop()
	err := all[0].node.Remove(t.Context(), "2", true)
	if kernel.CodeOf(err) != kernel.CodeUnavailable || !strings.Contains(err.Error(), "of the 2 nodes that vote in group 0 this one reaches 1, itself included") {
		t.Errorf("Remove: got %v, want CodeUnavailable with 1 of 2 voters reachable", err)
	}
	if m, ok := all[0].catalog.State().Node("2"); !ok || m.Leaving {
		t.Errorf("node 2 = %+v, want a member that is not leaving", m)
	}
}
