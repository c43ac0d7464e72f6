package auth

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
)

func TestOnePartyGetsAllSlotsAndDelaysOthersByOneTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const slots = 4
		turns := NewTurns[string](slots)
		served := make(chan string, 1000)
		ask := func(ctx context.Context, party string, n int) {
			for range n {
				go func() {
					if turns.Acquire(ctx, party) == nil {
						served <- party
					}
				}()
			}
			synctest.Wait()
		}

		ask(t.Context(), "flood", 100)
		if len(served) != slots {
			t.Fatalf("a party alone: got %d slots, want %d", len(served), slots)
		}
		for range slots {
			<-served
		}

		impatient, giveUp := context.WithCancel(t.Context())
		ask(impatient, "gone", 3)
		ask(t.Context(), "a", 2)
		ask(t.Context(), "b", 1)
		giveUp()
		synctest.Wait()

		var order []string
		for range 100 - slots + 3 {
			turns.Release()
			order = append(order, <-served)
		}
		if want := []string{"flood", "a", "b", "flood", "a", "flood", "flood"}; !slices.Equal(order[:len(want)], want) {
			t.Errorf("order of turns: got %q, want it to begin with %q", order, want)
		}

		for range slots {
			turns.Release()
		}
		if turns.free != slots || len(turns.queues) != 0 {
			t.Errorf("at the end: got %d free slots and %d queues, want %d and none", turns.free, len(turns.queues), slots)
		}
	})
}
