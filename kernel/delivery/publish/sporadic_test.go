package publish

import (
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
)

func TestSporadicPublishesWaitOnlyAmongManyOfTheirTenant(t *testing.T) {
	var rates sporadicRates
	fleet, neighbour := new(metacache.Tenant), new(metacache.Tenant)

	now := time.Now()
	waiting := func(tenant *metacache.Tenant, n int, interval time.Duration) (waited int) {
		for range n {
			now = now.Add(interval)
			if rates.of(tenant).high(now) {
				waited++
			}
			rates.of(tenant).add(now)
		}
		return waited
	}

	if got := waiting(fleet, 1000, 10*time.Millisecond); got != 0 {
		t.Errorf("at 100 a second, %d publishes wait, want 0", got)
	}
	if got := waiting(fleet, 1000, 2*time.Millisecond); got < 1000-2*sporadicMin {
		t.Errorf("at 500 a second, %d of 1000 publishes wait, want all but the first", got)
	}
	if got := waiting(neighbour, 1, 0); got != 0 {
		t.Error("the publish of another tenant waits, want it sent at once")
	}
	if got := waiting(fleet, 1, time.Second); got != 0 {
		t.Error("a publish after a quiet second waits, want it sent at once")
	}
}

func TestOnlySporadicPublishesThatReachTheDiskAreCounted(t *testing.T) {
	disk, memory := kernel.Location{Group: 1}, kernel.Location{Process: 1}
	record, names := new(kernel.Record), []kernel.InboxName{{Name: "a"}}

	queue := Append{target: &target{location: disk}, record: record}
	inbox := Append{target: &target{location: disk, names: names}, record: record}
	for name, c := range map[string]struct {
		appends []Append
		offset  int64 // of their outcomes
		want    int
	}{
		"no subscribers":              {nil, -1, 0},
		"two queues":                  {[]Append{queue, queue}, 0, 1},
		"exclusive queue":             {[]Append{{target: &target{location: memory}, record: record}}, 0, 0},
		"retained only":               {[]Append{{target: &target{location: disk}}}, -1, 0},
		"inbox that stores it":        {[]Append{inbox}, 0, 1},
		"inbox that does not need to": {[]Append{inbox}, -1, 0},
	} {
		rate := new(sporadicRate)
		opt := appendOptions{uncounted: rate}
		for i := 0; i < len(c.appends) && opt.uncounted != nil; i++ {
			opt.countSporadic(&c.appends[i], &callback{func(kernel.Result) {}}).Completed(0, kernel.Result{Offset: c.offset})
		}
		if rate.current != c.want {
			t.Errorf("%s: got %d counted publishes, want %d", name, rate.current, c.want)
		}
	}
}
