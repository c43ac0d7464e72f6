package sharegroup

import "testing"

func TestLowerPriorityWaitsForRefill(t *testing.T) {
	g, _ := newGroup(t, Policy{}, 6)
	first := join(t, g, Options{}, 2)
	g.ExpectRefill(first, 4)

	join(t, g, Options{Priority: -1}, 10)
	wantPump(t, g, 100, false, "0 1 ")
	wantPump(t, g, 100, false)

	if err := g.Grant(first, 2); err != nil {
		t.Fatal(err)
	}
	wantPump(t, g, 100, false, "2 3 ", "4 5 ") // the prefetch is full
}

func TestWaitsForRefillAreBoundedInTotal(t *testing.T) {
	g, _ := newGroup(t, Policy{}, 6)
	first := join(t, g, Options{}, 1)
	g.ExpectRefill(first, 100)

	standby := join(t, g, Options{Priority: -1}, 10)
	g.Pump(0, 100)
	if err := g.Grant(first, 1); err != nil {
		t.Fatal(err)
	}
	g.Pump(maxRefillWait/2, 100)

	if got := g.Held(standby); got != 0 || !g.AwaitsRefill() {
		t.Fatalf("after half the wait the standby holds %d records, waiting %v; want 0, true", got, g.AwaitsRefill())
	}

	g.Pump(maxRefillWait, 100)
	if got := g.Held(standby); got != 4 || g.AwaitsRefill() {
		t.Errorf("after the wait the standby holds %d records, waiting %v; want 4, false", got, g.AwaitsRefill())
	}
}

func TestLeavingEndsWaitForRefill(t *testing.T) {
	g, _ := newGroup(t, Policy{}, 2)
	first := join(t, g, Options{}, 1)
	g.ExpectRefill(first, 100)
	join(t, g, Options{Priority: -1}, 10)
	wantPump(t, g, 100, false, "0 ")
	leave(t, g, first)
	wantPump(t, g, 100, false, "0r 1 ")
}
