package transport

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// chanListener is a net.Listener that is fed with connections.
type chanListener struct {
	addr  net.Addr
	ready chan net.Conn

	mu     sync.Mutex
	closed bool
	done   chan struct{}
}

func newChanListener(addr net.Addr, backlog int) *chanListener {
	return &chanListener{addr: addr, ready: make(chan net.Conn, backlog), done: make(chan struct{})}
}

var errBacklog = errors.New("transport: accept backlog is full")

// put enqueues a connection without blocking.
func (l *chanListener) put(c net.Conn) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return net.ErrClosed
	}
	select {
	case l.ready <- c:
		return nil
	default:
		return errBacklog
	}
}

// Accept implements net.Listener.
func (l *chanListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.ready:
		return c, nil
	case <-l.done:
		return nil, net.ErrClosed
	}
}

// Addr implements net.Listener.
func (l *chanListener) Addr() net.Addr { return l.addr }

// Close implements net.Listener.
func (l *chanListener) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.closed {
		return nil
	}
	l.closed = true
	close(l.done)

	for {
		select {
		case c := <-l.ready:
			_ = c.Close()
		default:
			return nil
		}
	}
}

// layer is the raft.StreamLayer of one group. It tracks all its connections, because the
// library closes only idle ones. It serves incoming connections itself, so its listener never yields one; see callee.go.
type layer struct {
	*chanListener
	mux   *Mux
	id    uint32
	epoch uint32
	trans *raft.NetworkTransport // runs on this layer and closes it

	requests chan raft.RPC // from peers to the group

	mu     sync.Mutex
	conns  map[*conn]struct{}
	fenced bool // takes no more connections
	closed bool
}

var _ raft.StreamLayer = (*layer)(nil)

var errFenced = errors.New("transport: the group has continued in a later epoch")

// conn removes itself from its layer when it is closed.
type conn struct {
	net.Conn
	layer *layer
}

func (c *conn) Close() error {
	c.layer.mu.Lock()
	delete(c.layer.conns, c)
	c.layer.mu.Unlock()
	return c.Conn.Close()
}

func (l *layer) track(c net.Conn) (*conn, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return nil, net.ErrClosed
	}
	if l.fenced {
		return nil, errFenced
	}
	t := &conn{Conn: c, layer: l}
	l.conns[t] = struct{}{}
	return t, nil
}

// take starts to serve an incoming connection.
func (l *layer) take(c *Conn) error {
	tracked, err := l.track(newCalleeConn(c.Conn, l.mux.cfg.Timeout))
	if err != nil {
		return err
	}
	go l.serve(tracked)
	return nil
}

// Dial implements raft.StreamLayer. addr is in the format of groupTransport.target.
func (l *layer) Dial(addr raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(l.mux.ctx, timeout)
	defer cancel()

	id, at := splitTarget(addr)
	if id != "" && id == l.mux.self().Raft {
		return l.dialSelf()
	}

	c, _, err := l.mux.Dial(ctx, at, Hello{Kind: KindGroup, Group: l.id, Epoch: l.epoch, To: id})
	if err != nil {
		return nil, err
	}
	return l.trackCaller(c)
}

// trackCaller takes over the dialing end of a connection.
func (l *layer) trackCaller(c net.Conn) (net.Conn, error) {
	caller := newCallerConn(c, l.mux.cfg.Timeout)
	t, err := l.track(caller)
	if err != nil {
		_ = caller.Close()
		return nil, err
	}
	return t, nil
}

// dialSelf connects the group to itself. A sole voter uses this to start its own election.
func (l *layer) dialSelf() (net.Conn, error) {
	here, there := net.Pipe()
	if err := l.take(&Conn{Conn: there}); err != nil {
		return nil, errors.Join(err, here.Close(), there.Close())
	}
	return l.trackCaller(here)
}

// Close implements net.Listener. It closes all of the group's connections and allows a new
// transport to be created.
func (l *layer) Close() error {
	l.mux.mu.Lock()
	if l.mux.groups[l.id] == l {
		delete(l.mux.groups, l.id)
	}
	l.mux.mu.Unlock()

	l.mu.Lock()
	l.closed = true
	l.mu.Unlock()
	l.disconnect()
	return l.chanListener.Close()
}

// fence closes the group's connections and refuses new ones.
func (l *layer) fence() {
	l.mu.Lock()
	l.fenced = true
	l.mu.Unlock()
	l.disconnect()
}

func (l *layer) disconnect() {
	l.mu.Lock()
	open := make([]*conn, 0, len(l.conns))
	for c := range l.conns {
		open = append(open, c)
	}
	l.mu.Unlock()
	for _, c := range open {
		_ = c.Close()
	}
}
