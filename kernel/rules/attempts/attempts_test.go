package attempts

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"
)

func TestSeriesIsFutileOnlyWhileRepeatedAttemptsGoOn(t *testing.T) {
	for _, c := range []struct {
		name     string
		attempts []int // in seconds, like now
		now      int
		want     bool
	}{
		{"no attempt", nil, 30, false},
		{"one slow job", []int{0}, 30, false},
		{"two crashes with many messages", []int{0, 0, 1, 30, 30, 31}, 32, false},
		{"a short failure", []int{0, 5, 10, 15}, 25, false},
		{"a loop", []int{0, 10, 20}, 21, true},
		{"a loop that has stopped", []int{0, 10, 20}, 61, false},
		{"a slow loop between its rounds", []int{0, 300, 600}, 890, true},
		{"rare failures", []int{0, 3600, 7200}, 7201, false},
	} {
		start := time.Now()
		var s Series

		for _, at := range c.attempts {
			s.Add(start.Add(time.Duration(at) * time.Second))
		}

		if got := s.IsFutile(start.Add(time.Duration(c.now) * time.Second)); got != c.want {
			t.Errorf("%s: got futile %v, want %v", c.name, got, c.want)
		}
	}
}

func TestCompletionOrANewPositionEndsASeries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l Log
		key := func(name string) Key { return Key{GroupJoin, "/", name} }

		for round := range uint64(10) {
			l.Add(Attempt{Key: key("standing")})
			l.Add(Attempt{Key: key("advancing"), Position: round})
			l.Add(Attempt{Key: key("completing")})
			l.Complete(key("completing"))
			time.Sleep(5 * time.Second)
		}

		if got := l.Futile(); len(got) != 1 || got[0].Name != "standing" || got[0].Count != 10 {
			t.Errorf("got %+v, want the 10 attempts of standing", got)
		}
	})
}

func TestFailingFleetIsBoundedAndHidesNoOtherTenant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l Log

		for range 3 {
			for device := range 10 * maxSeries {
				l.Add(Attempt{Key: Key{Takeover, "large", strconv.Itoa(device)}})
			}
			l.Add(Attempt{Key: Key{Takeover, "small", "device"}})
			time.Sleep(10 * time.Second)
		}

		if got := len(l.Futile()); got != maxListed+1 {
			t.Errorf("futile series: got %d, want %d of the large tenant and that of the small one", got, maxListed)
		}
		if got := len(l.classes[classKey{Takeover, "large"}].entries); got != maxSeries {
			t.Errorf("series of the large tenant: got %d, want %d", got, maxSeries)
		}

		time.Sleep(maxPause)
		if got := l.Futile(); len(got) > 0 || len(l.classes) > 0 {
			t.Errorf("after the failures: got %d futile series and %d classes, want none", len(got), len(l.classes))
		}
	})
}
