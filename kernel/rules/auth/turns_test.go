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

func TestFleetAtOneAddressGetsHalfOfTheTurnsBesideManyThatFail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const guessers, devices, fleet, newcomer = 1000, 300, -1, -2
		turns := NewTurns[int](0)
		served := make(chan int)
		ask := func(party int) {
			go func() {
				if turns.Acquire(t.Context(), party) == nil {
					served <- party
				}
			}()
			synctest.Wait()
		}

		for party := range guessers {
			ask(party)
		}
		for range devices {
			ask(fleet)
		}
		ask(newcomer)

		lastTurn := map[int]int{}
		for turn := range guessers + 2*devices {
			turns.Release()
			party := <-served
			lastTurn[party] = turn
			switch party {
			case fleet:
				turns.Reward(fleet)
			case newcomer:
			default:
				ask(party)
			}
		}

		if turns.queues[fleet] != nil || turns.extra.Len() != 0 {
			t.Errorf("after one round and two turns per device: got %d extra turns and the queue %v, want none",
				turns.extra.Len(), turns.queues[fleet])
		}
		if got, want := lastTurn[newcomer], guessers+2; got != want {
			t.Errorf("turn of a client that came after the fleet: got %d, want %d", got, want)
		}
	})
}
