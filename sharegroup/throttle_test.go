package sharegroup

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func deliveryLimit(redeliveries uint32) Policy {
	return Policy{Limit: Limit{Enabled: true, Max: redeliveries}}
}

// pumped runs one Pump and returns all delivered runs.
func pumped(g *Group) (runs []Run) {
	outs, _ := g.Pump(0, 1<<20)
	for _, out := range outs {
		runs = append(runs, out.Runs...)
	}
	return runs
}

func leave(t *testing.T, g *Group, id ConsumerID) {
	t.Helper()
	if _, err := g.Leave(id, true); err != nil {
		t.Fatal(err)
	}
}

// abandon makes a consumer take n records and leave.
func abandon(t *testing.T, g *Group, n int) {
	t.Helper()
	id := join(t, g, Options{}, n)
	pumped(g)
	leave(t, g, id)
}

// failOver applies the pending settlement and starts the next term.
func failOver(g *Group, w *Window, end int64) {
	var s Settlement
	if w.Take(&s) {
		w.Apply(&s)
	}
	g.Lead(w.Partition(), w, w.Term()+1, end)
}

func TestBatchLimitHalvesWithEachFailure(t *testing.T) {
	for _, c := range []struct {
		max    uint32
		failed uint16
		want   int
	}{
		{0, 0, unlimited}, {1, 0, unlimited}, {1, 1, 1}, {4, 2, unlimited}, {4, 3, 2}, {4, 4, 1}, {4, 9, 1},
		{20, 10, unlimited}, {20, 11, 512}, {20, 19, 2}, {20, 20, 1}, {1000, 900, unlimited},
	} {
		if got := deliveryLimit(c.max).Limit.batchLimit(c.failed); got != c.want {
			t.Errorf("batch limit after %d of %d redeliveries = %d, want %d", c.failed, c.max, got, c.want)
		}
	}
}

// Workers die on one record. They take all that they can get before they settle any.
func TestOnlyPoisonRecordReachesDeliveryLimit(t *testing.T) {
	const end, poison = 200, 100
	for _, limit := range []uint32{1, 2, 4, 20} {
		for _, variant := range []string{"push", "fetch", "pull", "reject", "failover", "priorities"} {
			t.Run(fmt.Sprint(variant, limit), func(t *testing.T) {
				policy := deliveryLimit(limit)
				if variant == "priorities" {
					policy.Levels = 3
				}
				g := NewGroup(policy)
				windows := []*Window{New(0), New(0)}
				for i, w := range windows {
					g.Lead(int32(i), w, 1, end)
					w.Prioritize(end)
					for offset, ok := w.Unranked(); ok; offset, ok = w.Unranked() {
						w.Rank(int(offset % 3))
					}
				}

				isPoison := func(r Run) bool { return r.Partition == 1 && r.First <= poison && poison <= r.Last }
				accepted := 0
				for workers := 0; g.Ready() > 0; workers++ {
					if workers > int(limit)+1 {
						t.Fatalf("%d records are left after %d workers, want none", g.Ready(), workers)
					}

					id := join(t, g, Options{Batch: variant == "fetch", Pull: variant == "pull"}, 10*end)
					for {
						var held []Run
						for range 2 { // a client that fetches ahead
							g.BeginFetch(id)
							held = append(held, pumped(g)...)
						}

						for variant == "pull" {
							runs, _ := g.Acquire(id, 1, 0)
							if len(runs) == 0 {
								break
							}
							held = append(held, runs...)
						}

						if len(held) == 0 || slices.ContainsFunc(held, isPoison) {
							for _, r := range held {
								if variant == "reject" { // as pika does when it closes
									mustSettle(t, windows[r.Partition], id, r.First, r.Last, Fail)
								}
							}
							break
						}

						for _, r := range held {
							accepted += mustSettle(t, windows[r.Partition], id, r.First, r.Last, Accept).Records
						}
					}

					leave(t, g, id)
					if variant == "failover" {
						failOver(g, windows[0], end)
						failOver(g, windows[1], end)
					}
				}

				if accepted != 2*end-1 {
					t.Errorf("%d records were accepted, want %d", accepted, 2*end-1)
				}
			})
		}
	}
}

func TestLastAttemptIsAloneInItsFetch(t *testing.T) {
	g, w := newGroup(t, deliveryLimit(1), 4)
	a := join(t, g, Options{}, 2)
	wantPump(t, g, 100, false, "0 1 ")

	mustSettle(t, w, a, 0, 1, Return)
	fetcher := join(t, g, Options{Batch: true}, 10)
	for offset, want := range []string{"0r ", "1r ", "2 3 "} {
		g.BeginFetch(fetcher)
		wantPump(t, g, 100, false, want)
		mustSettle(t, w, fetcher, int64(offset), int64(offset), Accept)
	}
}

func TestPullPassesLastAttemptWhileItsClientHoldsAnother(t *testing.T) {
	g, w := newGroup(t, deliveryLimit(1), 3)
	abandon(t, g, 2)
	id := join(t, g, Options{Pull: true}, 0)
	pull := func(want int64) {
		t.Helper()
		got := int64(-1)
		if runs, _ := g.Acquire(id, 1, 0); len(runs) > 0 {
			got = runs[0].First
		}
		if got != want {
			t.Fatalf("pull got the offset %d, want %d", got, want)
		}
	}

	pull(0)
	pull(2)
	pull(-1)
	mustSettle(t, w, id, 0, 0, Accept)
	pull(1)
}

func TestSuspectDoesNotWaitForOtherRecords(t *testing.T) {
	g, _ := newGroup(t, deliveryLimit(1), 4)
	busy := join(t, g, Options{}, 1)
	wantPump(t, g, 100, false, "0 ")
	abandon(t, g, 1)
	if err := g.Grant(busy, 10); err != nil {
		t.Fatal(err)
	}
	wantPump(t, g, 100, false, "1r 2 3 ")
}

func TestNothingPassesSuspectUnderSingleActiveConsumer(t *testing.T) {
	policy := deliveryLimit(1)
	policy.SingleActive = true
	g, w := newGroup(t, policy, 4)
	abandon(t, g, 2)
	id := join(t, g, Options{}, 10)
	wantPump(t, g, 100, false, "0r ")
	wantPump(t, g, 100, false)

	mustSettle(t, w, id, 0, 0, Accept)
	wantPump(t, g, 100, false, "1r 2 3 ")
}

func TestRequeueLastLetsReadyRecordsPass(t *testing.T) {
	g, w := newGroup(t, Policy{RequeueLast: true}, 3)
	id := join(t, g, Options{}, 0)
	for _, step := range []struct {
		offset int64
		want   string
		how    Outcome
	}{
		{0, "0 ", Nack}, {1, "1 ", Fail}, {2, "2 ", Accept}, {0, "0r ", Nack},
		{1, "1r ", Accept}, {0, "0r ", Nack}, {0, "0r ", Accept},
	} {
		if err := g.Grant(id, 1); err != nil {
			t.Fatal(err)
		}
		wantPump(t, g, 100, false, step.want)
		mustSettle(t, w, id, step.offset, step.offset, step.how)
	}
}

func TestThrottleExemptions(t *testing.T) {
	g, _ := newGroup(t, Policy{CountFailed: true}, 3)
	for range 30 {
		abandon(t, g, 3)
	}
	join(t, g, Options{}, 3)
	wantPump(t, g, 100, false, "0r 1r 2r ")

	g, _ = newGroup(t, deliveryLimit(1), 3)
	abandon(t, g, 3)
	join(t, g, Options{Unthrottled: true}, 3)
	wantPump(t, g, 100, false, "0r 1r 2r ")
}

func TestReacquireIsThrottled(t *testing.T) {
	g, _ := newGroup(t, deliveryLimit(1), 3)
	abandon(t, g, 3)
	id := join(t, g, Options{}, 10)
	if first, second := g.Reacquire(id, 0, 0), g.Reacquire(id, 0, 1); !first || second {
		t.Errorf("Reacquire of two last attempts = %v, %v; want true, false", first, second)
	}
	wantPump(t, g, 100, false)
}

func TestConsumersOfOneConnectionShareThrottle(t *testing.T) {
	g, w := newGroup(t, deliveryLimit(1), 4)
	abandon(t, g, 3)
	a := join(t, g, Options{Connection: 1}, 10)
	join(t, g, Options{Connection: 1}, 10)
	join(t, g, Options{Connection: 2}, 1)
	wantPump(t, g, 100, false, "0r ", "1r ", "3 ")
	mustSettle(t, w, a, 0, 0, Accept)
	wantPump(t, g, 100, false, "2r ")
}

func TestRecordsPassSuspectsThatMustWait(t *testing.T) {
	const end, suspects = 100, 40
	for _, variant := range []string{"requeued", "failover", "priorities", "priorities and failover"} {
		t.Run(variant, func(t *testing.T) {
			policy := deliveryLimit(1)
			if strings.Contains(variant, "priorities") {
				policy.Levels = 3
			}
			g, w := newGroup(t, policy, end)
			rank := func() {
				w.Prioritize(end)
				for _, ok := w.Unranked(); ok; _, ok = w.Unranked() {
					w.Rank(1)
				}
			}

			rank()
			first := join(t, g, Options{}, 1)
			pumped(g)
			abandon(t, g, suspects)
			if strings.Contains(variant, "failover") {
				failOver(g, w, end)
				rank()
				if err := g.Grant(first, 1); err != nil {
					t.Fatal(err)
				}
				pumped(g)
			}

			g.Lead(1, New(0), 1, end)
			if err := g.Grant(first, 10*end); err != nil {
				t.Fatal(err)
			}
			pump := func(now int64) (runs []Run, n int) {
				outs, more := g.Pump(now, 1<<20)
				if more {
					t.Fatal("Pump asks for another step, want none")
				}

				for _, out := range outs {
					for _, r := range out.Runs {
						runs = append(runs, r)
						n += r.Len()
					}
				}
				return runs, n
			}

			_, n := pump(0)
			if want := 2*end - suspects; n != want || g.Ready() != suspects-1 {
				t.Fatalf("%d records were delivered and %d are ready, want %d and %d", n, g.Ready(), want, suspects-1)
			}

			for offset := int64(2); offset <= suspects; offset++ {
				mustSettle(t, w, first, offset-1, offset-1, Accept)
				runs, n := pump(0)
				if n != 1 || runs[0].First != offset || runs[0].Failed != 1 {
					t.Fatalf("got %+v, want the last attempt of record %d alone", runs, offset)
				}
			}
		})
	}
}
