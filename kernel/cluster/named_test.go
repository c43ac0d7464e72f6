package cluster

import (
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/transport"
)

// TestRaftNameCannotBeSpoofed checks that a node with a valid certificate can neither
// dial nor answer under another node's Raft name, even while that node is down.
func TestRaftNameCannotBeSpoofed(t *testing.T) {
	ours := newAuthority(t)
	a, thief := startNode(t, "1", ours.change), startNode(t, "9", ours.change)
	if _, err := a.Transport(1); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"2", "2-deadbeef", "9-deadbeef", "", "9\x00"} {
		thief.settle(func(i *Identity) { i.Raft = name })
		for _, kind := range []transport.Kind{transport.KindRPC, transport.KindTunnel, transport.KindGroup} {
			h := transport.Hello{Kind: kind, Group: 1, To: a.Self().Raft}
			c, _, err := thief.mux.Dial(t.Context(), a.Self().Address, h)
			if err == nil {
				_ = c.Close()
			}
			if err == nil || !strings.Contains(err.Error(), "is no name of node") {
				t.Errorf("dial as %q, kind %d: got %v, want a Raft name mismatch", name, kind, err)
			}
		}
		if _, _, err := a.mux.Dial(t.Context(), thief.Self().Address, transport.Hello{Kind: transport.KindRPC, To: name}); err == nil || !strings.Contains(err.Error(), "is no name of node") {
			t.Errorf("dial to a peer posing as %q: got %v, want a Raft name mismatch", name, err)
		}
	}
	if got := a.met.get("2"); got.id.Address != "" {
		t.Errorf("node 2 was recorded at %s, want no address", got.id.Address)
	}
}

// TestRaftNameIsUnique checks that a node is rejected if a member already has its Raft
// name.
func TestRaftNameIsUnique(t *testing.T) {
	all := startThreeNodes(t)
	taken := all[1].node.Self()
	err := all[0].node.belongs(Identity{Cluster: taken.Cluster, Node: taken.Raft, Raft: taken.Raft, Incarnation: "x"})
	if err == nil || !strings.Contains(err.Error(), "is the name of node 2 in Raft groups") {
		t.Error(err)
	}
}

// TestNonMembersCanOnlyJoin checks that a non-member that knows the cluster ID cannot
// open tunnels, read segments or run admin operations.
func TestNonMembersCanOnlyJoin(t *testing.T) {
	all := startThreeNodes(t)
	leader := all[0].node
	self := leader.Self()
	stranger := openUnjoined(t, "9", func(string) []string { return nil })
	stranger.settle(func(i *Identity) { i.Cluster = self.Cluster })
	_, _, err := stranger.mux.Dial(t.Context(), self.Address, transport.Hello{Kind: transport.KindTunnel, To: self.Raft})
	if err == nil || !strings.Contains(err.Error(), "is no member") {
		t.Errorf("tunnel from a non-member: got %v, want a membership error", err)
	}
	until(t, "the leader rejects the drain", func() bool {
		refused := false
		for _, m := range all { // any of them may be the leader
			var reply operateReply
			id := m.node.Self()
			_, err := stranger.links.call(t.Context(), id.Raft, id.Address, methodOperate, operateRequest{Op: opDrain, Node: "2"}, &reply)
			if err == nil && reply.Reason == "" {
				t.Fatal("a drain request from a non-member succeeded")
			}
			refused = refused || strings.Contains(reply.Reason, "is no member")
		}
		return refused
	})
	if m, _ := all[0].catalog.State().Node("2"); m.Draining {
		t.Error("a non-member drained node 2")
	}
	who := peer{Node: self.Node, Raft: self.Raft, Address: self.Address}
	if _, err := stranger.openRemote(t.Context(), who, segmentRequest{Group: placedGroup, ID: 1}); err == nil || !strings.Contains(err.Error(), "is no member") {
		t.Errorf("segment request from a non-member: got %v, want a membership error", err)
	}
}

// TestJoinRequestValidation checks that oversized or unprintable fields in a join
// request are rejected, since every node stores and displays them.
func TestJoinRequestValidation(t *testing.T) {
	good := Identity{Node: "2", Incarnation: "aa", Address: "[fe80::1%eth0]:7420"}
	if err := (&joinRequest{Version: "1.0 (dev)", Fronts: []catalog.Front{{Name: "amqp", Address: "h:1"}}}).check(good); err != nil {
		t.Error(err)
	}
	long := strings.Repeat("x", maxTold+1)
	for name, one := range map[string]struct {
		req joinRequest
		id  Identity
	}{
		"version":       {joinRequest{Version: "\x1b[31m"}, good},
		"line":          {joinRequest{Version: "1\nFAKE"}, good},
		"invalid UTF-8": {joinRequest{Version: "\xff"}, good},
		"long":          {joinRequest{Version: long}, good},
		"front":         {joinRequest{Fronts: []catalog.Front{{Name: "amqp", Address: "\x00"}}}, good},
		"fronts":        {joinRequest{Fronts: make([]catalog.Front, maxFronts+1)}, good},
		"long node":     {joinRequest{}, Identity{Node: long}},
		"address":       {joinRequest{}, Identity{Node: "2", Address: "h\r\n:1"}},
	} {
		if one.req.check(one.id) == nil {
			t.Errorf("%s: the invalid request was accepted", name)
		}
	}
}
