// Package link provides a TCP proxy between two brokers or nodes, on which a test causes faults.
package link

import (
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
)

// A Link forwards the connections to its address. It is safe for concurrent use.
type Link struct {
	Address string       // host:port
	Rate    atomic.Int64 // bytes a second in each direction of a connection; 0 is no limit

	listener net.Listener // only the test's goroutine uses it

	mu      sync.Mutex
	server  string
	pairs   []*pair
	refuses bool
	passes  chan struct{} // closed, except between Swallow and Repair
}

// pair is a connection that a link has accepted, together with the link's own connection to the server.
type pair struct {
	client, server *net.TCPConn
	isLost         atomic.Bool  // set by Swallow and CutClients; neither data nor a close is forwarded
	reads          atomic.Int64 // from the client
}

// Start returns a link that ends with the test. It leads nowhere until ForwardTo is called.
func Start(t *testing.T) *Link {
	address, err := ports.Reserve()
	harness.Must(t, err)
	return StartAt(t, address)
}

// StartAt is Start for a link that listens at the given address.
func StartAt(t *testing.T, address string) *Link {
	l := &Link{Address: address, passes: make(chan struct{})}
	close(l.passes)

	l.Restart(t)
	t.Cleanup(l.Kill)
	return l
}

// Kill closes the link's port and its connections, as the end of a proxy's process does.
func (l *Link) Kill() {
	_ = l.listener.Close()
	l.Cut(false)
	l.Repair()
}

// Restart opens the link's port after Kill.
func (l *Link) Restart(t *testing.T) {
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", l.Address)
	harness.Must(t, err)
	l.listener = listener

	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			go l.serve(client.(*net.TCPConn))
		}
	}()
}

// ForwardTo sets the address to which new connections go.
func (l *Link) ForwardTo(server string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.server = server
}

func (l *Link) serve(client *net.TCPConn) {
	l.mu.Lock()
	passes := l.passes
	l.mu.Unlock()
	<-passes // as if the SYN were repeated until it arrives

	l.mu.Lock()
	defer l.mu.Unlock()
	if l.refuses {
		_ = client.Close()
		return
	}
	server, err := net.Dial("tcp", l.server)
	if err != nil {
		_ = client.Close()
		return
	}

	p := &pair{client: client, server: server.(*net.TCPConn)}
	l.pairs = append(l.pairs, p)
	go l.carry(p, p.client, p.server)
	go l.carry(p, p.server, p.client)
}

// carry forwards one direction of a pair.
func (l *Link) carry(p *pair, from, to *net.TCPConn) {
	const held, chunk = 64 << 10, 4 << 10
	_ = from.SetReadBuffer(held) // Keep the buffer small, or the link would accept a whole message at once.

	buffer := make([]byte, chunk)
	var due time.Time
	for {
		n, err := from.Read(buffer)
		if p.isLost.Load() {
			if err != nil {
				return
			}
			continue
		}

		if from == p.client {
			p.reads.Add(1)
		}
		if err == nil {
			_, err = to.Write(buffer[:n])
		}
		if err != nil {
			_ = to.Close()
			return
		}

		if rate := l.Rate.Load(); rate > 0 {
			if earliest := time.Now().Add(-time.Second); due.Before(earliest) {
				due = earliest
			}
			due = due.Add(time.Duration(n) * time.Second / time.Duration(rate))
			<-time.After(time.Until(due))
		}
	}
}

// Cut ends all connections, with a FIN or a reset, and closes new ones until Repair.
func (l *Link) Cut(reset bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.refuses = true
	for _, p := range l.pairs {
		if reset {
			_ = p.client.SetLinger(0)
		}
		_ = p.client.Close()
		_ = p.server.Close()
	}
	l.pairs = nil
}

// CutClients ends the existing connections for their clients. The server notices only when cutServer is called.
func (l *Link) CutClients() (cutServer func()) {
	l.mu.Lock()
	defer l.mu.Unlock()

	lost := l.pairs
	for _, p := range lost {
		p.isLost.Store(true)
		_ = p.client.Close()
	}
	return func() {
		for _, p := range lost {
			_ = p.server.Close()
		}
	}
}

// Requests returns the most reads from the client of any connection that is not lost.
func (l *Link) Requests() (n int64) {
	l.mu.Lock()
	defer l.mu.Unlock()

	for _, p := range l.pairs {
		if !p.isLost.Load() {
			n = max(n, p.reads.Load())
		}
	}
	return n
}

// Swallow makes the link silently drop all traffic. The existing connections never recover, and new connections hang
// until Repair.
func (l *Link) Swallow() {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.passes = make(chan struct{})
	for _, p := range l.pairs {
		p.isLost.Store(true)
	}
}

// Repair lets new connections pass.
func (l *Link) Repair() {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.refuses = false
	select {
	case <-l.passes:
	default:
		close(l.passes)
	}
}
