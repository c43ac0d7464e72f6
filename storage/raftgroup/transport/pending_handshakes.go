package transport

import (
	"container/list"
	"net"
	"sync"
)

// maxPendingHandshakes limits the connections that have not completed their hello.
const maxPendingHandshakes = 1024

// pendingHandshakes tracks the connections that have not completed their hello. Anyone who
// can reach the port can open them, so at the limit the oldest unauthenticated one is
// evicted. Real nodes authenticate within milliseconds.
type pendingHandshakes struct {
	mu     sync.Mutex
	max    int
	closed bool
	all    map[net.Conn]*list.Element // nil for authenticated connections
	silent list.List                  // unauthenticated net.Conn values, oldest first
}

func newPendingHandshakes(limit int) *pendingHandshakes {
	return &pendingHandshakes{max: limit, all: map[net.Conn]*list.Element{}}
}

// add registers a connection, evicting and closing another if needed. It returns false if
// none can be evicted or the set is closed.
func (p *pendingHandshakes) add(c net.Conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.closed {
		return false
	}
	if len(p.all) >= p.max {
		oldest := p.silent.Front()
		if oldest == nil {
			return false
		}
		gone := p.silent.Remove(oldest).(net.Conn)
		delete(p.all, gone)
		_ = socketOf(gone).Close() // skip the TLS close_notify, which could block
	}
	p.all[c] = p.silent.PushBack(c)
	return true
}

// authenticated exempts a connection from eviction. It returns net.ErrClosed if the
// connection was already evicted.
func (p *pendingHandshakes) authenticated(c net.Conn) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	e, ok := p.all[c]
	if !ok {
		return net.ErrClosed
	}
	if e != nil {
		p.silent.Remove(e)
		p.all[c] = nil
	}
	return nil
}

// remove unregisters a connection.
func (p *pendingHandshakes) remove(c net.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if e := p.all[c]; e != nil {
		p.silent.Remove(e)
	}
	delete(p.all, c)
}

// close closes all pending connections and rejects new ones.
func (p *pendingHandshakes) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	for c := range p.all {
		_ = c.Close()
	}
}

// socketOf returns the socket beneath a TLS connection.
func socketOf(c net.Conn) net.Conn {
	if t, ok := c.(interface{ NetConn() net.Conn }); ok {
		return t.NetConn()
	}
	return c
}
