package kernel

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
)

func TestRecentDiscardsEndAfterAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := NewDiscards(zerolog.Nop())
		d.Add(DiscardExpired, 1, DiscardSource{Tenant: "a"}) // the user asked for it
		d.Add(DiscardWriteDenied, 2, DiscardSource{Tenant: "a", Queue: "lost"})
		time.Sleep(RecentDiscardTime - time.Second)
		d.Add(DiscardWriteDenied, 1, DiscardSource{Tenant: "a", Queue: "copied", Copy: true})
		if got := d.Recent(); len(got) != 1 || got[0].Count != 3 ||
			got[0].Harmless || got[0].Losing || got[0].Example.Queue != "lost" {
			t.Fatalf("within the time: got %+v, want 3 messages with the lost one as the example", got)
		}

		time.Sleep(2 * time.Second)
		if got := d.Recent(); len(got) != 1 || !got[0].Harmless {
			t.Fatalf("after the time of the lost message: got %+v, want only copies", got)
		}
		time.Sleep(RecentDiscardTime)
		if got := d.Recent(); len(got) != 0 {
			t.Fatalf("after the time: got %+v, want none", got)
		}
	})
}

func TestRecentDiscardsAreBounded(t *testing.T) {
	const tenants = 3 * maxRecentTenants
	d := NewDiscards(zerolog.Nop())
	for i := range tenants {
		d.Add(DiscardUnroutable, 1, DiscardSource{Tenant: strconv.Itoa(i)})
	}

	list := d.Recent()
	var sum int64
	for _, r := range list {
		sum += r.Count
	}
	if len(list) != maxRecentTenants+1 || sum != tenants {
		t.Errorf("got %d entries with %d messages, want %d with %d", len(list), sum, maxRecentTenants+1, tenants)
	}
}

func TestEveryLoggedReasonHasAdvice(t *testing.T) {
	fallback := DiscardExpired.Advice(&DiscardSource{})
	for reason := range numDiscardReasons {
		if reason.Warning() != "" && reason.Advice(&DiscardSource{}) == fallback {
			t.Errorf("reason %s has no advice", reason)
		}
	}
}

func TestCommandQuotesWhatClientsChose(t *testing.T) {
	for _, tt := range []struct{ tenant, name, want string }{
		{"/", "home/kitchen", "trivium binding create amq.topic home/kitchen --key=home/kitchen --tenant=/"},
		{"shop", "a'; rm x", `trivium binding create amq.topic 'a'\''; rm x' '--key=a'\''; rm x' --tenant=shop`},
		{"/", "--url=http://x", "trivium binding create --key=--url=http://x --tenant=/ -- amq.topic --url=http://x"},
	} {
		if got := Command(tt.tenant, []string{"binding", "create", "--key=" + tt.name}, ExchangeTopic, tt.name); got != tt.want {
			t.Errorf("command for %q: got %s, want %s", tt.name, got, tt.want)
		}
	}
}
