package catalog

import (
	"bytes"
	"testing"
)

// TestForgetNodes checks that ForgetNodes clears both members and removed nodes, so that
// every name can be reused.
func TestForgetNodes(t *testing.T) {
	s := with(t, &State{}, PutNode{Node{ID: "1", Raft: "1"}}, PutNode{Node{ID: "2", Raft: "2-x"}}, DropNode{"1"})
	logged := Command{Ops: []Op{ForgetNodes{}}}
	cmd, err := DecodeCommand(logged.Append(nil))
	if err != nil {
		t.Fatal(err)
	}
	s = with(t, s, cmd.Ops...)
	s.Nodes(func(n *Node) { t.Errorf("node %+v remains after ForgetNodes", n) })
	if s.Removed("1") {
		t.Error("node 1 is still marked removed after ForgetNodes")
	}
	s = with(t, s, PutNode{Node{ID: "1", Raft: "1"}})
	var file bytes.Buffer
	if err := s.Write(&file); err != nil {
		t.Fatal(err)
	}
	if back, err := Read(&file); err != nil || back.nodes.Len() != 1 || back.removed.Len() != 0 {
		t.Error(err)
	}
}
