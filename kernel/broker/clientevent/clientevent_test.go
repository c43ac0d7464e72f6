package clientevent

import (
	"net"
	"strconv"
	"testing"
)

func address(n int) net.Addr {
	return &net.TCPAddr{IP: net.IPv4(10, byte(n>>16), byte(n>>8), byte(n)), Port: 1000}
}

func TestNoisyClientEvictsOnlyItsOwnEvents(t *testing.T) {
	l := NewLog()
	quiet := Client{User: "fleet", ID: "quiet"}
	l.Add(quiet, address(1), Connected, "")
	l.Add(quiet, address(1), SubscribeRefused, "denied")
	for i := range 40_000 {
		text := strconv.Itoa(i)
		l.Add(Client{User: "fleet", ID: text}, address(2), Connected, "")
		l.Add(Client{User: text, ID: text}, address(1), LoginRefused, "wrong password")
		l.Add(Client{User: "fleet", ID: "noisy"}, address(1), PublishRefused, text)
	}

	if got := l.Find(Query{ClientID: "quiet", Limit: 10}); len(got) != 2 {
		t.Errorf("events of the quiet client: got %v, want 2", got)
	}
	if got := l.Find(Query{ClientID: "noisy", Limit: 100}); len(got) != maxEntries {
		t.Errorf("events of the noisy client: got %d, want %d", len(got), maxEntries)
	}
}

func TestFleetIsBoundedAndKeepsRefusals(t *testing.T) {
	const devices = 60_000
	l := NewLog()

	l.Add(Client{ID: "refused"}, address(0), LoginRefused, "wrong password")
	for i := range devices {
		l.Add(Client{User: "fleet", ID: strconv.Itoa(i)}, address(i), Connected, "")
	}
	p := l.connections
	if n := len(p.clients); n > connectionBytes/clientBytes || len(p.sources) != n || p.all.clients.Len() != n {
		t.Errorf("got %d clients of %d sources, want equally many and at most %d", n, len(p.sources), connectionBytes/clientBytes)
	}

	for _, id := range []string{"refused", strconv.Itoa(devices - 1)} {
		if got := l.Find(Query{ClientID: id, Limit: 10}); len(got) != 1 {
			t.Errorf("events of %s: got %v, want one", id, got)
		}
	}
}

func TestRepeatedRefusalIsCounted(t *testing.T) {
	l := NewLog()
	for range 3 {
		l.Add(Client{ID: "a"}, address(1), PublishRefused, "denied")
	}
	if got := l.Find(Query{Text: "10.0.0.1", Limit: 10}); len(got) != 1 || got[0].Count != 3 {
		t.Errorf("got %v, want one event with the count 3", got)
	}
}

// BenchmarkConnect records the connects of devices that each have an ID and an address of their own.
func BenchmarkConnect(b *testing.B) {
	l := NewLog()
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		l.Add(Client{User: "fleet", ID: strconv.Itoa(i)}, address(i), Connected, "")
	}
}
