package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"

	"github.com/trivium-mq/trivium/metasvc/transport"
)

// A node forwards its clients to the leader over a dedicated gRPC connection, so that
// client traffic cannot delay Raft or cluster RPCs. Each client has one stream; logins use
// a unary call.
const (
	clientService = "trivium.cluster.v1.Clients"
	methodClient  = "/" + clientService + "/Client"
	methodLogin   = "/" + clientService + "/Login"
)

const (
	// maxClientStreams limits the concurrent client streams and logins of one node.
	maxClientStreams = 1 << 17
	// clientWindow is the flow-control window of one stream and connWindow that of the
	// connection, in bytes. Data that a stream has received but not read does not count
	// against connWindow, so a stalled stream does not block the others.
	clientWindow = 512 << 10
	connWindow   = 8 << 20
)

// Stream carries ordered messages between the node that holds a client's socket and the
// leader. One goroutine may send while another receives. Messages are limited to
// MaxStreamMessage bytes.
type Stream interface {
	// Send blocks while the flow-control window is full. It does not retain b.
	Send(b []byte) error
	// Recv waits for the next message, which is valid until the next Recv. It returns
	// io.EOF when the leader has ended the stream cleanly.
	Recv() ([]byte, error)
	// Close aborts the stream at both ends and unblocks Send and Recv. It is idempotent.
	Close()
}

// smallMessage is the largest buffer that an idle stream keeps, in bytes.
const smallMessage = 4 << 10

// maxCallBytes limits a CallLogin request or response: 9 MiB of consumer group metadata
// plus framing.
const maxCallBytes = 9<<20 + 64<<10

// MaxStreamMessage is the maximum size of a Stream message, in bytes.
const MaxStreamMessage = maxMessage

// ClientServer serves clients that are connected to other nodes.
type ClientServer interface {
	// ServeClient serves one client of the node with Raft ID from. The stream ends when
	// ServeClient returns, cleanly if the error is nil.
	ServeClient(from string, s Stream) error
	// AnswerLogin handles a request sent with Node.CallLogin.
	AnswerLogin(ctx context.Context, from string, req []byte) ([]byte, error)
}

// OnClients sets the server for clients of other nodes. Their streams are refused until it
// is called.
func (n *Node) OnClients(s ClientServer) { n.clients.server.Store(&s) }

// OpenClient opens a stream for one local client to the node with the given Raft ID. ctx
// limits only the opening. The remote node sees the stream with its first message.
func (n *Node) OpenClient(ctx context.Context, raftID string) (Stream, error) {
	life, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, cancel)
	s := &outgoing{cancel: cancel}
	err := n.clients.with(ctx, raftID, func(c *grpc.ClientConn) (err error) {
		s.stream, err = c.NewStream(life, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, methodClient,
			grpc.MaxCallRecvMsgSize(maxMessage), grpc.MaxCallSendMsgSize(maxMessage))
		return err
	})
	if !stop() {
		err = errors.Join(err, ctx.Err())
	}
	if err != nil {
		cancel()
		return nil, err
	}
	return s, nil
}

// CallLogin sends a login request to the node with the given Raft ID.
func (n *Node) CallLogin(ctx context.Context, raftID string, req []byte) ([]byte, error) {
	var reply chunk
	err := n.clients.with(ctx, raftID, func(c *grpc.ClientConn) error {
		return c.Invoke(ctx, methodLogin, &chunk{b: req}, &reply)
	})
	return reply.b, err
}

// clients implements both ends of client forwarding.
type clients struct {
	node   *Node
	links  *links
	rpc    *rpcServer
	server atomic.Pointer[ClientServer]
	work   sync.WaitGroup // streams being served

	mu    sync.Mutex
	dials map[string]*clientDial // dials in progress, by Raft ID
}

// clientDial is a dial in progress, shared by all its waiters.
type clientDial struct {
	done chan struct{}
	link *link
	err  error
}

func newClients(n *Node) *clients {
	return &clients{node: n, dials: map[string]*clientDial{}, links: newLinks(n, transport.KindClient, func(c net.Conn) (*grpc.ClientConn, error) {
		return newClient(c, grpc.WithInitialWindowSize(clientWindow), grpc.WithInitialConnWindowSize(connWindow), grpc.WithDisableRetry(),
			grpc.WithDefaultCallOptions(grpc.ForceCodecV2(plain{}), grpc.MaxCallRecvMsgSize(maxCallBytes), grpc.MaxCallSendMsgSize(maxCallBytes)))
	})}
}

// with runs do on the connection to a node, and retries once on a new connection if the
// old one is broken.
func (c *clients) with(ctx context.Context, raftID string, do func(*grpc.ClientConn) error) error {
	for again := false; ; again = true {
		k, err := c.link(ctx, raftID)
		if err != nil {
			return err
		}
		if err = do(k.conn); err == nil {
			return nil
		}
		c.links.check(raftID, k)
		if again || status.Code(err) != codes.Unavailable || ctx.Err() != nil {
			return fmt.Errorf("node %s: %w", k.who.Node, err)
		}
	}
}

// link returns the connection to a node.
func (c *clients) link(ctx context.Context, raftID string) (*link, error) {
	address, err := c.node.resolve(raftID)
	if err != nil {
		return nil, err
	}
	if k := c.links.known(raftID, address); k != nil {
		return k, nil
	}
	d := c.dial(raftID, address)
	if d == nil {
		return nil, ErrClosed
	}
	select {
	case <-d.done:
		return d.link, d.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// dial starts a dial unless one is in progress. It returns nil if the node is closing. The
// dial runs on its own goroutine, so that one waiter can give up without failing the
// others.
func (c *clients) dial(raftID, address string) *clientDial {
	c.mu.Lock()
	defer c.mu.Unlock()
	if d := c.dials[raftID]; d != nil || c.node.ctx.Err() != nil {
		return d
	}
	d := &clientDial{done: make(chan struct{})}
	c.dials[raftID] = d
	go func() { // close waits for it
		defer close(d.done)
		d.link, d.err = c.links.get(c.node.ctx, raftID, address)
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.dials, raftID)
	}()
	return d
}

func (c *clients) serve(l net.Listener) {
	c.rpc = serveGRPC(l, c.node, maxCallBytes, &grpc.ServiceDesc{
		ServiceName: clientService,
		HandlerType: (*any)(nil),
		Methods:     []grpc.MethodDesc{{MethodName: "Login", Handler: c.answerLogin}},
		Streams: []grpc.StreamDesc{{StreamName: "Client", ServerStreams: true, ClientStreams: true, Handler: func(_ any, s grpc.ServerStream) error {
			return c.answerClient(s)
		}}},
	}, grpc.ForceServerCodecV2(plain{}), grpc.MaxConcurrentStreams(maxClientStreams),
		grpc.InitialWindowSize(clientWindow), grpc.InitialConnWindowSize(connWindow))
}

// served authorizes the caller and returns the ClientServer and the caller's Raft ID.
func (c *clients) served(ctx context.Context) (ClientServer, string, error) {
	from, err := callerOf(ctx)
	if err != nil {
		return nil, "", err
	}
	if from.Cluster == "" || from.Cluster != c.node.Self().Cluster || !c.node.knows(from) {
		return nil, "", errNotMember(from)
	}
	s := c.server.Load()
	if s == nil {
		return nil, "", status.Error(codes.Unavailable, "cluster: this node is not ready to serve forwarded clients")
	}
	return *s, from.Raft, nil
}

func (c *clients) answerLogin(_ any, ctx context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
	var req chunk
	if err := decode(&req); err != nil {
		return nil, err
	}
	s, from, err := c.served(ctx)
	if err != nil {
		return nil, err
	}
	b, err := s.AnswerLogin(ctx, from, req.b)
	return &chunk{b: b}, err
}

// answerClient returns when ServeClient returns or the stream is closed.
func (c *clients) answerClient(in grpc.ServerStream) error {
	server, from, err := c.served(in.Context())
	if err != nil {
		return err
	}
	s := &incoming{stream: in, closed: make(chan struct{})}
	done := make(chan error, 1)
	c.work.Go(func() { done <- server.ServeClient(from, s) })
	select {
	case err := <-done:
		return err
	case <-s.closed:
		return status.Error(codes.Aborted, "cluster: the stream was closed")
	}
}

func (c *clients) close() {
	c.mu.Lock()
	dials := maps.Clone(c.dials)
	c.mu.Unlock()
	for _, d := range dials {
		<-d.done
	}
	c.links.close()
	c.rpc.close()
	c.work.Wait()
}

// outgoing is the dialing end of a stream.
type outgoing struct {
	stream grpc.ClientStream
	cancel context.CancelFunc
	in     chunk
}

// Send implements Stream.
func (s *outgoing) Send(b []byte) error { return s.stream.SendMsg(&chunk{b: b}) }

// Recv implements Stream.
func (s *outgoing) Recv() ([]byte, error) {
	err := s.stream.RecvMsg(&s.in)
	return s.in.b, err
}

// Close implements Stream.
func (s *outgoing) Close() { s.cancel() }

// incoming is the serving end of a stream.
type incoming struct {
	stream grpc.ServerStream
	in     chunk
	once   sync.Once
	closed chan struct{}
}

// Send implements Stream.
func (s *incoming) Send(b []byte) error { return s.stream.SendMsg(&chunk{b: b}) }

// Recv implements Stream.
func (s *incoming) Recv() ([]byte, error) {
	err := s.stream.RecvMsg(&s.in)
	return s.in.b, err
}

// Close implements Stream by making the gRPC handler return.
func (s *incoming) Close() { s.once.Do(func() { close(s.closed) }) }

// plain is the gRPC codec for chunks. It copies them into pooled buffers.
type plain struct{}

func (plain) Name() string { return "trivium" }

func (plain) Marshal(v any) (mem.BufferSlice, error) {
	c, ok := v.(*chunk)
	if !ok {
		return nil, fmt.Errorf("cluster: unexpected message type %T", v)
	}
	return mem.BufferSlice{mem.Copy(c.b, mem.DefaultBufferPool())}, nil
}

func (plain) Unmarshal(data mem.BufferSlice, v any) error {
	c, ok := v.(*chunk)
	if !ok {
		return fmt.Errorf("cluster: unexpected message type %T", v)
	}
	if n := data.Len(); n <= smallMessage && cap(c.b) > smallMessage {
		c.b = nil // release the large buffer: the stream may now be idle for a long time
	}
	c.b = slices.Grow(c.b[:0], data.Len())[:data.Len()]
	data.CopyTo(c.b)
	return nil
}
