package kernel

import (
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
