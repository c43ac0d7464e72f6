package transport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// helloTimeout limits the time from connecting to the answer to the hello.
	helloTimeout = 5 * time.Second

	// rpcBacklog is the accept backlog of each listener.
	rpcBacklog = 64
)

// MuxConfig configures a Mux.
type MuxConfig struct {
	// Listener accepts connections; with TLS it is a TLS listener. The Mux
	// closes it.
	Listener net.Listener

	// Advertise is the address that peers reach this node at.
	Advertise string

	// Dial connects to a peer, with TLS if it is configured. The default is plain TCP.
	Dial func(ctx context.Context, address string) (net.Conn, error)

	// Self returns this node's identity and is called for each connection. Nil sends an
	// empty identity.
	Self func() Identity

	// Admit checks an incoming connection and its hello. An error is sent as the answer,
	// with its code if it is a [*Refusal]. ctx ends with the hello timeout. Nil admits
	// every connection.
	Admit func(ctx context.Context, c net.Conn, h Hello) error

	// Verify checks the identity of the peer that answered a hello, whether or not it
	// refused. An error closes the connection. Nil trusts every peer.
	Verify func(ctx context.Context, c net.Conn, h Hello, who Identity, refused *Refusal) error

	// Resolve returns the current address for a Raft ID. If it is nil or fails, the
	// address in the group's configuration is used.
	Resolve func(raftID string) (string, error)

	// AckObserver is notified of peers' acknowledgments and votes. It may be nil.
	AckObserver AckObserver

	// Timeout is how long a Raft call to a peer may make no progress; default 10 s. All nodes must use the same value.
	Timeout time.Duration

	Logger zerolog.Logger
}

// Mux multiplexes all traffic between nodes over one port. It runs the Raft transports and
// passes other connection kinds to their listeners.
type Mux struct {
	cfg     MuxConfig
	work    sync.WaitGroup
	pending *pendingHandshakes
	kinds   map[Kind]*chanListener
	cancel  context.CancelFunc
	ctx     context.Context

	mu     sync.Mutex
	groups map[uint32]*layer
	epochs map[uint32]uint32 // by group; see Fence
	closed bool
}

// ErrClosed is returned after Close.
var ErrClosed = errors.New("transport: closed")

// NewMux starts to accept connections.
func NewMux(cfg MuxConfig) *Mux {
	if cfg.Dial == nil {
		var d net.Dialer
		cfg.Dial = func(ctx context.Context, address string) (net.Conn, error) {
			return d.DialContext(ctx, "tcp", address)
		}
	}

	if cfg.Advertise == "" {
		cfg.Advertise = cfg.Listener.Addr().String()
	}
	if cfg.Timeout == 0 {
		cfg.Timeout = 10 * time.Second
	}

	m := &Mux{
		cfg:     cfg,
		pending: newPendingHandshakes(maxPendingHandshakes),
		kinds: map[Kind]*chanListener{
			KindRPC:    newChanListener(cfg.Listener.Addr(), rpcBacklog),
			KindBroker: newChanListener(cfg.Listener.Addr(), rpcBacklog),
			KindTunnel: newChanListener(cfg.Listener.Addr(), rpcBacklog),
			KindIdle:   newChanListener(cfg.Listener.Addr(), rpcBacklog),
		},
		groups: map[uint32]*layer{},
		epochs: map[uint32]uint32{},
	}

	m.ctx, m.cancel = context.WithCancel(context.Background())
	m.work.Go(m.accept)
	return m
}

// Listener returns the listener for a kind other than KindGroup. It yields [*Conn] values.
// Connections beyond the accept backlog are closed.
func (m *Mux) Listener(k Kind) net.Listener { return m.kinds[k] }

// Conn is an incoming connection and its hello.
type Conn struct {
	net.Conn
	Hello Hello
}

// NetConn returns the underlying socket or TLS connection.
func (c *Conn) NetConn() net.Conn { return c.Conn }

// Group returns a new transport for a group. The previous one must be closed. It connects
// only to transports of the same epoch.
//
// The transport has no heartbeat fast path. In hashicorp/raft that path can advance the
// term while the main loop appends entries of the old term, which are then stored with the
// new one.
func (m *Mux) Group(id, epoch uint32) (raft.Transport, error) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if m.closed {
		return nil, ErrClosed
	}
	if m.groups[id] != nil {
		return nil, fmt.Errorf("transport: group %d has a transport already", id)
	}

	l := &layer{
		chanListener: newChanListener(address(m.cfg.Advertise), 0),
		mux:          m,
		id:           id,
		epoch:        epoch,
		requests:     make(chan raft.RPC),
		conns:        map[*conn]struct{}{},
	}
	l.fenced = epoch < m.epochs[id]
	m.groups[id] = l
	l.trans = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Logger:                  hclog.NewNullLogger(), // Raft itself logs the relevant errors
		Stream:                  l,
		MaxPool:                 3,
		MaxRPCsInFlight:         distantAppends, // observedPipeline lowers it for a near peer
		Timeout:                 m.cfg.Timeout,
		MsgpackUseNewTimeFormat: true,
	})
	return &groupTransport{
		NetworkTransport: l.trans,
		requests:         l.requests,
		group:            id,
		resolve:          m.cfg.Resolve,
		observer:         m.cfg.AckObserver,
	}, nil
}

// Fence disconnects the current and all later transports of a group that belong to an epoch
// before the given one.
func (m *Mux) Fence(id, epoch uint32) {
	m.mu.Lock()
	m.epochs[id] = max(m.epochs[id], epoch)
	l := m.groups[id]
	m.mu.Unlock()
	if l != nil && l.epoch < epoch {
		l.fence()
	}
}

// Epochs returns the highest epoch that was passed to Fence for each group.
func (m *Mux) Epochs() map[uint32]uint32 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.epochs)
}

// address is an advertised net.Addr.
type address string

func (address) Network() string  { return "tcp" }
func (a address) String() string { return string(a) }

// accept takes connections until the listener is closed.
func (m *Mux) accept() {
	for {
		c, err := m.cfg.Listener.Accept()
		if err != nil {
			if m.ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
				return
			}
			m.cfg.Logger.Warn().Err(err).Msg("failed to accept a cluster connection; retrying")
			if !wakeup.Sleep(m.ctx, 50*time.Millisecond) { // most likely out of file descriptors
				return
			}
			continue
		}
		m.Serve(c)
	}
}

// Serve treats c like a connection from the listener. It does not block, and must not be called
// during or after Close.
func (m *Mux) Serve(c net.Conn) {
	if !m.pending.add(c) {
		_ = c.Close() // too many pending handshakes, or closing
		return
	}
	m.work.Go(func() { m.handle(c) })
}

// handle reads a connection's hello and dispatches it.
func (m *Mux) handle(c net.Conn) {
	err := m.assign(c)
	m.pending.remove(c)
	if err != nil {
		_ = c.Close()
		m.cfg.Logger.Debug().Err(err).Stringer("peer", c.RemoteAddr()).Msg("connection refused")
	}
}

func (m *Mux) assign(c net.Conn) error {
	ctx, cancel := context.WithTimeout(m.ctx, helloTimeout)
	defer cancel()

	if err := c.SetDeadline(time.Now().Add(helloTimeout)); err != nil {
		return err
	}
	if h, ok := c.(interface{ HandshakeContext(context.Context) error }); ok {
		if err := errors.Join(h.HandshakeContext(ctx), m.pending.authenticated(c)); err != nil {
			return err
		}
	}

	h, err := readHello(c)
	if err := errors.Join(err, m.pending.authenticated(c)); err != nil {
		return err
	}

	take, refused := m.handlerFor(h)
	if refused == nil && m.cfg.Admit != nil {
		refused = m.cfg.Admit(ctx, c, h)
	}
	if err := errors.Join(refused, writeAnswer(c, m.self(), refused), c.SetDeadline(time.Time{})); err != nil {
		return err
	}
	return take(&Conn{c, h})
}

// handlerFor returns the function that takes over connections with this hello.
func (m *Mux) handlerFor(h Hello) (func(*Conn) error, error) {
	if h.Kind == KindGroup {
		m.mu.Lock()
		l := m.groups[h.Group]
		m.mu.Unlock()
		if l == nil {
			return nil, &Refusal{Code: CodeNoGroup, Reason: fmt.Sprintf("group %d is not running on this node", h.Group)}
		}
		if l.epoch != h.Epoch {
			return nil, &Refusal{
				Code:   CodeNoGroup,
				Reason: fmt.Sprintf("group %d is in epoch %d on this node, not %d", h.Group, l.epoch, h.Epoch),
			}
		}
		return l.take, nil
	}

	l := m.kinds[h.Kind]
	if l == nil {
		return nil, &Refusal{Code: CodeOther, Reason: fmt.Sprintf("unknown connection kind %d", h.Kind)}
	}
	return func(c *Conn) error { return l.put(c) }, nil
}

func (m *Mux) self() Identity {
	if m.cfg.Self == nil {
		return Identity{}
	}
	return m.cfg.Self()
}

// Dial connects to a node, sends a hello with this node's identity and returns the peer's
// identity. If the peer refuses, the error is a [*Refusal] and the identity is still
// returned.
func (m *Mux) Dial(ctx context.Context, addr string, h Hello) (net.Conn, Identity, error) {
	return m.DialWith(ctx, m.cfg.Dial, addr, h)
}

// DialWith is like Dial, but connects with dial instead of MuxConfig.Dial.
func (m *Mux) DialWith(
	ctx context.Context,
	dial func(context.Context, string) (net.Conn, error),
	addr string,
	h Hello,
) (net.Conn, Identity, error) {
	ctx, cancel := context.WithTimeout(ctx, helloTimeout)
	defer cancel()
	defer context.AfterFunc(m.ctx, cancel)()

	c, err := dial(ctx, addr)
	if err != nil {
		return nil, Identity{}, err
	}

	stopInterrupt := context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Unix(1, 0)) })
	h.From = m.self()
	err = writeHello(c, h)
	var who Identity
	if err == nil {
		who, err = readAnswer(c)
	}
	if !stopInterrupt() {
		err = errors.Join(err, ctx.Err())
	} else if errors.Is(err, io.EOF) {
		err = fmt.Errorf("connection closed without an answer; the peer may require TLS: %w", err)
	}

	refused, _ := errors.AsType[*Refusal](err)
	if m.cfg.Verify != nil && (err == nil || refused != nil) {
		if bad := m.cfg.Verify(ctx, c, h, who, refused); bad != nil {
			err = bad // an unverified peer's refusal does not count
		}
	}
	if err != nil {
		_ = c.Close()
		return nil, who, fmt.Errorf("%s: %w", addr, err)
	}
	return c, who, nil
}

// Close closes the listener and all group transports and waits for the Mux's goroutines.
// Close the groups first.
func (m *Mux) Close() error {
	m.mu.Lock()
	if m.closed {
		m.mu.Unlock()
		return ErrClosed
	}

	m.closed = true
	layers := make([]*layer, 0, len(m.groups))
	for _, l := range m.groups {
		layers = append(layers, l)
	}
	m.mu.Unlock()

	m.cancel()
	err := m.cfg.Listener.Close()
	m.pending.close()
	for _, l := range layers {
		_ = l.trans.Close() // closes l
	}

	for _, l := range m.kinds {
		_ = l.Close()
	}
	m.work.Wait()
	if err != nil && !errors.Is(err, net.ErrClosed) {
		return fmt.Errorf("transport: %w", err)
	}
	return nil
}
