package cluster

import (
	"context"
	"net"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc"

	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/metasvc/cluster/clusterpb"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
)

// Brokers call each other over a dedicated gRPC connection, so that client traffic cannot delay Raft or cluster RPCs.
// It runs on a byte stream that a pathKeeper reroutes through another node if the direct link fails.
const (
	// maxBrokerStreams limits the concurrent calls from one node.
	maxBrokerStreams = 1 << 17
	// streamWindow is the flow-control window of one stream and connWindow that of the
	// connection, in bytes. Data that a stream has received but not read does not count
	// against connWindow, so a stalled stream does not block the others.
	streamWindow = 4 << 20
	connWindow   = 16 << 20
	// brokerBuffer is the size of a connection's read and write buffers, in bytes.
	brokerBuffer = 128 << 10
)

// brokerConns implements both ends of the connections between brokers.
type brokerConns struct {
	node    *Manager
	links   *links
	server  *rpcServer
	handler atomic.Pointer[grpc.StreamHandler]
	relayed sync.Map // the *pathKeeper values whose path has a relay

	// open is canceled by close. It is separate from the node's context, because connections must outlive Detach.
	open context.Context
	stop context.CancelFunc

	mu    sync.Mutex
	dials map[string]*brokerDial // dials in progress, by Raft ID
	work  sync.WaitGroup
}

// brokerDial is a dial in progress, shared by all its waiters.
type brokerDial struct {
	done chan struct{}
	link *link
	err  error
}

func newBrokerConns(n *Manager) *brokerConns {
	b := &brokerConns{node: n, dials: map[string]*brokerDial{}}
	b.open, b.stop = context.WithCancel(context.Background())
	b.links = newLinks(b.connect, func(c net.Conn) (*grpc.ClientConn, error) {
		return newClient(c, grpc.WithInitialWindowSize(streamWindow),
			grpc.WithInitialConnWindowSize(connWindow), grpc.WithDisableRetry(),
			grpc.WithReadBufferSize(brokerBuffer), grpc.WithWriteBufferSize(brokerBuffer),
			grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(rpc.MaxMessage), grpc.MaxCallSendMsgSize(rpc.MaxMessage)))
	})
	return b
}

// ServeBroker sets the handler of all calls that arrive on other members' BrokerConn.
// Their connections are refused until it is called.
func (mgr *Manager) ServeBroker(h grpc.StreamHandler) { mgr.brokers.handler.Store(&h) }

// BrokerConn returns a shared connection to the member with the given Raft ID, dialing if
// there is no working one. The connection does not reconnect, so the caller must ask again
// for each call, and must not close it. ctx limits only the wait for the dial.
func (mgr *Manager) BrokerConn(ctx context.Context, raftID string) (grpc.ClientConnInterface, error) {
	address, err := mgr.resolve(raftID)
	if err != nil {
		return nil, err
	}

	b := mgr.brokers
	if k := b.links.known(raftID, address); k != nil {
		if !k.hasEnded() {
			return k.conn, nil
		}
		b.links.forget(raftID, k)
	}

	d := b.dial(raftID, address)
	if d == nil {
		return nil, ErrClosed
	}

	select {
	case <-d.done:
	case <-ctx.Done():
		return nil, ctx.Err()
	}

	if d.err != nil {
		return nil, d.err
	}
	return d.link.conn, nil
}

// dial starts a dial unless one is in progress. It returns nil if the node is closing. The
// dial runs on its own goroutine, so that one waiter can give up without failing the
// others.
func (b *brokerConns) dial(raftID, address string) *brokerDial {
	b.mu.Lock()
	defer b.mu.Unlock()

	if d := b.dials[raftID]; d != nil || b.node.ctx.Err() != nil {
		return d
	}
	d := &brokerDial{done: make(chan struct{})}
	b.dials[raftID] = d
	b.work.Go(func() {
		defer close(d.done)
		d.link, d.err = b.links.get(b.node.ctx, raftID, address)
		b.mu.Lock()
		defer b.mu.Unlock()
		delete(b.dials, raftID)
	})
	return d
}

// accept passes each connection of one of the mux's listeners to its own goroutine, and closes
// the connection if the node closes before fn returns.
func (b *brokerConns) accept(l net.Listener, fn func(*transport.Conn)) {
	defer context.AfterFunc(b.open, func() { _ = l.Close() })()
	for {
		c, err := l.Accept()
		if err != nil {
			return
		}
		b.work.Go(func() {
			defer context.AfterFunc(b.open, func() { closeSocket(c) })()
			fn(c.(*transport.Conn))
		})
	}
}

func (b *brokerConns) serve(mux *transport.Mux) {
	l := newStreamListener(mux.Listener(transport.KindBroker))
	b.work.Go(func() { b.accept(l.Listener, l.take) })
	b.work.Go(func() { b.accept(mux.Listener(transport.KindTunnel), b.node.serveTunnel) })
	b.work.Go(func() { b.accept(mux.Listener(transport.KindIdle), b.node.idle.serve) })
	b.server = serveGRPC(l, rpc.MaxMessage, &clusterpb.Peer_ServiceDesc, peerService{b.node},
		grpc.UnknownServiceHandler(b.handle), grpc.MaxConcurrentStreams(maxBrokerStreams),
		grpc.InitialWindowSize(streamWindow), grpc.InitialConnWindowSize(connWindow),
		grpc.ReadBufferSize(brokerBuffer), grpc.WriteBufferSize(brokerBuffer))
}

// handle passes a member's call to the handler.
func (b *brokerConns) handle(srv any, s grpc.ServerStream) error {
	if method, _ := grpc.MethodFromServerStream(s); method == pingMethod {
		return s.SendMsg(&kernelpb.Empty{})
	}
	if _, err := b.node.memberCaller(s.Context()); err != nil { // it may have been removed since its hello
		return err
	}
	return (*b.handler.Load())(srv, s)
}

// close must be called after the node's context has ended.
func (b *brokerConns) close() {
	b.stop()
	b.links.close()
	b.server.close()
	b.mu.Lock() // no dial starts after this
	b.dials = map[string]*brokerDial{}
	b.mu.Unlock()
	b.work.Wait()
}
