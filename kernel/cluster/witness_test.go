package cluster

import "testing"

// TestDelayedStatusIsNotRollback checks that a status report overtaken by later
// acknowledgements is not mistaken for a rollback. Only a process that has not been
// checked yet can have a rolled-back directory.
func TestDelayedStatusIsNotRollback(t *testing.T) {
	n := &Node{met: newAcquaintances()}
	n.seen = newWitness(n)
	n.replicas.Store(&Replicas{})
	who := Identity{Node: "2", Raft: "2-a", Boot: 7}
	if _, err := n.met.meet(who); err != nil {
		t.Fatal(err)
	}
	info := Info{Node: "2", Raft: "2-a", Boot: 7, Attached: true, Groups: []GroupInfo{{Group: 1, Term: 4, Last: 10}}}
	if err := n.told(who, info); err != nil {
		t.Fatal(err)
	}
	if !n.met.get("2-a").checked {
		t.Fatal("the peer was not checked for rollback")
	}
	n.seen.Acknowledged(1, "2-a", 5, 11, true)
	if err := n.told(who, info); err != nil {
		t.Errorf("a delayed status was treated as a rollback: %v", err)
	}
}

// TestHeartbeatDoesNotRaiseTermWatermark checks that heartbeat responses do not raise a
// peer's recorded term. A peer with a failing disk may answer in a term it could not
// persist, and restart without it.
func TestHeartbeatDoesNotRaiseTermWatermark(t *testing.T) {
	w := newWitness(&Node{})
	key := witnessKey{1, "2-a"}
	w.Acknowledged(1, "2-a", 4, 10, true)
	w.Acknowledged(1, "2-a", 5, 10, false)
	if p := w.of[key]; p.term != 4 {
		t.Errorf("recorded term = %d, want 4", p.term)
	}
	w.Acknowledged(1, "2-a", 5, 11, true)
	w.Voted(1, "2-a", 6)
	if p := w.of[key]; p.term != 6 || p.index != 11 {
		t.Errorf("high-water mark = %+v, want term 6, index 11", p)
	}
}
