package publish

import (
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel/rules/metacache"
)

func TestSporadicPublishesWaitOnlyAmongManyOfTheirTenant(t *testing.T) {
	var rates sporadicRates
	fleet, neighbour := new(metacache.Tenant), new(metacache.Tenant)
	now := time.Now()
	waiting := func(tenant *metacache.Tenant, n int, interval time.Duration) (waited int) {
		for range n {
			now = now.Add(interval)
			if rates.add(tenant, now) {
				waited++
			}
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
