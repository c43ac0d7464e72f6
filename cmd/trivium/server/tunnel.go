package server

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/protocols/listener"
)

// The management API runs on the leader. Other nodes tunnel their HTTP clients to it
// over the cluster connection.

const (
	// maxTunnelDials limits concurrent tunnel handshakes, so that a new leader is not
	// flooded by all clients of the cluster at once.
	maxTunnelDials = 64
	// tunnelReplyTimeout limits the wait for the leader to accept or reject a tunnel.
	tunnelReplyTimeout = 5 * time.Second
)

// The leader answers a tunnel request with one of these bytes.
const (
	tunnelAccepted = 1
	tunnelRejected = 0
)

// dialLimiter is a semaphore with maxTunnelDials slots.
type dialLimiter chan struct{}

func newDialLimiter() dialLimiter { return make(dialLimiter, maxTunnelDials) }

// dial calls connect once a slot is free.
func (l dialLimiter) dial(ctx context.Context, connect func() (net.Conn, error)) (net.Conn, error) {
	select {
	case l <- struct{}{}:
		defer func() { <-l }()
		return connect()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// tunnel opens a connection to the leader on behalf of the local HTTP client c.
func (n *process) tunnel(ctx context.Context, c net.Conn) (net.Conn, error) {
	peer := listener.PeerOf(c)
	peer.Node = n.replicas.ID()
	meta, err := peer.Append(nil)
	if err != nil {
		return nil, err
	}
	return n.dials.dial(ctx, func() (net.Conn, error) { return n.dialLeader(ctx, meta) })
}

// dialLeader opens a tunnel and waits for the leader to accept it.
func (n *process) dialLeader(ctx context.Context, meta []byte) (net.Conn, error) {
	t, err := n.replicas.DialTunnel(ctx, meta)
	if err != nil {
		return nil, err
	}
	reply := []byte{tunnelRejected}
	err = t.SetReadDeadline(time.Now().Add(tunnelReplyTimeout))
	if err == nil {
		_, err = io.ReadFull(t, reply)
	}
	if err == nil && reply[0] != tunnelAccepted {
		err = errors.New("the remote node is not the leader")
	}
	if err == nil {
		err = t.SetReadDeadline(time.Time{})
	}
	if err != nil {
		_ = t.Close()
		return nil, err
	}
	return t, nil
}

// acceptTunnels serves the HTTP connections that other nodes tunnel to this one, until the
// replicas close.
func (n *process) acceptTunnels() {
	web := newChanListener(n.address("http"))
	defer web.Close()
	var handlers sync.WaitGroup
	defer handlers.Wait()
	handlers.Go(func() { _ = n.http.Serve(web) }) // returns when the HTTP server shuts down
	for {
		c, meta, err := n.replicas.AcceptTunnel()
		if err != nil {
			return // closed
		}
		handlers.Go(func() {
			if err := n.admitTunnel(c, meta, web); err != nil {
				n.log.Debug().Err(err).Msg("rejected an HTTP connection tunneled from another node")
				_ = c.SetWriteDeadline(time.Now().Add(time.Second))
				_, _ = c.Write([]byte{tunnelRejected})
				_ = c.Close()
			}
		})
	}
}

// address returns this node's listen address for a protocol, or a zero address.
func (n *process) address(protocol string) net.Addr {
	for _, f := range n.bound {
		if f.Protocol == protocol {
			return f.l.Addr()
		}
	}
	return &net.TCPAddr{}
}

// admitTunnel confirms a tunneled connection and passes it to the HTTP server. If it
// returns an error, the caller must reject and close the connection.
func (n *process) admitTunnel(c net.Conn, meta []byte, web *chanListener) error {
	peer, err := listener.ReadPeer(meta)
	if err != nil {
		return err
	}
	if n.leader.get() == nil {
		return errors.New("this node is not the leader")
	}
	if err := c.SetWriteDeadline(time.Now().Add(time.Second)); err != nil {
		return err
	}
	if _, err := c.Write([]byte{tunnelAccepted}); err != nil {
		_ = c.Close()
		return nil
	}
	if err := c.SetWriteDeadline(time.Time{}); err != nil {
		_ = c.Close()
		return nil
	}
	conn, err := n.binder.tunnel("http", &n.tunneled).Admit(c, peer)
	if err != nil || !web.put(conn) {
		_ = c.Close() // already confirmed, so the client has to reconnect
	}
	return nil
}

// chanListener is a net.Listener whose connections are supplied through put.
type chanListener struct {
	addr  net.Addr
	conns chan net.Conn
	done  chan struct{}
	once  sync.Once
}

func newChanListener(addr net.Addr) *chanListener {
	return &chanListener{addr: addr, conns: make(chan net.Conn), done: make(chan struct{})}
}

// put passes c to Accept. It returns false if the listener is closed.
func (q *chanListener) put(c net.Conn) bool {
	select {
	case q.conns <- c:
		return true
	case <-q.done:
		return false
	}
}

// Accept implements net.Listener.
func (q *chanListener) Accept() (net.Conn, error) {
	select {
	case c := <-q.conns:
		return c, nil
	case <-q.done:
		return nil, net.ErrClosed
	}
}

// Addr returns the address of the node's real listener.
func (q *chanListener) Addr() net.Addr { return q.addr }

// Close implements net.Listener. Idempotent.
func (q *chanListener) Close() error {
	q.once.Do(func() { close(q.done) })
	return nil
}
