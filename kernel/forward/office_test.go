package forward

import (
	"bytes"
	"fmt"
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
	eventually(t, "both coordinate", func() (ok bool) {
		var err error
		now, err = h.Coordinators(ctx, "kafka")
		return err == nil && len(now.Nodes) == 2
	})
	if now.Last == 0 {
		t.Errorf("%+v", now)
	}
	group, theirs := "", ""
	for i := 0; group == "" || theirs == ""; i++ {
		if name := fmt.Sprint("group-", i); broker.Coordinator(now.Nodes, "/", name).Node == second.ID() {
			group = name
		} else {
			theirs = name
		}
	}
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
	wantCode(t, h.PutGroupMetadata(ctx, by, "/", theirs, nil), kernel.CodeFenced)
	other := broker.FencingToken{Protocol: "kafka", CoordinatorEpoch: broker.Coordinator(now.Nodes, "/", theirs)}
	wantCode(t, h.PutGroupMetadata(ctx, other, "/", theirs, []byte("x")), kernel.CodeUnavailable)
	if value, err := b.GroupMetadata(ctx, other, "/", theirs); value != nil || err != nil {
		t.Errorf("what another node has kept: %q %v", value, err)
	}
	if err := h.PutGroupMetadata(ctx, by, "/", group, nil); err != nil {
		t.Error(err)
	}

}
