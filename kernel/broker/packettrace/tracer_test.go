package packettrace

import (
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/clientevent"
)

func start(t *testing.T, tr *Tracer, id string, f Filter) {
	t.Helper()
	if err := tr.Start(id, "admin", f, time.Minute); err != nil {
		t.Fatal(err)
	}
}

func send(tap *Tap, name string) {
	if tap.On() {
		tap.Add(In, 2, func(d *Description) { d.Name = name })
	}
}

func connect(tr *Tracer, user string) *Tap {
	tap := &Tap{}
	tap.Init(tr)
	send(tap, "CONNECT")
	tap.Event(clientevent.Client{Tenant: "/", User: user}, &net.TCPAddr{}, clientevent.Connected, "")
	return tap
}

func TestTraceHasTheLoginOfItsClientOnly(t *testing.T) {
	var tr Tracer
	start(t, &tr, "1", Filter{User: "anna"})

	send(connect(&tr, "ben"), "PUBLISH")
	send(connect(&tr, "anna"), "SUBSCRIBE")
	b, _ := tr.Read("1", "admin", 0)
	var got []string
	for _, p := range b.Packets {
		got = append(got, p.User+" "+p.Name)
	}

	if want := []string{"anna CONNECT", "anna connected", "anna SUBSCRIBE"}; !slices.Equal(got, want) {
		t.Errorf("packets: got %q, want %q", got, want)
	}
	if _, ok := tr.Read("1", "another", 0); ok {
		t.Error("another user can read the trace")
	}
}

func TestUnreadPacketsAreBoundedAndCounted(t *testing.T) {
	var tr Tracer
	tap := connect(&tr, "anna")
	start(t, &tr, "1", Filter{User: "anna"})

	const sent = 10000
	for range sent {
		send(tap, "PUBLISH")
	}
	b, _ := tr.Read("1", "admin", 0)
	if b.Skipped == 0 || uint64(len(b.Packets))+b.Skipped != sent {
		t.Fatalf("got %d packets and %d skipped, want some skipped and %d in all", len(b.Packets), b.Skipped, sent)
	}

	tr.Read("1", "admin", b.Next)
	send(tap, "PUBLISH")
	b, _ = tr.Read("1", "admin", b.Next)
	if len(b.Packets) != 1 {
		t.Errorf("after a read: got %d packets, want 1", len(b.Packets))
	}
}

func TestTracesAreLimitedAndEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var tr Tracer
		tap := connect(&tr, "anna")

		for i := range 3 * maxTraces {
			start(t, &tr, strconv.Itoa(i), Filter{User: "anna"})
			if i < 2*maxTraces {
				tr.Stop(strconv.Itoa(i), "admin")
			}
		}

		if err := tr.Start("more", "admin", Filter{User: "anna"}, time.Minute); kernel.CodeOf(err) != kernel.CodeLimit {
			t.Errorf("one trace too many: got %v, want CodeLimit", err)
		}

		time.Sleep(time.Minute + time.Second)
		if b, _ := tr.Read("20", "admin", 0); tap.On() || !b.Ended {
			t.Errorf("after the duration: got on = %v and ended = %v, want false and true", tap.On(), b.Ended)
		}

		time.Sleep(keepEnded)
		if _, ok := tr.Read("20", "admin", 0); ok {
			t.Error("an ended trace is still kept")
		}
	})
}

func TestPairsAreQuotedAndBounded(t *testing.T) {
	type part struct{ TopicID int }
	var p Pairs
	p.Struct(&struct {
		Name, Empty string
		Secret      []byte
		Off, On     bool
		Parts       []part
	}{Name: "a\x1b", Secret: []byte("password"), On: true, Parts: []part{{0}, {1}}}, nil)

	p.Any("x\n", false, nil)
	if got, want := p.String(), `name="a\x1b" secret=(8 bytes) on=true parts=[{topic_id=0} {topic_id=1}] "x\n"=false`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}

	p.Any("many", slices.Repeat([]string{strings.Repeat("\x00", 1<<10)}, 1<<10), nil)
	if n := len(p.String()); n > 2*maxPairs {
		t.Errorf("got %d bytes, want at most %d", n, 2*maxPairs)
	}
}
