package sharegroup

import (
	"errors"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/slow"
)

// newGroup returns a group that leads one partition with offsets [0, end).
func newGroup(t *testing.T, p Policy, end int64) (*Group, *Window) {
	t.Helper()
	g, w := NewGroup(p), New(0)
	g.Lead(0, w, 1, end)
	return g, w
}

func join(t *testing.T, g *Group, opt Options, credit int) ConsumerID {
	t.Helper()
	id, err := g.Join(opt)
	if err != nil {
		t.Fatal(err)
	}
	if err := g.Grant(id, credit); err != nil {
		t.Fatal(err)
	}
	return id
}

func wantPump(t *testing.T, g *Group, budget int, more bool, want ...string) {
	t.Helper()
	outs, gotMore := g.Pump(0, budget)
	var got []string
	for _, o := range outs {
		got = append(got, offsets(o.Runs))
	}

	if !slices.Equal(got, want) || more != gotMore {
		t.Fatalf("Pump = %q, more %v; want %q, %v", got, gotMore, want, more)
	}
}

func mustSettle(t *testing.T, w *Window, id ConsumerID, first, last int64, o Outcome) Settled {
	t.Helper()
	s, err := w.Settle(Ack{Consumer: id, First: first, Last: last, Outcome: o}, 0)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestEqualConsumersAlternate(t *testing.T) {
	g, _ := newGroup(t, Policy{}, 6)
	join(t, g, Options{}, 10)
	join(t, g, Options{}, 10)
	wantPump(t, g, 3, true, "0 2 ", "1 ")
	wantPump(t, g, 100, false, "3 5 ", "4 ") // the round-robin position is kept between calls
}

func TestCreditIsExact(t *testing.T) {
	g, w := newGroup(t, Policy{}, 10)
	a := join(t, g, Options{}, 1)
	join(t, g, Options{}, 3)
	wantPump(t, g, 100, false, "0 ", "1 2 3 ")

	if err := g.Grant(a, 1); err != nil {
		t.Fatal(err)
	}
	wantPump(t, g, 100, false, "4 ")

	mustSettle(t, w, a, 0, 9, Accept) // settling does not restore credit; the caller must grant it
	wantPump(t, g, 100, false)
}

func TestRequeuedRecordsAreDeliveredFirstInOrder(t *testing.T) {
	g, w := newGroup(t, Policy{}, 10)
	a := join(t, g, Options{}, 5)
	wantPump(t, g, 100, false, "0 1 2 3 4 ")

	mustSettle(t, w, a, 3, 3, Release)
	mustSettle(t, w, a, 1, 1, Fail)
	join(t, g, Options{}, 4)
	wantPump(t, g, 100, false, "1r 3r 5 6 ")
	if n, err := g.Leave(a, true); n != 3 || err != nil {
		t.Fatalf("Leave = %d, %v; want 3, nil", n, err)
	}

	join(t, g, Options{}, 4)
	wantPump(t, g, 100, false, "0r 2r 4r 7 ")
}

func TestExclusive(t *testing.T) {
	g, _ := newGroup(t, Policy{}, 10)
	a := join(t, g, Options{}, 0)
	if _, err := g.Join(Options{Exclusive: true}); !errors.Is(err, ErrExclusive) {
		t.Fatalf("exclusive Join of a group with a consumer = %v, want ErrExclusive", err)
	}

	if err := g.Stop(a); err != nil {
		t.Fatal(err)
	}
	b := join(t, g, Options{Exclusive: true}, 1)
	if _, err := g.Join(Options{}); !errors.Is(err, ErrExclusive) {
		t.Fatalf("Join of a group with an exclusive consumer = %v, want ErrExclusive", err)
	}

	pull := join(t, g, Options{Pull: true}, 5)
	wantPump(t, g, 100, false, "0 ")
	if runs, err := g.Acquire(pull, 1, 0); err != nil || offsets(runs) != "1 " {
		t.Fatalf("Acquire = %v, %v; want offset 1", runs, err)
	}

	if _, err := g.Leave(b, false); err != nil {
		t.Fatal(err)
	}
	join(t, g, Options{}, 0)
}

func TestStoppedConsumerKeepsDeliveries(t *testing.T) {
	g, w := newGroup(t, Policy{}, 4)
	a := join(t, g, Options{}, 2)
	wantPump(t, g, 100, false, "0 1 ")

	_ = g.Grant(a, 5)
	_ = g.Stop(a)
	wantPump(t, g, 100, false)
	if all, consumers := g.Consumers(); all != 1 || consumers != 0 {
		t.Fatalf("Consumers = %d, %d; want 1 in total, 0 active", all, consumers)
	}

	mustSettle(t, w, a, 0, 1, Accept)
	if g.Held(a) != 0 || g.InFlight() != 0 {
		t.Fatalf("Held = %d after accepting all records, want 0 and none in flight", g.Held(a))
	}
}

func TestPartitionsShareTheBudget(t *testing.T) {
	g := NewGroup(Policy{})
	for p := range int32(3) {
		g.Lead(p, New(0), 1, 1000)
	}
	join(t, g, Options{}, 1000)
	got := map[int32]int{}
	outs, more := g.Pump(0, 3*quantum)
	for _, r := range outs[0].Runs {
		got[r.Partition] += r.Len()
	}

	if len(outs) != 1 || !more || got[0] != quantum || got[1] != quantum || got[2] != quantum {
		t.Fatalf("records per partition = %v, more = %v; want one quantum each in one assignment, and more", got, more)
	}

	g.Unlead(1)
	if g.Window(1) != nil || g.Ready() != 2*(1000-quantum) {
		t.Fatalf("Ready = %d after Unlead(1), want only the records of partitions 0 and 2", g.Ready())
	}
}

func TestHoleRestoresCredit(t *testing.T) {
	g, w := newGroup(t, Policy{}, 10)
	a := join(t, g, Options{}, 3)
	wantPump(t, g, 100, false, "0 1 2 ")
	w.Hole(1, 4)
	wantPump(t, g, 100, false, "5 6 ")
	if _, err := w.Settle(Ack{Consumer: a, First: 1, Last: 2, Outcome: Accept}, 0); !errors.Is(err, ErrStale) {
		t.Fatalf("Settle of a hole = %v, want ErrStale", err)
	}
}

// With ReadAhead, a record is delivered only after a delivery mark that covers it is
// applied. The next leader flags exactly those records as redelivered.
func TestReadAheadMarksAfterCrash(t *testing.T) {
	g, w := newGroup(t, Policy{ReadAhead: 10}, 100)
	join(t, g, Options{}, 2)
	join(t, g, Options{}, 3)
	wantPump(t, g, 100, false)
	if !w.Urgent() || !g.IsDirty() {
		t.Fatal("consumers wait for a reservation, but the window is not urgent and dirty")
	}

	var s Settlement
	if !w.Take(&s) || s.DeliveryMark != 5 || w.Urgent() || w.Pending() {
		t.Fatalf("DeliveryMark = %d, want 5 and nothing else pending", s.DeliveryMark)
	}

	w.Apply(&s)
	wantPump(t, g, 100, false, "0 2 ", "1 3 4 ")
	next, rest, err := Decode(w.AppendTo(nil))
	if err != nil || len(rest) > 0 {
		t.Fatal(err)
	}

	next.Lead(2, 100, Policy{})
	if got := offsets(next.Acquire(nil, Taker{Consumer: 1}, 7, 0)); got != "0r 1r 2r 3r 4r 5 6 " {
		t.Fatalf("new leader delivered %q, want offsets 0 to 6 with only 0 to 4 redelivered", got)
	}
}

// With several partitions, a reservation covers only existing records, even if there is more credit.
func TestReserveReady(t *testing.T) {
	g, w := newGroup(t, Policy{ReadAhead: 100}, 3)
	g.Lead(1, New(0), 1, 0)
	join(t, g, Options{}, 1000)
	wantPump(t, g, 100, false)
	var s Settlement
	if !w.Take(&s) || s.DeliveryMark != 3 {
		t.Fatalf("DeliveryMark = %d, want 3", s.DeliveryMark)
	}
}

// Pulls that wait at the same time share one reservation.
func TestWaitingPullsShareReservation(t *testing.T) {
	g, w := newGroup(t, Policy{ReadAhead: 100}, 100)
	var s Settlement
	id := join(t, g, Options{Pull: true}, 0)
	pull := func(want string) {
		t.Helper()
		runs, err := g.Acquire(id, 1, 0)
		if err != nil || offsets(runs) != want {
			t.Fatalf("Acquire = %q, %v; want %q", offsets(runs), err, want)
		}
	}

	for range 3 {
		pull("")
	}
	if !w.Take(&s) || s.DeliveryMark != 3 {
		t.Fatalf("DeliveryMark = %d, want 3", s.DeliveryMark)
	}

	pull("") // arrives while the first reservation is in flight
	var more Settlement
	if !w.Take(&more) || more.DeliveryMark != 4 {
		t.Fatalf("second DeliveryMark = %d, want 4", more.DeliveryMark)
	}

	w.Apply(&more)
	w.Apply(&s)
	for _, want := range []string{"0 ", "1 ", "2 ", "3 "} {
		pull(want)
	}
	if w.Pending() {
		t.Fatal("a settlement is pending after all pulls were satisfied")
	}

	// A partly satisfied pull does not request another reservation.
	if _, err := g.Settle(0, Ack{Consumer: id, First: 2, Last: 2, Outcome: Release}, 0); err != nil {
		t.Fatal(err)
	}
	if runs, _ := g.Acquire(id, 10, 0); offsets(runs) != "2r " || w.Pending() {
		t.Fatalf("Acquire = %q, Pending = %v; want only offset 2, redelivered, and nothing pending", offsets(runs), w.Pending())
	}
}

// Frequent waits make the window reserve ahead. The delivery mark awaitCounts exact again
// when the group is idle or its last consumer leaves.
func TestReservationAdaptsToRate(t *testing.T) {
	slow.Skip(t)
	const every = int64(1_000_000)
	var s Settlement
	g, w := newGroup(t, Policy{ReadAhead: 1000}, 100_000)
	id := join(t, g, Options{}, 0)
	now := int64(1e9)
	one := func(gap int64) (waits int) {
		now += gap
		if err := g.Grant(id, 1); err != nil {
			t.Fatal(err)
		}
		for {
			outs, _ := g.Pump(now, 100)
			if len(outs) == 1 {
				at := outs[0].Runs[0].First
				if _, err := g.Settle(0, Ack{Consumer: id, First: at, Last: at, Outcome: Accept}, now); err != nil {
					t.Fatal(err)
				}
			}

			for w.Take(&s) {
				w.Apply(&s)
			}
			if len(outs) == 1 {
				return waits
			}
			waits++
		}
	}

	for range 100 {
		if waits := one(10 * quickly); waits != 1 || w.Ahead() {
			t.Fatalf("at a low rate: %d waits, delivery mark %d; want 1 wait, mark %d",
				waits, w.DeliveryMark(), w.inFlight.delivered)
		}
	}

	for i := range maxStreak {
		one(every)
		if w.Ahead() {
			t.Fatalf("window reserved ahead after only %d waits", i)
		}
	}

	waits := 0
	for range 10_000 {
		waits += one(every)
	}
	if waits > 1 || !w.Ahead() {
		t.Fatalf("%d waits under load, want at most 1 and a reservation ahead", waits)
	}

	w.Decay(now)
	for range 1000 {
		one(every)
	}
	w.Decay(now)
	if w.Pending() {
		t.Fatal("Decay lowered the delivery mark under load")
	}

	now += int64(1e9)
	w.Decay(now)
	if !w.Take(&s) || s.DeliveryMark != w.inFlight.delivered || w.Ahead() {
		t.Fatalf("delivery mark of an idle group = %d, want %d", s.DeliveryMark, w.inFlight.delivered)
	}

	w.Apply(&s)
	if waits := one(10 * quickly); waits != 1 || w.Ahead() {
		t.Fatalf("after an idle period: %d waits, delivery mark %d; want 1 wait, mark %d",
			waits, w.DeliveryMark(), w.inFlight.delivered)
	}

	for range 100 {
		one(every)
	}
	if _, err := g.Leave(id, true); err != nil || !w.Take(&s) || s.DeliveryMark != w.inFlight.delivered {
		t.Fatalf("delivery mark after the last consumer left = %d, want %d; error: %v", s.DeliveryMark, w.inFlight.delivered, err)
	}

	// The old mark must not be used while the lowered one is in flight.
	id = join(t, g, Options{}, 1)
	wantPump(t, g, 100, false)

	var reserve Settlement
	if !w.Urgent() || !w.Take(&reserve) {
		t.Fatal("the new consumer did not cause an urgent reservation")
	}

	w.Apply(&reserve)
	w.Apply(&s)
	if w.DeliveryMark() != reserve.DeliveryMark { // settlements may be applied out of order
		t.Fatalf("DeliveryMark = %d, want %d", w.DeliveryMark(), reserve.DeliveryMark)
	}
	if outs, _ := g.Pump(now, 100); len(outs) != 1 {
		t.Fatal("Pump assigned no record after the reservation was applied")
	}
}

func TestUnknownConsumer(t *testing.T) {
	g, _ := newGroup(t, Policy{}, 1)
	_, leave := g.Leave(7, true)
	_, pull := g.Acquire(7, 1, 0)
	_, from := g.AcquireFrom(7, 0, 1, 0)
	for _, err := range []error{g.Grant(7, 1), g.Stop(7), leave, pull, from} {
		if !errors.Is(err, ErrNoConsumer) {
			t.Fatalf("call with an unknown consumer = %v, want ErrNoConsumer", err)
		}
	}

	if _, err := g.Settle(3, Ack{}, 0); !errors.Is(err, ErrNotLeader) {
		t.Fatalf("Settle = %v, want ErrNotLeader", err)
	}
	if _, err := g.Settle(0, Ack{Consumer: 7, Outcome: Accept}, 0); !errors.Is(err, ErrStale) {
		t.Fatalf("Settle = %v, want ErrStale", err)
	}
}
