package kernel

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/slow"
)

// TestDeathsAreBounded checks that the death history is bounded and that a cycle longer
// than the bound is still detected.
func TestDeathsAreBounded(t *testing.T) {
	slow.Skip(t)
	for _, name := range []string{"q%d", strings.Repeat("n", 200) + "%d"} {
		var list []Death
		die := func(i int, reason DeathReason) {
			list = AddDeath(list, Death{Queue: fmt.Sprintf(name, i), Reason: reason, RoutingKeys: []string{"key"}})
			list = ReadDeaths(AppendDeaths(nil, list))
			if n := len(AppendDeaths(nil, list)); len(list) == 0 || len(list) > MaxDeaths || n > MaxDeathBytes {
				t.Fatalf("%d deaths in %d bytes", len(list), n)
			}
		}

		const forgotten = 0
		for i := range 100 {
			die(i, DiedExpired)
		}
		if len(list) != 100 || DeathCycle(list, "other") || !DeathCycle(list, fmt.Sprintf(name, forgotten)) {
			t.Fatalf("%d deaths, in a circle: %v", len(list), DeathCycle(list, "other"))
		}

		for i := range 2 * MaxDeaths {
			die(i, DiedExpired)
		}
		if !DeathCycle(list, fmt.Sprintf(name, forgotten)) {
			t.Error("a circle is forgotten")
		}

		die(len(list)/2, DiedExpired) // moves the last entry
		if !list[len(list)-1].Truncated || list[0].Truncated {
			t.Error("the last one does not say that some are missing")
		}

		die(5000, DiedRejected)
		die(5001, DiedExpired)
		if DeathCycle(list, fmt.Sprintf(name, forgotten)) {
			t.Error("it was refused: that is no circle")
		}
	}
}

func TestMoveEndsACycle(t *testing.T) {
	list := AddDeath(AddDeath(nil, Death{Queue: "a", Reason: DiedExpired}), Death{Queue: "b", Reason: DiedExpired})
	list[0].Moved = true
	list = AddDeath(list, Death{Queue: "b", Reason: DiedExpired})
	for queue, want := range map[string]bool{"a": false, "b": true} {
		if got := DeathCycle(list, queue); got != want {
			t.Errorf("cycle with %s after a move to b and an expiry there: got %t, want %t", queue, got, want)
		}
	}

	list = AddDeath(list, Death{Queue: "a", Reason: DiedExpired})
	if !DeathCycle(list, "b") {
		t.Errorf("cycle with b after another round: got none in %+v, want one", list)
	}
}
