package cluster

import (
	"crypto/tls"
	"net"
	"sync"
	"testing"

	"github.com/trivium-mq/trivium/metasvc/transport"
)

// TestHandshakeLimiter checks that handshakes blocked on a peer hold no limiter slot and
// that all slots are eventually released.
func TestHandshakeLimiter(t *testing.T) {
	ours := newAuthority(t)
	a, b := startNode(t, "1", ours.change), startNode(t, "2", ours.change)
	know(t, a, b)
	for _, begin := range [][]byte{nil, {22}, {22, 3, 1, 1, 0, 1}, []byte("GET / HTTP/1.1\r\n\r\n")} {
		c, err := net.Dial("tcp", b.Self().Address)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if _, err := c.Write(begin); err != nil {
			t.Fatal(err)
		}
	}
	half, err := net.Dial("tcp", b.Self().Address)
	if err != nil {
		t.Fatal(err)
	}
	defer half.Close()
	var work sync.WaitGroup
	for range 40 {
		work.Go(func() {
			c, _, err := a.mux.Dial(t.Context(), b.Self().Address, transport.Hello{Kind: transport.KindRPC})
			if err != nil {
				t.Error(err)
				return
			}
			_ = c.Close()
		})
	}
	stranger := tls.Client(half, &tls.Config{InsecureSkipVerify: true})
	if err := stranger.Handshake(); err == nil { // TLS 1.3 reports the rejection on the first read
		_, err = stranger.Read(make([]byte, 1))
		if err == nil {
			t.Error("a client without a certificate was accepted")
		}
	}
	work.Wait()
	for name, places := range map[string]shakes{"the dialing node": a.keys.outgoing, "the accepting node": b.keys.incoming} {
		until(t, name+" releases all handshake slots", func() bool { return len(places) == 0 })
	}
}

// TestHandshakeReleasesSlotOnClose checks that a slot is released whether it was
// acquired before or after Close.
func TestHandshakeReleasesSlotOnClose(t *testing.T) {
	places := make(shakes, 1)
	here, there := net.Pipe()
	defer there.Close()
	s := &shaking{Conn: here, places: places}
	s.compute()
	s.rest()
	s.rest()
	s.compute()
	if err := s.Close(); err != nil || len(places) != 0 {
		t.Errorf("Close() = %v with %d slots held, want nil and 0", err, len(places))
	}
	s.compute() // as if it had been waiting for a slot during Close
	if len(places) != 0 {
		t.Error("a slot is held after Close")
	}
}

// TestTunnelDialLimitIsPerNode checks that dials over the limit wait without delaying
// dials to other nodes.
func TestTunnelDialLimitIsPerNode(t *testing.T) {
	all := newTunnels()
	var ends []func()
	for range maxTunnelDials {
		end, err := all.begin(t.Context(), "1")
		if err != nil {
			t.Fatal(err)
		}
		ends = append(ends, end)
	}
	other, err := all.begin(t.Context(), "2")
	if err != nil {
		t.Fatal(err)
	}
	other()
	next := make(chan func())
	go func() {
		end, err := all.begin(t.Context(), "1")
		if err != nil {
			t.Error(err)
		}
		next <- end
	}()
	select {
	case <-next:
		t.Error("a dial over the limit did not wait")
	default:
	}
	for _, end := range ends {
		end()
	}
	(<-next)()
}
