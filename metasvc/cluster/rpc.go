package cluster

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	grpcpeer "google.golang.org/grpc/peer"

	"github.com/trivium-mq/trivium/metasvc/cluster/clusterpb"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
)

const (
	maxMessage = 1 << 20 // bytes
	maxStreams = 64      // concurrent calls per connection
)

// handshakeCredentials exposes the identity from a connection's hello to gRPC.
type handshakeCredentials struct{}

type caller struct{ hello transport.Hello }

func (caller) AuthType() string { return "hello" }

// callee is the AuthInfo of the dialing side.
type callee struct{ rpc.Meter }

func (callee) AuthType() string { return "hello" }

func (handshakeCredentials) ClientHandshake(_ context.Context, _ string, c net.Conn) (net.Conn, credentials.AuthInfo, error) {
	meter, ok := c.(rpc.Meter)
	if !ok {
		return nil, nil, errors.New("cluster: connection is not watched")
	}
	return c, callee{meter}, nil
}

func (handshakeCredentials) ServerHandshake(c net.Conn) (net.Conn, credentials.AuthInfo, error) {
	in, ok := c.(*transport.Conn)
	if !ok {
		return nil, nil, errors.New("cluster: connection has no hello")
	}

	watched := newWatchedConn(c)
	go watched.watch(listenerPatience, func() bool { return true })
	return watched, caller{in.Hello}, nil
}

func (handshakeCredentials) Info() credentials.ProtocolInfo {
	return credentials.ProtocolInfo{SecurityProtocol: "hello"}
}
func (handshakeCredentials) Clone() credentials.TransportCredentials { return handshakeCredentials{} }
func (handshakeCredentials) OverrideServerName(string) error         { return nil }

// callerOf returns the identity of an RPC's caller.
func callerOf(ctx context.Context) (Identity, error) {
	if p, ok := grpcpeer.FromContext(ctx); ok {
		if c, ok := p.AuthInfo.(caller); ok {
			return c.hello.From, nil
		}
	}
	return Identity{}, errors.New("cluster: no peer identity in RPC context")
}

// rpcServer is a running gRPC server.
type rpcServer struct {
	grpc *grpc.Server
	done chan struct{}
}

// service implements clusterpb.NodeServer.
type service struct{ *Manager }

func serveRPC(n *Manager, l net.Listener) *rpcServer {
	return serveGRPC(l, maxMessage, &clusterpb.Node_ServiceDesc, service{n}, grpc.MaxConcurrentStreams(maxStreams))
}

// serveGRPC serves a service on a listener, with messages of at most limit bytes.
func serveGRPC(l net.Listener, limit int, desc *grpc.ServiceDesc, impl any, more ...grpc.ServerOption) *rpcServer {
	s := &rpcServer{
		done: make(chan struct{}),
		grpc: grpc.NewServer(append([]grpc.ServerOption{
			grpc.Creds(handshakeCredentials{}), grpc.MaxRecvMsgSize(limit), grpc.MaxSendMsgSize(limit),
			grpc.MaxHeaderListSize(16 << 10), grpc.ConnectionTimeout(5 * time.Second), grpc.WaitForHandlers(true),
			grpc.KeepaliveParams(keepalive.ServerParameters{Time: math.MaxInt64}), // off; see pingInterval
		}, more...)...),
	}
	s.grpc.RegisterService(desc, impl)
	go func() {
		defer close(s.done)
		_ = s.grpc.Serve(l) // until close
	}()
	return s
}

// clusterCaller is like callerOf, but refuses a caller that names another cluster or none.
func (mgr *Manager) clusterCaller(ctx context.Context) (Identity, error) {
	from, err := callerOf(ctx)
	if cluster := mgr.Self().Cluster; err == nil && (cluster == "" || from.Cluster != cluster) {
		err = errors.New("cluster: caller is not in this cluster")
	}
	return from, err
}

// memberCaller is like clusterCaller, but also refuses a caller that the local catalog does
// not list.
func (mgr *Manager) memberCaller(ctx context.Context) (Identity, error) {
	from, err := mgr.clusterCaller(ctx)
	if err == nil && !mgr.knows(from) {
		err = errNotMember(from)
	}
	return from, err
}

func encodeRefusal(err error) *clusterpb.Refusal {
	r := asRefusal(err)
	return &clusterpb.Refusal{Code: uint32(r.Code), Reason: []byte(r.Reason)}
}

func decodeRefusal(r *clusterpb.Refusal, from string) *Refusal {
	return &Refusal{Code: transport.Code(r.Code), Reason: string(r.Reason), From: from}
}

func (s *rpcServer) close() {
	s.grpc.Stop()
	<-s.done
}

// links is a pool of gRPC connections to other nodes, of one kind.
type links struct {
	dial   dialFunc
	open   func(net.Conn) (*grpc.ClientConn, error)
	mu     sync.Mutex
	list   map[string]*link // by Raft ID
	closed bool
}

// link is one connection. It does not reconnect.
type link struct {
	who     Identity
	address string
	conn    *grpc.ClientConn
}

// hasEnded reports whether the connection has failed or was closed.
func (k *link) hasEnded() bool {
	state := k.conn.GetState()
	return state != connectivity.Ready && state != connectivity.Connecting
}

// dialFunc connects to a node and returns its identity.
type dialFunc func(ctx context.Context, raftID, address string) (net.Conn, Identity, error)

// dialRPC is the dialFunc of cluster RPCs.
func (mgr *Manager) dialRPC(ctx context.Context, raftID, address string) (net.Conn, Identity, error) {
	return mgr.mux.Dial(ctx, address, transport.Hello{Kind: transport.KindRPC, To: raftID})
}

func newLinks(dial dialFunc, open func(net.Conn) (*grpc.ClientConn, error)) *links {
	return &links{dial: dial, open: open, list: map[string]*link{}}
}

// call invokes a method on the node with the given Raft ID, or on any node at the address
// if raftID is empty. It returns the responder's identity. A refused connection yields a
// [*Refusal].
func call[Req, Reply any](ctx context.Context, n *Manager, raftID, address string,
	method func(clusterpb.NodeClient, context.Context, Req, ...grpc.CallOption) (*Reply, error), req Req) (*Reply, Identity, error) {
	k, err := n.links.get(ctx, raftID, address)
	if err != nil {
		return nil, Identity{}, err
	}

	reply, err := method(clusterpb.NewNodeClient(k.conn), ctx, req)
	if raftID == "" {
		_ = k.conn.Close()
	} else if err != nil && !errors.Is(ctx.Err(), context.Canceled) { // cancellation does not mean that the connection is broken
		n.links.forget(raftID, k)
	}
	if err != nil {
		return nil, k.who, fmt.Errorf("node %s: %w", k.who.Node, err)
	}
	return reply, k.who, nil
}

// get returns a connection. If raftID is empty, the caller owns it and must close it.
func (l *links) get(ctx context.Context, raftID, address string) (*link, error) {
	if k := l.known(raftID, address); k != nil {
		return k, nil
	}

	c, who, err := l.dial(ctx, raftID, address)
	if err != nil {
		return nil, err
	}
	if raftID != "" && who.Cluster == "" { // the peer has not joined, so a pooled connection would never register it
		_ = c.Close()
		return nil, &Refusal{Code: transport.CodeStarting, Reason: "the node has not joined a cluster yet"}
	}

	k := &link{who: who, address: address}
	if k.conn, err = l.open(c); err != nil {
		_ = c.Close()
		return nil, err
	}
	if raftID == "" {
		return k, nil
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	if l.closed {
		_ = k.conn.Close()
		return nil, ErrClosed
	}

	if old := l.list[raftID]; old != nil {
		if old.address == address && old.who.Boot == who.Boot { // a concurrent dial finished first
			_ = k.conn.Close()
			return old, nil
		}
		_ = old.conn.Close()
	}
	l.list[raftID] = k
	return k, nil
}

// known returns the existing connection to a node at an address, or nil.
func (l *links) known(raftID, address string) *link {
	l.mu.Lock()
	defer l.mu.Unlock()
	if k := l.list[raftID]; k != nil && k.address == address {
		return k
	}
	return nil
}

// newCaller creates a gRPC client for cluster RPCs on c.
func newCaller(c net.Conn) (*grpc.ClientConn, error) {
	return newClient(c, grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxMessage), grpc.MaxCallSendMsgSize(maxMessage)))
}

// newClient creates a gRPC client that uses c and never redials.
func newClient(c net.Conn, more ...grpc.DialOption) (*grpc.ClientConn, error) {
	once := make(chan net.Conn, 1)
	watched := newWatchedConn(c)
	once <- watched
	conn, err := grpc.NewClient("passthrough:///node", append(more,
		grpc.WithTransportCredentials(handshakeCredentials{}),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
			select {
			case c := <-once:
				return c, nil
			default:
				return nil, errors.New("connection closed")
			}
		}),
		grpc.WithIdleTimeout(0), grpc.WithDisableServiceConfig(), grpc.WithNoProxy(),
	)...)

	if err == nil {
		conn.Connect()
		go watched.watch(dialerPatience, func() bool { return ping(conn) })
	}
	return conn, err
}

// forget closes a connection that has failed.
func (l *links) forget(raftID string, k *link) {
	l.mu.Lock()
	if l.list[raftID] == k {
		delete(l.list, raftID)
	}
	l.mu.Unlock()
	_ = k.conn.Close()
}

// check closes a connection if it is no longer ready.
func (l *links) check(raftID string, k *link) {
	if k.conn.GetState() != connectivity.Ready {
		l.forget(raftID, k)
	}
}

// drop closes the connection to a node whose process has been replaced.
func (l *links) drop(raftID string) {
	l.mu.Lock()
	k := l.list[raftID]
	l.mu.Unlock()
	if k != nil {
		l.forget(raftID, k)
	}
}

func (l *links) close() {
	l.mu.Lock()
	l.closed = true
	list := l.list
	l.list = map[string]*link{}
	l.mu.Unlock()
	for _, k := range list {
		_ = k.conn.Close()
	}
}
