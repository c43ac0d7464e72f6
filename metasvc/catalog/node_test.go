package catalog

import (
	"bytes"
	"fmt"
	"reflect"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

func with(t *testing.T, s *State, ops ...Op) *State {
	t.Helper()
	for i, op := range ops { // encode and decode, as the log does
		cmd := Command{Ops: []Op{op}}
		back, err := DecodeCommand(cmd.Append(nil))
		if err != nil {
			t.Fatal(err)
		}
		ops[i] = back.Ops[0]
	}

	next, _, err := s.Apply(ops)
	if err != nil {
		t.Fatal(err)
	}
	return next
}

func refused(t *testing.T, s *State, code kernel.Code, op Op) {
	t.Helper()
	if next, _, err := s.Apply([]Op{op}); next != s || kernel.CodeOf(err) != code {
		t.Errorf("%T: got %v, want code %d and an unchanged state", op, err, code)
	}
}

// TestNodes checks that a node ID is bound to one data directory and that a removed
// incarnation cannot return.
func TestNodes(t *testing.T) {
	one := Node{
		ID:          "1",
		Raft:        "1",
		Incarnation: "aaaa",
		Address:     "h:1",
		Version:     "1",
		Listeners:   []Listener{{"amqp", "h:5672"}, {"kafka", "h:9092"}},
	}

	s := with(t, &State{}, PutNode{one}, DrainNode{"1", true})
	moved := one
	moved.Address = "h:2"
	s = with(t, s, PutNode{moved})
	moved.Draining = true
	if n, _ := s.Node("1"); !reflect.DeepEqual(*n, moved) {
		t.Errorf("node = %+v, want the new address with Draining preserved", n)
	}

	other := one
	other.Raft, other.Incarnation = "1-bbbb", "bbbb"
	refused(t, s, kernel.CodeExists, PutNode{other})
	refused(t, s, kernel.CodeNotFound, DrainNode{"2", true})
	s = with(t, s, DropNode{"1"}, DropNode{"1"})
	refused(t, s, kernel.CodeNotAllowed, PutNode{one})
	s = with(t, s, PutNode{other})

	if n, ok := s.Node("1"); !ok || n.Raft != "1-bbbb" || !s.Removed("1") || s.Removed("1-bbbb") {
		t.Errorf("node = %+v, want 1-bbbb with only the old incarnation marked removed", n)
	}
}

func TestNodesSurviveASnapshot(t *testing.T) {
	s := with(t, &State{}, PutNode{Node{ID: "1", Raft: "1", Listeners: []Listener{{"amqp", "x"}}}},
		PutNode{Node{ID: "2", Raft: "2-x"}},
		PutNode{Node{ID: "3", Raft: "3-x"}}, DrainNode{"2", true},
		LeaveNode{ID: "2"}, PutNode{Node{ID: "2", Raft: "2-x"}}, DropNode{"3"})

	var file bytes.Buffer
	if err := s.Write(&file); err != nil {
		t.Fatal(err)
	}
	first := bytes.Clone(file.Bytes())
	back, err := Read(&file)
	if err != nil {
		t.Fatal(err)
	}

	if n, ok := back.Node("2"); !ok || !n.Draining || !n.Leaving || !back.Removed("3-x") {
		t.Errorf("restored node 2 = %+v, %v; want it draining and leaving, and 3-x removed", n, ok)
	}

	var again bytes.Buffer
	if err := back.Write(&again); err != nil || !bytes.Equal(first, again.Bytes()) {
		t.Error("snapshot differs after a round trip; error:", err)
	}
}

// TestRemovedNodesAreBounded checks that the oldest records of removed nodes are
// evicted.
func TestRemovedNodesAreBounded(t *testing.T) {
	s := &State{}
	for i := range maxRemoved + 2 {
		id := fmt.Sprint(i)
		s = with(t, s, PutNode{Node{ID: id, Raft: id}}, DropNode{id})
	}
	if s.removed.Len() != maxRemoved || s.Removed("1") || !s.Removed("2") || !s.Removed(fmt.Sprint(maxRemoved+1)) {
		t.Errorf("got %d removed nodes, want the newest %d", s.removed.Len(), maxRemoved)
	}
}

func TestNodesAreBounded(t *testing.T) {
	s := &State{}
	for i := range MaxNodes {
		s = with(t, s, PutNode{Node{ID: fmt.Sprint(i), Raft: fmt.Sprint(i)}})
	}
	refused(t, s, kernel.CodeLimit, PutNode{Node{ID: "x", Raft: "x"}})
}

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

func TestDataGroupEpochNeverFalls(t *testing.T) {
	outdated := PutDataGroup{DataGroup{ID: 1, Ready: true, Replicas: []string{"1"}}}
	s := with(t, &State{}, PutDataGroup{DataGroup{ID: 1, Ready: true, Replicas: []string{"2"}, Epoch: 1, Survivor: "2"}})
	refused(t, s, kernel.CodePrecondition, outdated)
	refused(t, with(t, s, ForgetNodes{}), kernel.CodePrecondition, outdated)
}
