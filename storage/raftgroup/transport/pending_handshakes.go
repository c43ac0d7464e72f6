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
func (n *pendingHandshakes) add(c net.Conn) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed {
		return false
	}
	if len(n.all) >= n.max {
		oldest := n.silent.Front()
		if oldest == nil {
			return false
		}
		gone := n.silent.Remove(oldest).(net.Conn)
		delete(n.all, gone)
		_ = socketOf(gone).Close() // skip the TLS close_notify, which could block
	}
	n.all[c] = n.silent.PushBack(c)
	return true
}

// authenticated exempts a connection from eviction. It returns net.ErrClosed if the
// connection was already evicted.
func (n *pendingHandshakes) authenticated(c net.Conn) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	e, ok := n.all[c]
	if !ok {
		return net.ErrClosed
	}
	if e != nil {
		n.silent.Remove(e)
		n.all[c] = nil
	}
	return nil
}

// remove unregisters a connection.
func (n *pendingHandshakes) remove(c net.Conn) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if e := n.all[c]; e != nil {
		n.silent.Remove(e)
	}
	delete(n.all, c)
}

// close closes all pending connections and rejects new ones.
func (n *pendingHandshakes) close() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.closed = true
	for c := range n.all {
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
