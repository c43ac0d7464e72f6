package sharegroup

import "testing"

// commitMarks logs and applies what a window has pending.
func commitMarks(w *Window) {
	var s Settlement
	for w.Take(&s) {
		w.Apply(&s)
	}
}

// nextLeader returns the window as a new leader has it at the given log end.
func nextLeader(t *testing.T, w *Window, end int64) *Window {
	t.Helper()
	next, _, err := Decode(w.AppendTo(nil))
	if err != nil {
		t.Fatal(err)
	}
	next.Lead(2, end, Policy{})
	return next
}

func TestWaitingConsumerNeedsNoCommitAfterThePublish(t *testing.T) {
	g, w := newGroup(t, Policy{ReadAhead: 100}, 0)
	join(t, g, Options{}, 2)
	wantPump(t, g, 100, false)
	if w.Urgent() {
		t.Error("the reservation for an empty window is urgent, want it to wait for the next entry")
	}

	commitMarks(w)
	if w.Ahead() {
		t.Error("the reservation for a consumer's credit counts as ahead, so Decay would lower it")
	}

	w.Extend(5)
	wantPump(t, g, 100, false, "0 1 ")
	if got := offsets(nextLeader(t, w, 5).Acquire(nil, Taker{Consumer: 1}, 5, 0)); got != "0r 1r 2 3 4 " {
		t.Errorf("new leader delivered %q, want only 0 and 1 redelivered", got)
	}
}

func TestMarkBeyondLogEndFlagsNoLaterRecord(t *testing.T) {
	g, w := newGroup(t, Policy{ReadAhead: 100}, 0)
	join(t, g, Options{}, 10)
	wantPump(t, g, 100, false)

	commitMarks(w)
	w.Extend(1)
	wantPump(t, g, 100, false, "0 ")

	next := nextLeader(t, w, 1)
	next.Extend(3)
	if got := offsets(next.Acquire(nil, Taker{Consumer: 1}, 3, 0)); got != "0r 1 2 " {
		t.Errorf("new leader delivered %q, want only 0 redelivered", got)
	}
}

func TestWithdrawnCreditLowersTheMark(t *testing.T) {
	g, w := newGroup(t, Policy{ReadAhead: 100}, 0)
	id := join(t, g, Options{}, 10)
	wantPump(t, g, 100, false)

	commitMarks(w)
	if err := g.Grant(id, -7); err != nil {
		t.Fatal(err)
	}
	wantPump(t, g, 100, false)

	commitMarks(w)
	if got := w.DeliveryMark(); got != 3 {
		t.Errorf("DeliveryMark = %d, want 3", got)
	}
}

// A consumer on another node borrows its credit from a shared prefetch there. It returns the credit while the
// mark commits, and needs a round trip to get it again.
func TestMarkOutlastsBorrowedCredit(t *testing.T) {
	g, w := newGroup(t, Policy{ReadAhead: 100}, 2)
	id := join(t, g, Options{}, 0)
	g.SetBorrowing(id)
	grant := func(n int) {
		if err := g.Grant(id, n); err != nil {
			t.Fatal(err)
		}
	}

	grant(2)
	wantPump(t, g, 100, false)
	grant(-2)
	commitMarks(w)

	wantPump(t, g, 100, false)
	commitMarks(w)

	grant(2)
	wantPump(t, g, 100, false, "0 1 ")
}

// Large messages make commits slow and credit small. Publishers append many records per commit,
// so a consumer that got only its credit per commit would fall behind without limit.
func TestFastConsumerKeepsUpWithSlowCommits(t *testing.T) {
	const (
		credit    = 4
		perCommit = 200
	)

	g, w := newGroup(t, Policy{ReadAhead: 4096}, 0)
	id := join(t, g, Options{}, credit)
	var now int64
	var proposed Settlement
	for commit := range int64(100) {
		now += 5 * quickly
		w.Apply(&proposed)
		w.Extend((commit + 1) * perCommit)
		for outs, _ := g.Pump(now, 256); len(outs) > 0; outs, _ = g.Pump(now, 256) {
			acceptHeld(w, id)
			if err := g.Grant(id, credit-g.Credit(id)); err != nil {
				t.Fatal(err)
			}
		}

		w.Take(&proposed)
		if commit >= 8 && w.Ready() > 0 {
			t.Fatalf("%d records are undelivered after commit %d, want 0", w.Ready(), commit)
		}
	}
}

// Urgent reports that deliveries are blocked on the pending settlement, which should be
// proposed immediately.
func (w *Window) Urgent() bool {
	f := w.inFlight
	return f != nil && ((f.blocked() && f.targetMark() > f.logged) || (f.levelBlocked() && f.ranked.raise))
}

func TestDistantConsumerOfABacklogWaitsForTheMarkOnlyAtFirst(t *testing.T) {
	const prefetch, rounds = 250, 20
	for roundTrip, want := range map[int64]int{quickly / 10: 2, 2 * quickly: 2, 10 * quickly: 2, 1000 * quickly: rounds} {
		g, w := newGroup(t, Policy{ReadAhead: 4096}, 100_000)
		id := join(t, g, Options{}, 0)
		now, waits := int64(1e12), 0

		for range rounds {
			now += roundTrip
			if err := g.Grant(id, prefetch); err != nil {
				t.Fatal(err)
			}
			for g.Pump(now, prefetch); g.Credit(id) > 0; g.Pump(now, prefetch) {
				commitMarks(w)
				waits++
			}
			acceptHeld(w, id)
			commitMarks(w)
		}

		if waits != want {
			t.Errorf("with %d ns between the batches: got %d waits, want %d", roundTrip, waits, want)
		}
	}
}
