package cluster

import (
	"strconv"
	"strings"
	"testing"

	slowtest "github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/metasvc/cluster/clusterpb"
	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
)

// TestRaftNameCannotBeSpoofed checks that a node with a valid certificate can neither
// dial nor answer under another node's Raft ID, even while that node is down.
func TestRaftNameCannotBeSpoofed(t *testing.T) {
	ours := newAuthority(t)
	a, thief := startNode(t, "1", ours.change), startNode(t, "9", ours.change)

	if _, err := a.Transport(1, 0); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"2", "2-deadbeef", "9-deadbeef", "", "9\x00"} {
		thief.updateSelf(func(i *Identity) { i.Raft = name })
		for _, kind := range []transport.Kind{transport.KindRPC, transport.KindBroker, transport.KindGroup} {
			h := transport.Hello{Kind: kind, Group: 1, To: a.Self().Raft}
			c, _, err := thief.mux.Dial(t.Context(), a.Self().Address, h)
			if err == nil {
				_ = c.Close()
			}
			if err == nil || !strings.Contains(err.Error(), "is not a valid Raft ID for node") {
				t.Errorf("dial as %q, kind %d: got %v, want a Raft ID mismatch", name, kind, err)
			}
		}
		if _, _, err := a.mux.Dial(t.Context(), thief.Self().Address,
			transport.Hello{Kind: transport.KindRPC, To: name}); err == nil ||
			!strings.Contains(err.Error(), "is not a valid Raft ID for node") {
			t.Errorf("dial to a peer posing as %q: got %v, want a Raft ID mismatch", name, err)
		}
	}

	if got := a.peers.get("2"); got.id.Address != "" {
		t.Errorf("node 2 was recorded at %s, want no address", got.id.Address)
	}
}

// TestRaftNameIsUnique checks that a node is rejected if a member already has its Raft
// name.
func TestRaftNameIsUnique(t *testing.T) {
	all := startThreeNodes(t)
	taken := all[1].node.Self()
	err := all[0].node.checkMembership(Identity{Cluster: taken.Cluster, Node: taken.Raft, Raft: taken.Raft, Incarnation: "x"})
	if err == nil || !strings.Contains(err.Error(), "already belongs to node 2") {
		t.Error(err)
	}
}

// TestNonMembersCanOnlyJoin checks that a non-member that knows the cluster ID cannot
// call brokers, read segments or run admin operations.
func TestNonMembersCanOnlyJoin(t *testing.T) {
	all := startThreeNodes(t)
	leader := all[0].node
	self := leader.Self()
	stranger := openUnjoined(t, "9", func(string) []string { return nil })
	stranger.updateSelf(func(i *Identity) { i.Cluster = self.Cluster })
	_, _, err := stranger.mux.Dial(t.Context(), self.Address, transport.Hello{Kind: transport.KindBroker, To: self.Raft})

	if err == nil || !strings.Contains(err.Error(), "is not a member") {
		t.Errorf("broker connection from a non-member: got %v, want a membership error", err)
	}
	until(t, "the leader rejects the drain", func() bool {
		refused := false
		for _, m := range all { // any of them may be the leader
			id := m.node.Self()
			reply, _, err := call(t.Context(), stranger, id.Raft, id.Address, clusterpb.NodeClient.Operate, &clusterpb.Operation{
				Kind: clusterpb.Operation_DRAIN,
				Node: []byte("2"),
			})

			if err == nil && reply.Error == nil {
				t.Fatal("a drain request from a non-member succeeded")
			}
			refused = refused || strings.Contains(string(reply.GetError().GetDetail()), "is not a member")
		}
		return refused
	})
	if m, _ := all[0].catalog.State().Node("2"); m.Draining {
		t.Error("a non-member drained node 2")
	}
	if _, err := openStream(t.Context(), stranger, self.Raft, clusterpb.NodeClient.Segment,
		&clusterpb.SegmentRequest{Group: placedGroup, Id: 1}); err == nil || !strings.Contains(err.Error(), "is not a member") {
		t.Errorf("segment request from a non-member: got %v, want a membership error", err)
	}
}

// TestJoinRequestValidation checks that oversized or unprintable fields in a join
// request are rejected, since every node stores and displays them.
func TestJoinRequestValidation(t *testing.T) {
	type request = clusterpb.JoinRequest
	many := map[string]string{}
	for i := range maxListeners + 1 {
		many[strconv.Itoa(i)] = ""
	}
	good := Identity{Node: "2", Incarnation: "aa", Address: "[fe80::1%eth0]:7420"}
	if err := checkJoin(&request{Version: "1.0 (dev)", Listeners: map[string]string{"amqp": "h:1"}}, good); err != nil {
		t.Error(err)
	}
	long := strings.Repeat("x", maxFieldBytes+1)
	for name, one := range map[string]struct {
		req *request
		id  Identity
	}{
		"version":       {&request{Version: "\x1b[31m"}, good},
		"line":          {&request{Version: "1\nFAKE"}, good},
		"invalid UTF-8": {&request{Version: "\xff"}, good},
		"long":          {&request{Version: long}, good},
		"front":         {&request{Listeners: map[string]string{"amqp": "\x00"}}, good},
		"fronts":        {&request{Listeners: many}, good},
		"long node":     {&request{}, Identity{Node: long}},
		"address":       {&request{}, Identity{Node: "2", Address: "h\r\n:1"}},
	} {
		if checkJoin(one.req, one.id) == nil {
			t.Errorf("%s: the invalid request was accepted", name)
		}
	}
}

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
	refusedWith(t, list[0].node.checkMembership(replacement), transport.CodeIncarnation)

	if err := list[2].node.checkMembership(replacement); err != nil {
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
	if err := list[0].remove("2", false); err != nil {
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
