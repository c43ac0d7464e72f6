package cluster

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/metasvc/transport"
)

const (
	// tunnelChunk is the number of tunnel bytes encrypted at a time.
	tunnelChunk = 16 << 10
	// maxTunnelDials limits concurrent tunnel dials to one node.
	maxTunnelDials = 16
	// lingerTime is how long a closed tunnel may take to flush its last bytes.
	lingerTime = 5 * time.Second
)

// DialTunnel opens a tunnel for client traffic to the node with the given Raft ID. The
// node receives meta, at most transport.MaxMeta bytes, with the connection. A rejection is
// a [*Refusal].
func (n *Node) DialTunnel(ctx context.Context, raftID string, meta []byte) (net.Conn, error) {
	addr, err := n.resolve(raftID)
	if err != nil {
		return nil, err
	}
	end, err := n.tunnels.begin(ctx, raftID)
	if err != nil {
		return nil, err
	}
	defer end()
	c, _, err := n.mux.Dial(ctx, addr, transport.Hello{Kind: transport.KindTunnel, To: raftID, Meta: meta})
	if err != nil {
		return nil, err
	}
	return n.tunnels.open(c)
}

// AcceptTunnel waits for the next tunnel opened with DialTunnel and returns it with its
// metadata. After Close it returns net.ErrClosed.
func (n *Node) AcceptTunnel() (net.Conn, []byte, error) {
	c, err := n.mux.Listener(transport.KindTunnel).Accept()
	if err != nil {
		return nil, nil, err
	}
	in := c.(*transport.Conn)
	t, err := n.tunnels.open(in.NetConn())
	return t, in.Hello.Meta, err
}

// tunnels tracks the open tunnels.
type tunnels struct {
	mu     sync.Mutex
	list   map[*tunnel]struct{}
	dials  map[string]chan struct{} // dial semaphores, by Raft ID
	closed bool
	work   sync.WaitGroup
}

func newTunnels() *tunnels {
	return &tunnels{list: map[*tunnel]struct{}{}, dials: map[string]chan struct{}{}}
}

// begin waits for a dial slot; the caller calls end when the dial finishes. The limit
// keeps a burst of clients from monopolizing the CPU. It is per node, so an unresponsive
// node does not delay dials to others.
func (all *tunnels) begin(ctx context.Context, raftID string) (end func(), err error) {
	all.mu.Lock()
	slots := all.dials[raftID]
	if slots == nil {
		if len(all.dials) > maxPeerStatuses {
			clear(all.dials) // drop entries of departed nodes
		}
		slots = make(chan struct{}, maxTunnelDials)
		all.dials[raftID] = slots
	}
	all.mu.Unlock()
	select {
	case slots <- struct{}{}:
		return func() { <-slots }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// open wraps a connection in a tunnel. It closes the connection on error.
func (all *tunnels) open(c net.Conn) (net.Conn, error) {
	t := &tunnel{Conn: c, all: all, done: make(chan struct{})}
	disableUserTimeout(t.socket())
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.closed {
		_ = c.Close()
		return nil, net.ErrClosed
	}
	all.list[t] = struct{}{}
	if _, secured := c.(*tls.Conn); secured {
		var out net.Conn
		t.pipe, out = net.Pipe()
		all.work.Go(func() { t.carry(out) })
	}
	return t, nil
}

// close closes all tunnels and waits for their goroutines.
func (all *tunnels) close() {
	all.mu.Lock()
	all.closed = true
	list := make([]*tunnel, 0, len(all.list))
	for t := range all.list {
		list = append(list, t)
	}
	all.mu.Unlock()
	for _, t := range list {
		_ = t.Close()
		_ = t.socket().Close()
	}
	all.work.Wait()
}

// tunnel is one end of a tunnel. With TLS, writes go through a pipe so that a timed-out
// Write can be resumed as on a socket, which tls.Conn does not allow.
type tunnel struct {
	net.Conn // a socket, or a TLS connection
	all      *tunnels
	pipe     net.Conn      // nil without TLS
	half     atomic.Bool   // CloseWrite
	done     chan struct{} // closed by Close
	once     sync.Once
}

// carry copies the pipe to the TLS connection and then closes the connection.
func (t *tunnel) carry(out net.Conn) {
	_, err := io.CopyBuffer(struct{ io.Writer }{t.Conn}, struct{ io.Reader }{out}, make([]byte, tunnelChunk))
	_ = out.Close() // fail any further writes
	if err == nil && t.half.Load() && t.Conn.(*tls.Conn).CloseWrite() == nil {
		<-t.done // reads continue until Close
	}
	_ = t.Conn.Close()
}

func (t *tunnel) socket() net.Conn {
	c := t.Conn
	for {
		below, ok := c.(interface{ NetConn() net.Conn })
		if !ok {
			return c
		}
		c = below.NetConn()
	}
}

// Write implements net.Conn.
func (t *tunnel) Write(b []byte) (int, error) {
	if t.pipe != nil {
		return t.pipe.Write(b)
	}
	return t.Conn.Write(b)
}

// SetWriteDeadline implements net.Conn.
func (t *tunnel) SetWriteDeadline(at time.Time) error {
	if t.pipe != nil {
		return t.pipe.SetWriteDeadline(at)
	}
	return t.Conn.SetWriteDeadline(at)
}

// SetDeadline implements net.Conn.
func (t *tunnel) SetDeadline(at time.Time) error {
	if err := t.SetWriteDeadline(at); err != nil {
		return err
	}
	return t.Conn.SetReadDeadline(at)
}

// CloseWrite half-closes the tunnel: the peer reads the remaining data and then io.EOF.
func (t *tunnel) CloseWrite() error {
	if t.pipe != nil {
		t.half.Store(true)
		return t.pipe.Close()
	}
	half, ok := t.Conn.(interface{ CloseWrite() error })
	if !ok {
		return errors.ErrUnsupported
	}
	return half.CloseWrite()
}

// Close implements net.Conn. Data already written is still sent, for up to lingerTime.
func (t *tunnel) Close() error {
	err := net.ErrClosed
	t.once.Do(func() {
		t.all.mu.Lock()
		delete(t.all.list, t)
		t.all.mu.Unlock()
		defer close(t.done)
		if t.pipe == nil {
			err = t.Conn.Close()
			return
		}
		_ = t.Conn.SetReadDeadline(time.Unix(1, 0))
		_ = t.socket().SetWriteDeadline(time.Now().Add(lingerTime))
		err = t.pipe.Close() // carry closes the connection
	})
	return err
}
