package cluster

import "testing"

// TestLaggingVoterIsNotCaughtUp checks that a reachable voter does not count as caught
// up while it lacks much of the log.
func TestLaggingVoterIsNotCaughtUp(t *testing.T) {
	w := newWitness(nil)
	w.Acknowledged(1, "b", 4, 9000, true)
	p := w.of[witnessKey{1, "b"}]
	for _, c := range []struct {
		term, last uint64
		near       bool
	}{
		{4, 9000, true},
		{4, 9000 + nearEnough, true},
		{4, 9001 + nearEnough, false},
		{5, 9000, false}, // no entry acknowledged in this term yet
	} {
		if got := p.near(c.term, c.last); got != c.near {
			t.Errorf("term %d, last index %d: caught up = %v, want %v", c.term, c.last, got, c.near)
		}
	}
	w.Acknowledged(1, "b", 5, 9000, true)
	if p = w.of[witnessKey{1, "b"}]; !p.near(5, 9100) {
		t.Error("voter is not caught up after acknowledging entries of the new term")
	}
}
