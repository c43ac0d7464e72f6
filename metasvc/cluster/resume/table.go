package resume

import (
	"maps"
	"net"
	"sync"
	"time"
)

// preambleTimeout is how long a dialer may take to name its stream.
const preambleTimeout = 15 * time.Second

// Table holds the streams that a listener has accepted. The zero value is ready to use. It is safe
// for concurrent use.
type Table struct {
	mu      sync.Mutex
	streams map[streamKey]*Conn
}

type streamKey struct {
	peer string
	id   uint64
}

// Accept takes over a connection from an authenticated peer and waits until it names its stream.
// It returns the stream if that is new. Otherwise it returns nil, after it has moved one of the
// peer's own streams to conn or closed conn.
func (t *Table) Accept(peer string, conn net.Conn) *Conn {
	timeout := time.AfterFunc(preambleTimeout, func() { abort(conn) })
	id, number, err := readPreamble(conn)
	timeout.Stop()

	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.streams, func(_ streamKey, c *Conn) bool { return c.ended() })
	key := streamKey{peer, id}
	switch c := t.streams[key]; {
	case err == nil && c == nil && number == 0:
		if t.streams == nil {
			t.streams = make(map[streamKey]*Conn)
		}
		t.streams[key] = &Conn{id: id, done: make(chan struct{}), path: newPath(conn, 0)}
		return t.streams[key]
	case err != nil || c == nil || !c.follow(conn, number):
		abort(conn)
	}
	return nil
}

func (c *Conn) ended() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err != nil
}

// follow moves the listener's end to conn, unless the dialer has left that path already.
func (c *Conn) follow(conn net.Conn, number uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err != nil || number <= c.path.number {
		return false
	}
	abort(c.path.conn)
	c.path = newPath(conn, number)
	c.flushSoon()
	return true
}
