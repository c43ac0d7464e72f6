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
				if used := in.Used(); used > size+largest || time.Since(begin) > time.Hour {
					t.Fatalf("seed %d: got %d bytes in use after %v, want progress within the budget and one message",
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

		got := [...]bool{publish.Allocate(mib, mib), small.Allocate(SmallMessage, SmallMessage), request.Allocate(mib, mib)}

		if want := [...]bool{false, true, true}; got != want || in.Waiting() != 40*mib {
			t.Errorf("got %v granted and %d bytes waiting, want %v and the held ones", got, in.Waiting(), want)
		}
		held.Set(0)
		if !publish.Allocate(mib, mib) {
			t.Error("the publish still waits after the held ones have gone")
		}
		time.Sleep(sweepInterval)
	})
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

	if granted != 5 {
		t.Errorf("got %d messages of 15 MiB, want the 5 that pass 64 MiB", granted)
	}
	if !pool.Of(ledger.Of("small")).Reserve(SmallMessage, 0) {
		t.Error("a small message was refused")
	}
}
