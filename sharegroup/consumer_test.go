package sharegroup

import (
	"errors"
	"slices"
	"testing"
)

func TestConsumerPriority(t *testing.T) {
	g, w := newGroup(t, Policy{}, 6)
	join(t, g, Options{Priority: -1}, 9)
	high := join(t, g, Options{Priority: 5}, 2)
	join(t, g, Options{Priority: 5}, 2)
	wantPump(t, g, 99, false, "0 2 ", "1 3 ", "4 5 ")

	w.Extend(7)
	_ = g.Grant(high, 1)
	if outs, _ := g.Pump(0, 99); len(outs) != 1 || outs[0].Consumer != high {
		t.Errorf("Pump = %+v, want one delivery to consumer %d", outs, high)
	}
}

func wantActive(t *testing.T, g *Group, want ConsumerID) {
	t.Helper()
	if got := g.Active(); got != want {
		t.Fatalf("active consumer = %d, want %d", got, want)
	}
}

func TestSingleActiveConsumer(t *testing.T) {
	g, _ := newGroup(t, Policy{SingleActive: true}, 6)
	first, second := join(t, g, Options{}, 2), join(t, g, Options{}, 9)
	high := join(t, g, Options{Priority: 1}, 1)
	wantPump(t, g, 99, false, "0 1 ") // standbys get nothing, although the first has no credit
	if runs, _ := g.AcquireFrom(second, 0, 1, 0); len(runs) > 0 {
		t.Errorf("a standby acquired %v", runs)
	}
	if _, err := g.Join(Options{Exclusive: true}); !errors.Is(err, ErrExclusive) {
		t.Errorf("exclusive join: got %v, want %v", err, ErrExclusive)
	}

	_, _ = g.Leave(first, true)
	wantActive(t, g, high)
	wantPump(t, g, 99, false, "0r ")

	_ = g.Stop(high)
	wantActive(t, g, second)
	wantPump(t, g, 99, false, "1r 2 3 4 5 ")
}

func TestPreemptionWaitsForAcks(t *testing.T) {
	g, w := newGroup(t, Policy{SingleActive: true, Preempt: true}, 1)
	low := join(t, g, Options{}, 9)
	wantPump(t, g, 99, false, "0 ")

	high := join(t, g, Options{Priority: 1}, 9)
	w.Extend(2)
	wantPump(t, g, 99, false)

	mustSettle(t, w, low, 0, 0, Accept)
	wantPump(t, g, 99, false, "1 ")
	wantActive(t, g, high)
}

func TestActiveConsumerSurvivesFailover(t *testing.T) {
	g, _ := newGroup(t, Policy{SingleActive: true, DeferElection: true}, 1)
	join(t, g, Options{Priority: 1}, 9)
	wantPump(t, g, 99, false)
	previous := join(t, g, Options{WasActive: true}, 9)
	g.SetPolicy(Policy{SingleActive: true})
	wantActive(t, g, previous)
	wantPump(t, g, 99, false, "0 ")
}

func TestOverdueConsumers(t *testing.T) {
	g, w := newGroup(t, Policy{ConsumerTimeout: 100}, 4)
	byPolicy, own := join(t, g, Options{}, 1), join(t, g, Options{Timeout: 10}, 1)
	join(t, g, Options{Timeout: -1}, 1)
	join(t, g, Options{Lock: 1 << 40}, 1)
	wantOverdue := func(now int64, want ...ConsumerID) {
		t.Helper()
		if got := g.Overdue(now); !slices.Equal(got, want) {
			t.Errorf("Overdue(%d) = %v, want %v", now, got, want)
		}
	}

	g.Pump(0, 99)
	wantOverdue(1)
	wantOverdue(10)
	wantOverdue(11, own)

	mustSettle(t, w, own, 1, 1, Release)
	_ = g.Grant(own, 1)
	g.Pump(100, 99) // a redelivery restarts the timeout
	wantOverdue(101, byPolicy)
	wantOverdue(111, byPolicy, own)
}

func TestOnlyRecordsBeyondTheTimeoutAreOverdue(t *testing.T) {
	g, w := newGroup(t, Policy{ConsumerTimeout: 100}, 1)
	id := join(t, g, Options{}, 9)
	wantPump(t, g, 99, false, "0 ")
	g.Overdue(1)
	w.Extend(2)
	wantPump(t, g, 99, false, "1 ")

	g.Overdue(101)
	var got []int64
	for _, offset := range g.OverdueRecords(id, 101) {
		got = append(got, offset)
	}

	if !slices.Equal(got, []int64{0}) {
		t.Errorf("overdue offsets: got %v, want [0]", got)
	}
}

func TestDemotedConsumerPreemptsNobodyUntilItGetsCredit(t *testing.T) {
	g, _ := newGroup(t, Policy{SingleActive: true, Preempt: true}, 0)
	high := join(t, g, Options{Priority: 1}, 0)
	low := join(t, g, Options{}, 9)

	g.Demote(high)
	join(t, g, Options{}, 9)
	wantActive(t, g, low)

	_ = g.Grant(high, 1)
	wantActive(t, g, high)
}

func TestDemotionContinuesAtTheNextLeader(t *testing.T) {
	g, _ := newGroup(t, Policy{SingleActive: true, Preempt: true, DeferElection: true}, 0)
	low := join(t, g, Options{WasActive: true}, 9)

	high := join(t, g, Options{Priority: 1, Demoted: true}, 0)
	wantActive(t, g, low)

	_ = g.Grant(high, 1)
	wantActive(t, g, high)
}
