package account

import (
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// Uploads of random sizes and rates, of which some are held afterwards as in an alarm, all finish within the budget.
func TestUploadsOfManyTenantsStayWithinTheBudget(t *testing.T) {
	const size, largest, tenants, clients = 32 * mib, 16 * mib, 30, 100
	for seed := range uint64(5) {
		synctest.Test(t, func(t *testing.T) {
			var done atomic.Int64
			in, ledger, random := NewInput(size), NewLedger(), rand.New(rand.NewPCG(seed, 0))

			all := background(t)
			for range clients {
				a := ledger.Of(fmt.Sprint(random.IntN(tenants)))
				bytes, rate := SmallMessage+1+random.IntN(largest-SmallMessage), mib<<random.IntN(8)
				hold := time.Duration(random.IntN(3)) * 5 * time.Second
				all.Go(func() {
					defer done.Add(1)
					u, held := newUploader(), in.Charge(a)
					u.completed = func() { held.Add(bytes) }
					if !u.upload(t, in, a, bytes, bytes, rate) {
						t.Errorf("seed %d: an upload at %d B/s was evicted, want it completed", seed, rate)
					}
					time.Sleep(hold)
					held.Set(0)
				})
			}

			for begin := time.Now(); done.Load() < clients; time.Sleep(time.Second / 10) {
				synctest.Wait()
				if used := in.Used(); used > size+largest+size/4 || time.Since(begin) > time.Hour {
					t.Fatalf("seed %d: got %d bytes in use after %v, want progress within the budget and its overdrafts",
						seed, used, time.Since(begin))
				}
			}
			if in.Used() != 0 || in.Waiting() != 0 || ledger.List() != nil {
				t.Errorf("seed %d: got %d bytes in use, %d waiting and the accounts %v at the end, want none",
					seed, in.Used(), in.Waiting(), ledger.List())
			}
		})
	}
}

func TestOneTenantCannotFillTheBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in, ledger := NewInput(32*mib), NewLedger()
		all := background(t)
		for range 50 {
			all.Go(func() { newUploader().upload(t, in, ledger.Of("stalled"), 16*mib, 15*mib, 1000*mib) })
		}
		time.Sleep(10 * time.Second)

		begin := time.Now()
		newUploader().upload(t, in, ledger.Of("other"), 16*mib, 16*mib, 1000*mib)

		if took := time.Since(begin); took > time.Second {
			t.Errorf("the upload of another tenant took %v, want no wait", took)
		}
	})
}

func TestTricklingTenantsLoseTheirMemoryToAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in, ledger := NewInput(32*mib), NewLedger()
		for i := range 3 {
			u := newUploader()
			r := in.Reserve(ledger.Of(fmt.Sprint(i)), u)
			r.Allocate(16*mib, 16*mib)
			background(t).Go(func() {
				defer r.Release()
				for ; !u.wasEvicted() && t.Context().Err() == nil; time.Sleep(time.Second) {
					r.Received(2 * slowRate)
				}
			})
		}

		begin := time.Now()
		newUploader().upload(t, in, ledger.Of("other"), 16*mib, 16*mib, 1000*mib)

		if took := time.Since(begin); took < Patience || took > 3*Patience {
			t.Errorf("the upload of another tenant took %v, want between %v and %v", took, Patience, 3*Patience)
		}
	})
}

func TestHeldPublishesStopOnlyLargePublishes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in, ledger := NewInput(32*mib), NewLedger()
		a := ledger.Of("a")
		held := in.Charge(a)
		held.Add(40 * mib)
		publish, small, request := in.Reserve(ledger.Of("b"), nil), in.Reserve(a, nil), in.ReserveRequest(a, nil)

		got := [...]bool{publish.Allocate(3*mib, 3*mib), small.Allocate(SmallMessage, SmallMessage), request.Allocate(3*mib, 3*mib)}

		if want := [...]bool{false, true, true}; got != want || in.Waiting() != 40*mib {
			t.Errorf("got %v granted and %d bytes waiting, want %v and the held ones", got, in.Waiting(), want)
		}
		held.Set(0)
		if !publish.Allocate(3*mib, 3*mib) {
			t.Error("the publish still waits after the held ones have gone")
		}
		time.Sleep(sweepInterval)
	})
}

func TestMediumMessagesPassSlowUploadsOfOtherTenants(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in, ledger := NewInput(32*mib), NewLedger()
		all := background(t)
		for i := range 10 {
			all.Go(func() { newUploader().upload(t, in, ledger.Of(fmt.Sprint(i)), 15*mib, 15*mib, mib) })
		}

		for range 20 {
			time.Sleep(5 * time.Second)
			begin := time.Now()
			newUploader().upload(t, in, ledger.Of("other"), mediumMessage, mediumMessage, 1000*mib)
			if took := time.Since(begin); took > time.Second {
				t.Errorf("the upload of another tenant took %v, want no wait", took)
			}
		}
	})
}

func TestMediumMessagesPassChargesWithinBounds(t *testing.T) {
	// Each case keeps every granted message as a charge, as an alarm or a stalled reader does.
	for name, c := range map[string]struct {
		held       int
		tenant     func(i int) string
		wantPassed int
	}{
		"same tenant":  {20 * mib, func(int) string { return "slow" }, 8},
		"other tenant": {45 * mib, func(int) string { return "other" }, 1},
		"many tenants": {45 * mib, func(i int) string { return fmt.Sprint(i) }, 11},
	} {
		synctest.Test(t, func(t *testing.T) {
			b, ledger := NewBudget(32*mib, mib), NewLedger()
			b.Charge(ledger.Of("slow")).Add(c.held)

			passed := 0
			for i := range 100 {
				a := ledger.Of(c.tenant(i))
				r := b.Reserve(a, nil)
				if r.Allocate(mib, mib) {
					b.Charge(a).Add(mib)
					passed++
				}
				r.Release()
			}

			if passed != c.wantPassed {
				t.Errorf("%s: got %d messages of 1 MiB, want %d", name, passed, c.wantPassed)
			}
			time.Sleep(sweepInterval)
		})
	}
}

func TestReservationKeepsItsPlaceWhileItStepsAside(t *testing.T) {
	for _, absence := range []time.Duration{absenceLimit / 2, 10 * absenceLimit} {
		synctest.Test(t, func(t *testing.T) {
			b := NewBudget(8*mib, mib)
			held, first, second := b.Charge(nil), b.Reserve(nil, nil), b.Reserve(nil, nil)
			held.Add(10 * mib)
			first.Allocate(10*mib, 10*mib)
			first.StepAside()
			time.Sleep(absence)
			second.Allocate(10*mib, 10*mib)
			first.Allocate(10*mib, 10*mib)

			held.Set(0)

			if !first.Allocate(10*mib, 10*mib) || second.Allocate(10*mib, 10*mib) {
				t.Errorf("after %v: the later reservation was granted, want the one that has stepped aside", absence)
			}
			if got := held.Grow(mib, 1000); got != 1000 {
				t.Errorf("a charge has grown to %d bytes past a waiting reservation, want only its fallback", got)
			}
			second.Release()
			time.Sleep(sweepInterval)
		})
	}
}

func TestStalledReaderOfAChargeIsEvictedOnlyAfterOthersHaveWaited(t *testing.T) {
	for rate, want := range map[float64]bool{0: true, 1100: false} {
		synctest.Test(t, func(t *testing.T) {
			b := NewBudget(8*mib, mib)
			held, waiter := b.Charge(nil), b.Reserve(nil, nil)
			held.Add(10 * mib)
			d := &downloader{begin: time.Now(), rate: rate}
			w := &Watch{Client: d}
			w.BeginCharged(held)
			defer w.End()

			time.Sleep(time.Hour)
			waiter.Allocate(mib, mib)
			time.Sleep(Patience - time.Second)
			early := d.evicted.Load()
			time.Sleep(5 * time.Second)

			if got := d.evicted.Load(); early || got != want {
				t.Errorf("reader at %v B/s: got evicted = %t, and %t before %v; want %t and false",
					rate, got, early, Patience, want)
			}
			waiter.Release()
			time.Sleep(sweepInterval)
		})
	}
}

func TestLargeOutputOfManyTenantsKeepsToTheNodeLimit(t *testing.T) {
	pool, ledger := &Pool{Limit: 32 * mib, Node: &NodeLimit{Bytes: 64 * mib}}, NewLedger()

	granted := 0
	for i := range 30 {
		if pool.Of(ledger.Of(fmt.Sprint(i))).Reserve(15*mib, 0) {
			granted++
		}
	}

	if granted != 6 {
		t.Errorf("got %d messages of 15 MiB, want the 6 that pass 64 MiB and a third", granted)
	}
	if !pool.Of(ledger.Of("small")).Reserve(SmallMessage, 0) {
		t.Error("a small message was refused")
	}
}

func TestOneTenantCannotUseUpTheNodeLimit(t *testing.T) {
	node, ledger := &NodeLimit{Bytes: 64 * mib}, NewLedger()
	amqp, mqtt := &Pool{Limit: 32 * mib, Node: node}, &Pool{Limit: 32 * mib, Node: node}
	for range 10 {
		amqp.Of(ledger.Of("slow")).Reserve(16*mib, 16*mib)
		mqtt.Of(ledger.Of("slow")).Reserve(16*mib, 16*mib)
	}

	other := mqtt.Of(ledger.Of("other"))
	if !other.CanReserve(16*mib, 0) || !other.Reserve(16*mib, 0) {
		t.Errorf("another tenant's message was refused with %d bytes in use", node.used.Load())
	}
}
