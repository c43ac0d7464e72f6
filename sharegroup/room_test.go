package sharegroup

import "testing"

func wantRoom(t *testing.T, g *Group, when string, want int64) {
	t.Helper()
	if got := g.Room(MaxOffset); got != want {
		t.Fatalf("Room %s = %d, want %d", when, got, want)
	}
}

func TestFreePrefetchIsRoomUntilCreditIsOverdue(t *testing.T) {
	g, _ := newGroup(t, Policy{}, 100)
	id := join(t, g, Options{}, 16)
	g.SetCapacity(id, 250)
	wantRoom(t, g, "of an idle consumer", 250)

	g.Pump(0, 1000)
	wantRoom(t, g, "after its credit is used", 234)

	if err := g.Grant(id, 4); err != nil {
		t.Fatal(err)
	}
	g.Pump(pumpInterval, 1000)
	g.Pump(maxCreditWait, 1000)
	wantRoom(t, g, "of a consumer that does not catch up", 0)
	if g.AwaitsCredit() {
		t.Error("AwaitsCredit is true after the wait, want false")
	}

	if err := g.Grant(id, 90); err != nil {
		t.Fatal(err)
	}
	g.Pump(2*maxCreditWait, 1000)
	wantRoom(t, g, "after it has caught up", 150)
}

func TestUnlimitedCapacityIsTheRoomOfThePolicy(t *testing.T) {
	g, _ := newGroup(t, Policy{UnlimitedRoom: 50}, 100)
	g.SetCapacity(join(t, g, Options{}, 80), UnlimitedCapacity)
	wantRoom(t, g, "with more credit than that", 80)

	g.Pump(0, 1000)
	wantRoom(t, g, "while it holds more than that", 50)
}

func TestPauseOfTheBrokerDoesNotEndTheWaitForCredit(t *testing.T) {
	g, _ := newGroup(t, Policy{}, 100)
	g.SetCapacity(join(t, g, Options{}, 16), 250)
	g.Pump(0, 1000)

	g.Pump(100*maxCreditWait, 1000)

	wantRoom(t, g, "after a pause", 234)
}
