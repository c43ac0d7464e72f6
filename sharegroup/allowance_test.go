package sharegroup

import (
	"slices"
	"testing"
)

// afterOutage returns a group whose records have all failed so often, and are due.
func afterOutage(t *testing.T, p Policy, records int64, failures int) *keyedGroup {
	k := newKeyedGroup(t, p, make([]Key, records))
	id := join(t, k.g, Options{Unthrottled: true}, unlimited)
	for range failures {
		for k.g.Held(id) < int(records) && len(k.pump()) > 0 {
		}
		mustSettle(t, k.leaders[0], id, 0, records, Nack)
		k.now += longestKeptDelay
	}
	if _, err := k.g.Leave(id, false); err != nil {
		t.Fatal(err)
	}
	k.commit()
	return k
}

// settleOldest settles the oldest record of a consumer, and returns how many it holds after the next deliveries.
func (k *keyedGroup) settleOldest(id ConsumerID, how Outcome) int {
	k.t.Helper()
	oldest := k.leaders[0].HeldBy(nil, id)[0]
	mustSettle(k.t, k.leaders[0], id, oldest, oldest, how)
	k.pump()
	return k.g.Held(id)
}

func TestAllowanceDoublesWithEachAck(t *testing.T) {
	byDefault := Limit{Enabled: true, Max: 20, Keeps: true}
	for name, c := range map[string]struct {
		policy   Policy
		failures int
		want     []int
	}{
		"kept":                        {Policy{Limit: byDefault}, 21, []int{1, 2, 4, 8, 16}},
		"kept, single active":         {Policy{Limit: byDefault, SingleActive: true}, 21, []int{1, 2, 4, 8, 16}},
		"about to be kept":            {Policy{Limit: byDefault}, 20, []int{1, 2, 4, 8, 16}},
		"about to be a dead letter":   {Policy{Limit: byDefault, DeadLetter: true}, 20, []int{1, 1, 1, 1, 1}},
		"about to exceed a set limit": {Policy{Limit: Limit{Enabled: true, Max: 20}}, 20, []int{1, 1, 1, 1, 1}},
	} {
		t.Run(name, func(t *testing.T) {
			k := afterOutage(t, c.policy, 100, c.failures)
			id := join(t, k.g, Options{}, 1000)
			k.pump()

			held := []int{k.g.Held(id)}
			for range 4 {
				held = append(held, k.settleOldest(id, Accept))
			}

			if !slices.Equal(held, c.want) {
				t.Errorf("the consumer held %v, want %v", held, c.want)
			}
		})
	}
}

func TestAllowanceReachesAnyPrefetch(t *testing.T) {
	const records, acks = 5000, 10
	k := afterOutage(t, Policy{Limit: keepAtOnce}, records, 1)
	id := join(t, k.g, Options{}, records)
	k.pump()

	for range acks {
		k.settleOldest(id, Accept)
	}

	if got := k.g.Held(id); got != records-acks {
		t.Errorf("the consumer holds %d records, want %d", got, records-acks)
	}
}

func TestFailureResetsTheAllowanceOfItsClientOnly(t *testing.T) {
	k := afterOutage(t, Policy{Limit: keepAtOnce}, 100, 1)
	failing, healthy := join(t, k.g, Options{Connection: 1}, 100), join(t, k.g, Options{Connection: 2}, 100)
	k.pump()
	for range 2 {
		k.settleOldest(failing, Accept)
		k.settleOldest(healthy, Accept)
	}

	mustSettle(t, k.leaders[0], failing, 0, 100, Nack)
	k.pump()

	if a, b := k.g.Held(failing), k.g.Held(healthy); a != 1 || b != 4 {
		t.Errorf("the clients hold %d and %d records, want 1 and 4", a, b)
	}
}

func TestLiftLastsUntilAConsumerCrashes(t *testing.T) {
	k := afterOutage(t, Policy{Limit: keepAtOnce}, 100, 1)

	k.g.LiftAllowances()
	first := join(t, k.g, Options{Connection: 1}, 50)
	k.pump()
	held, err := k.g.Leave(first, true)
	second := join(t, k.g, Options{Connection: 2}, 50)
	k.pump()

	if err != nil || held != 50 || k.g.Held(second) != 1 {
		t.Errorf("the consumers got %d and %d records, %v; want 50 and 1", held, k.g.Held(second), err)
	}
}
