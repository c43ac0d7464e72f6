package listener

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trivium-mq/trivium/integration/support/wait"
)

func TestAcceptLimiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newAcceptLimiter(10)
		begin := time.Now()
		for range 30 {
			time.Sleep(l.delay(time.Now()))
		}
		if took := time.Since(begin); took != 2*time.Second { // the first ten are the burst
			t.Errorf("accepting 30 connections took %v, want 2s", took)
		}

		time.Sleep(time.Hour)
		begin = time.Now()
		for range 11 {
			time.Sleep(l.delay(time.Now()))
		}
		if took := time.Since(begin); took != time.Second/10 {
			t.Errorf("accepting 11 connections after an idle hour took %v, want 100ms", took)
		}
		if newAcceptLimiter(0).delay(time.Now()) != 0 {
			t.Error("a limiter without a rate delayed an accept")
		}
	})
}

func TestClientOf(t *testing.T) {
	for in, want := range map[string]string{
		"192.0.2.7:1":           "192.0.2.7",
		"[::ffff:192.0.2.7]:1":  "192.0.2.7",
		"[2001:db8:1:2:3::4]:1": "2001:db8:1:2::",
		"[::1]:1":               "::1",
	} {
		if got := clientOf(net.TCPAddrFromAddrPort(netip.MustParseAddrPort(in))); got.String() != want {
			t.Errorf("%s: %s, want %s", in, got, want)
		}
	}
}

// budgetListener is a listener with room for some connections before their login.
type budgetListener struct {
	*Listener
	t *testing.T
}

func listenWithRoom(t *testing.T, connections int64, opt Options) budgetListener {
	opt.Unauthenticated = NewUnauthenticated(2 * connections * connectionCost)
	return budgetListener{listen(t, opt), t}
}

// connect sends a first byte. client, if not empty, is named in a PROXY header.
func (l budgetListener) connect(client string) {
	l.t.Helper()
	first := "x"
	if client != "" {
		first = "PROXY TCP4 " + client + " 192.0.2.200 1 2\r\n" + first
	}
	_, _ = io.WriteString(dial(l.t, l.Listener), first) // a failure shows in Accept
}

// open is connect, and returns the server's end.
func (l budgetListener) open(client string) net.Conn {
	l.t.Helper()
	l.connect(client)
	return l.next()
}

func (l budgetListener) next() net.Conn {
	l.t.Helper()
	nc, err := l.Accept()
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { _ = nc.Close() })
	return nc
}

func isClosed(nc net.Conn) bool { return nc.SetDeadline(time.Time{}) != nil }

func TestOldestConnectionOfTheLargestSourceGivesWayAtAConnectionLimit(t *testing.T) {
	l := listenWithRoom(t, 100, Options{Proxy: &Proxy{Trusted: loopback, Required: true}, Budgets: []*Budget{NewBudget(5)}})
	user := l.open("192.0.2.9")
	Authenticated(user)

	conns := []net.Conn{
		user, l.open("192.0.2.1"), l.open("192.0.2.9"), l.open("192.0.2.9"), l.open("192.0.2.9"), l.open("192.0.2.2"),
	}
	for i, nc := range conns {
		if got, want := isClosed(nc), i == 2; got != want {
			t.Errorf("connection %d: got closed = %t, want %t", i, got, want)
		}
	}
}

func TestFleetWaitsForItsTurn(t *testing.T) {
	const fleet = 100
	l := listenWithRoom(t, 2, Options{Proxy: &Proxy{Trusted: loopback, Required: true}, HandshakeTimeout: time.Hour})
	for i := range fleet {
		l.connect(fmt.Sprint("192.0.2.", max(i-fleet/2, 1))) // half of them share an address
	}
	for range fleet {
		Authenticated(l.next())
	}

	if s := l.Stats(); s.Displaced.Load()+s.Refused.Load() != 0 || s.Open.Load() != fleet {
		t.Errorf("got %d displaced, %d refused and %d open connections, want 0, 0 and %d",
			s.Displaced.Load(), s.Refused.Load(), s.Open.Load(), fleet)
	}
	if u := l.opt.Unauthenticated; u.used != 0 || u.count != 0 || len(u.sources) != 0 {
		t.Errorf("got %d bytes for %d connections of %d sources after all logins, want none", u.used, u.count, len(u.sources))
	}
}

func TestFewAddressesCannotKeepOthersOut(t *testing.T) {
	l := listenWithRoom(t, 10, Options{Proxy: &Proxy{Trusted: loopback, Required: true}, HandshakeTimeout: time.Hour})
	for i := range 90 {
		l.connect(fmt.Sprint("192.0.2.", 1+i/30))
	}

	l.connect("192.0.2.100")
	for clientOf(l.next().RemoteAddr()).String() != "192.0.2.100" {
	}
	if n := l.Stats().Displaced.Load(); n != 0 {
		t.Errorf("got %d displaced connections, want none", n)
	}
}

func TestSilentConnectionsTakeNoPlace(t *testing.T) {
	l := listenWithRoom(t, 1, Options{HandshakeTimeout: time.Hour})
	for range 10 {
		dial(t, l.Listener)
	}

	first := make([]byte, 1)
	if _, err := l.open("").Read(first); err != nil || first[0] != 'x' {
		t.Errorf("first admitted connection: got %q and error %v, want the one that has sent x", first, err)
	}
}

func TestIdleConnectionGivesWayToAWaitingOne(t *testing.T) {
	l := listenWithRoom(t, 1, Options{})
	first := l.open("")
	SetIdle(first, true)
	l.open("")
	if !isClosed(first) {
		t.Error("the idle connection is open, want it closed")
	}
}

func TestInputBeforeLoginIsBounded(t *testing.T) {
	l := listenWithRoom(t, 2, Options{})
	c := dial(t, l.Listener)
	go func() { _, _ = c.Write(make([]byte, 1<<20)) }() // fails when the server closes
	if n, err := io.CopyN(io.Discard, l.next(), 1<<20); !errors.Is(err, net.ErrClosed) {
		t.Errorf("read %d bytes with error %v, want net.ErrClosed", n, err)
	}
}

// sendLarge opens a connection that sends n bytes, and reads them at the server. The result gets the error.
func (l budgetListener) sendLarge(client string, n int64) (net.Conn, <-chan error) {
	l.t.Helper()
	c := dial(l.t, l.Listener)
	go func() {
		_, _ = io.WriteString(c, "PROXY TCP4 "+client+" 192.0.2.200 1 2\r\n"+strings.Repeat("x", int(n)))
	}()

	nc := l.next()
	read := make(chan error, 1)
	go func() {
		_, err := io.CopyN(io.Discard, nc, n)
		read <- err
	}()
	return nc, read
}

func TestLargeInputOfOneAddressKeepsNobodyOut(t *testing.T) {
	l := listenWithRoom(t, 200, Options{Proxy: &Proxy{Trusted: loopback, Required: true}, HandshakeTimeout: time.Hour})
	for range 150 {
		l.sendLarge("192.0.2.1", 64000)
	}
	wait.For(t, "the address has its share of large input", func() bool {
		u := l.opt.Unauthenticated
		u.mu.Lock()
		defer u.mu.Unlock()
		return u.large.used >= u.limit/8*3/4
	})

	for i := range 20 {
		nc, read := l.sendLarge(fmt.Sprint("192.0.2.", 2+i), 64000)
		if err := <-read; err != nil {
			t.Fatalf("large input of another address: got %v, want it read", err)
		}
		Authenticated(nc)
	}

	if n := l.Stats().Displaced.Load(); n != 0 {
		t.Errorf("got %d displaced connections, want none", n)
	}
}

func TestFleetWithLargeInputWaitsAndFinishes(t *testing.T) {
	l := listenWithRoom(t, 50, Options{Proxy: &Proxy{Trusted: loopback, Required: true}, HandshakeTimeout: time.Hour})
	var fleet sync.WaitGroup
	start := make(chan struct{})
	for i := range 20 { // together they need several times the room
		nc, read := l.sendLarge("192.0.2.1", 100_000)
		fleet.Go(func() {
			<-start
			if err := <-read; err != nil {
				t.Errorf("connection %d: got %v, want its input read", i, err)
			}
			Authenticated(nc)
		})
	}

	close(start)
	fleet.Wait()

	if u := l.opt.Unauthenticated; u.large.used != 0 || u.large.holders.Len() != 0 {
		t.Errorf("after all logins: got %d bytes of large input and %d holders, want none", u.large.used, u.large.holders.Len())
	}
}

func TestWaitForLargeInputEndsAtTheDeadline(t *testing.T) {
	l := listenWithRoom(t, 4, Options{Proxy: &Proxy{Trusted: loopback, Required: true}})
	if _, read := l.sendLarge("192.0.2.1", freeInput+2*inputStep); <-read != nil {
		t.Fatal("the first connection cannot fill the shared room")
	}

	nc, read := l.sendLarge("192.0.2.1", 2*freeInput)
	_ = nc.SetReadDeadline(time.Now().Add(50 * time.Millisecond))
	if err := <-read; !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("read without room: got %v, want a timeout", err)
	}
}

func TestCloseEndsHandshakesAndWaitingConnections(t *testing.T) {
	budget := NewBudget(0)
	l := listenWithRoom(t, 1, Options{Proxy: &Proxy{Trusted: loopback, Required: true}, Budgets: []*Budget{budget}}).Listener
	dial(t, l)
	dial(t, l) // still waits when the listener closes
	_ = l.Close()
	if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Accept after Close: %v", err)
	}
	if budget.Open() != 0 {
		t.Errorf("%d connections are left", budget.Open())
	}
}

// TestHandshakeTimeout checks that a client with an incomplete header is disconnected.
func TestHandshakeTimeout(t *testing.T) {
	refused := make(chan error, 8)
	l := listen(t, Options{
		Proxy:            &Proxy{Trusted: loopback, Required: true},
		HandshakeTimeout: 50 * time.Millisecond,
		OnError:          func(err error) { refused <- err },
	})

	c := dial(t, l)
	_, _ = io.WriteString(c, "PRO")
	if err := <-refused; !errors.Is(err, ErrHandshake) {
		t.Errorf("got %v, want ErrHandshake", err)
	}
	if _, err := c.Read(make([]byte, 1)); err == nil {
		t.Error("read succeeded after the handshake timeout")
	}
}
