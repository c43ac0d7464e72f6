package forward

import (
	"bytes"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
)

// TestMembershipsOfAnotherNode: a node that coordinates groups has them kept by the one that
// serves, and speaks for no other node.
func TestMembershipsOfAnotherNode(t *testing.T) {
	b, first, second := nodes(t)
	h, ctx := NewHost(second, first.ID()), soon(t)
	var now broker.Coordination
	eventually(t, "the follower coordinates", func() (ok bool) {
		var err error
		now, err = h.Coordinators(ctx, "kafka")
		return err == nil && now.Nodes[0].Node == second.ID()
	})
	if now.Last == 0 {
		t.Errorf("%+v", now)
	}
	const group = "group"
	by := broker.FencingToken{Protocol: "kafka", CoordinatorEpoch: broker.Coordinator(now.Nodes, "/", group)}
	if value, err := h.GroupMetadata(ctx, by, "/", group); value != nil || err != nil {
		t.Errorf("%q %v", value, err)
	}
	large := bytes.Repeat([]byte("membership"), 9<<20/10)
	for _, want := range [][]byte{[]byte("x"), {}, large} {
		if err := h.PutGroupMetadata(ctx, by, "/", group, want); err != nil {
			t.Fatal(err)
		}
		if value, err := h.GroupMetadata(ctx, by, "/", group); err != nil || value == nil || !bytes.Equal(value, want) {
			t.Errorf("%d bytes %v, want %d", len(value), err, len(want))
		}
	}
	if names, err := h.StoredGroups(ctx, by, "/"); err != nil || !slices.Equal(names, []string{group}) {
		t.Error(names, err)
	}
	stale, other := by, by
	stale.Number--
	other.Node = first.ID()
	wantCode(t, h.PutGroupMetadata(ctx, stale, "/", group, nil), kernel.CodeFenced)
	wantCode(t, h.PutGroupMetadata(ctx, other, "/", group, []byte("x")), kernel.CodeUnavailable)
	if value, err := b.GroupMetadata(ctx, by, "/", group); !bytes.Equal(value, large) || err != nil {
		t.Errorf("after refused writes: got %d bytes, %v, want the last accepted value", len(value), err)
	}
	if err := h.PutGroupMetadata(ctx, by, "/", group, nil); err != nil {
		t.Error(err)
	}

}
