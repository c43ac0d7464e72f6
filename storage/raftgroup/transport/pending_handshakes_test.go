package transport

import (
	"errors"
	"net"
	"testing"
)

// TestIdleConnectionsAreEvicted checks that connections that send no hello are evicted
// oldest first and cannot lock out a real peer.
func TestIdleConnectionsAreEvicted(t *testing.T) {
	a, b := startMux(t, nil), startMux(t, nil)
	const places = 8
	b.pending.mu.Lock()
	b.pending.max = places
	b.pending.mu.Unlock()
	go func() {
		for {
			if c, err := b.Listener(KindRPC).Accept(); err != nil {
				return
			} else {
				_ = c.Close()
			}
		}
	}()

	var silent []net.Conn
	for range 3 * places {
		c, err := net.Dial("tcp", b.cfg.Advertise)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		silent = append(silent, c)
	}

	for range 2 {
		c, _, err := a.Dial(t.Context(), b.cfg.Advertise, Hello{Kind: KindRPC})
		if err != nil {
			t.Fatal(err)
		}
		_ = c.Close()
	}

	for _, c := range silent[:2*places] { // closed by eviction, not by a timeout
		if _, err := c.Read(make([]byte, 1)); err == nil {
			t.Error("Read on an evicted connection succeeded")
		}
	}

	if err := writeHello(silent[3*places-1], Hello{Kind: KindRPC}); err != nil {
		t.Fatal(err)
	}
	if _, err := readAnswer(silent[3*places-1]); err != nil {
		t.Errorf("handshake on the newest connection failed: %v", err)
	}
}

// TestAuthenticatedHandshakesAreNotEvicted checks that only unauthenticated connections
// are evicted and that an evicted connection gets an error.
func TestAuthenticatedHandshakesAreNotEvicted(t *testing.T) {
	p := newPendingHandshakes(2)
	conn := func() net.Conn {
		c, other := net.Pipe()
		t.Cleanup(func() { _ = errors.Join(c.Close(), other.Close()) })
		return c
	}

	a := conn()
	b := conn()
	c := conn()
	d := conn()
	if !p.add(a) || !p.add(b) || p.authenticated(a) != nil {
		t.Fatal("failed to admit two connections with a limit of two")
	}
	if !p.add(c) || !errors.Is(p.authenticated(b), net.ErrClosed) || p.authenticated(a) != nil {
		t.Error("want only the unauthenticated connection to be evicted")
	}
	if p.authenticated(c) != nil || p.add(d) {
		t.Error("an authenticated connection was evicted")
	}

	p.remove(b)
	p.remove(a)
	if !p.add(d) || p.silent.Len() != 1 || len(p.all) != 2 {
		t.Error("removing a connection did not free its slot")
	}

	p.close()
	if p.add(conn()) {
		t.Error("a connection was admitted after close")
	}
}
