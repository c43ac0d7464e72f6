package kernel

import (
	"context"
	"fmt"
	"strconv"
	"testing"
	"testing/synctest"
	"time"
)

func TestRefusalsEndAfterAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r Refusals
		first := time.Now()
		r.Add(Refusal{Operation: RefusedPublish, Reason: RefusalDenied, User: "earlier"})
		time.Sleep(SymptomTime - time.Second)
		r.Add(Refusal{Operation: RefusedPublish, Reason: RefusalDenied, User: "later"})
		if got := r.Recent(); len(got) != 1 || got[0].Count != 2 || got[0].First != first || got[0].Example.User != "later" {
			t.Fatalf("within the time: got %+v, want 2 refusals since the first, with the later one as the example", got)
		}

		time.Sleep(SymptomTime)
		if got := r.Recent(); len(got) != 0 {
			t.Fatalf("after the time: got %+v, want none", got)
		}
	})
}

func TestRefusalsAreBounded(t *testing.T) {
	const tenants = 3 * maxRecentRefusals
	var r Refusals
	for i := range tenants {
		r.Add(Refusal{Operation: RefusedPublish, Reason: RefusalLimit, Tenant: strconv.Itoa(i)})
	}

	list := r.Recent()
	var sum int64
	for _, recent := range list {
		sum += recent.Count
	}
	if len(list) != maxRecentRefusals+1 || sum != tenants {
		t.Errorf("got %d entries with %d refusals, want %d with %d", len(list), sum, maxRecentRefusals+1, tenants)
	}
}

func TestSeparateFailoversAreNotOneOutage(t *testing.T) {
	for pause, want := range map[time.Duration]time.Duration{5 * time.Second: 20 * time.Second, 20 * time.Second: 0} {
		synctest.Test(t, func(t *testing.T) {
			var r Refusals
			for range 5 {
				time.Sleep(pause)
				r.Add(Refusal{Operation: RefusedPublish, Reason: RefusalUnavailable})
			}

			recent := r.Recent()[0]
			if got := recent.Last.Sub(recent.First); got != want {
				t.Errorf("the outage of refusals every %v: got %v, want %v", pause, got, want)
			}
		})
	}
}

func TestClientThatLeavesIsNoOutage(t *testing.T) {
	for cause, want := range map[error]RefusalReason{
		context.Canceled:         RefusalOther,
		context.DeadlineExceeded: RefusalUnavailable,
	} {
		err := fmt.Errorf("%w: %w", NewError(CodeUnavailable, "login canceled"), cause)
		if got := RefusalReasonOf(err); got != want {
			t.Errorf("the reason of %q: got %s, want %s", err, got, want)
		}
	}
}
