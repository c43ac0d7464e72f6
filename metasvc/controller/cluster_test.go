package controller

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/rs/zerolog"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
	"github.com/trivium-mq/trivium/storage/wal"
)

// testCluster runs catalogs and controllers on in-memory networks, in the fake time of synctest.
type testCluster struct {
	t     *testing.T
	nodes []*testNode

	mu sync.Mutex
	// afterCommit is called after a remote Commit has run. If it returns true, the response is lost.
	afterCommit func() bool
	links       map[[2]*testNode]linkFault // by caller and callee
}

// linkFault is what happens to the calls from one node to another.
type linkFault struct {
	cut   bool
	delay time.Duration // of the response
}

type testNode struct {
	*Client
	cluster     *testCluster
	id          string
	catalog     *metasvc.Catalog
	router      *rpc.Router
	transport   *raft.InmemTransport
	noCalls     atomic.Bool   // calls from and to the node fail
	portClosed  atomic.Bool   // the answer of Config.PortClosed
	crashedBoot atomic.Uint64 // the process for which Config.Crashed is true
	slow        atomic.Bool   // the answer of Config.Slow
	endedAs     atomic.Uint32 // last argument of OnEnded
	ownLease    time.Duration // Config.Lease of the next start

	onNextApply atomic.Pointer[func(*catalog.State)]
}

// newCluster returns once every node has a lease.
func newCluster(t *testing.T, size int) *testCluster {
	c := &testCluster{t: t, links: make(map[[2]*testNode]linkFault)}
	var servers []raftgroup.Server
	for i := range size {
		n := &testNode{cluster: c, id: fmt.Sprint("n", i)}
		_, n.transport = raft.NewInmemTransport(raft.ServerAddress(n.id))
		n.router = rpc.NewRouter(n.id, n)
		c.nodes, servers = append(c.nodes, n), append(servers, raftgroup.Server{ID: n.id, Address: n.id})
	}

	for _, n := range c.nodes {
		n.rejoin()
		n.openCatalog(servers)
	}

	for _, n := range c.nodes {
		n.start()
		t.Cleanup(func() { _ = n.Close(context.Background()) }) // it fails without a quorum
	}

	for _, n := range c.nodes {
		wait.For(c.t, n.id+" has a lease", n.HasLease)
	}
	return c
}

func (n *testNode) openCatalog(servers []raftgroup.Server) {
	t, fs := n.cluster.t, vfstest.NewMem()
	log, err := wal.Open(fs, "/wal", wal.Options{FileSize: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	n.catalog, err = metasvc.Open(metasvc.Config{
		WAL:       log,
		FS:        fs,
		Dir:       "/catalog",
		NodeID:    n.id,
		Bootstrap: servers,
		Logger:    zerolog.Nop(),
		Transport: func() (raft.Transport, error) { return n.transport, nil },
		OnApply: func(_, after *catalog.State, _ []catalog.Op) {
			if fn := n.onNextApply.Swap(nil); fn != nil {
				(*fn)(after)
			}
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = n.catalog.Close()
		_ = log.Close()
	})
}

func (n *testNode) start() {
	n.Client = New(Config{
		Catalog: n.catalog,
		Router:  n.router,
		Node:    n.id,
		Lease:   n.ownLease,
		Logger:  zerolog.Nop(),
		PortClosed: func(_ context.Context, id string) bool {
			return slices.ContainsFunc(n.cluster.nodes, func(peer *testNode) bool {
				return peer.id == id && peer.portClosed.Load()
			})
		},
		Boot: 1,
		Crashed: func(id string, boot uint64) bool {
			return slices.ContainsFunc(n.cluster.nodes, func(peer *testNode) bool {
				return peer.id == id && peer.crashedBoot.Load() == boot
			})
		},
		Slow:    n.slow.Load,
		OnEnded: func(id kernel.ProcessID) { n.endedAs.Store(uint32(id)) },
	})
}

// pass lets fake time pass.
func (c *testCluster) pass(d time.Duration) { <-time.After(d) }

func (c *testCluster) link(from, to *testNode) linkFault {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.links[[2]*testNode{from, to}]
}

func (c *testCluster) setLink(from, to *testNode, f linkFault) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.links[[2]*testNode{from, to}] = f
}

// roles waits for a reachable leader and returns it with the other nodes.
func (c *testCluster) roles() (leader *testNode, others []*testNode) {
	wait.For(c.t, "the catalog has a leader", func() bool {
		leader, others = nil, nil
		for _, n := range c.nodes {
			if n.catalog.Ready() == nil && !n.noCalls.Load() {
				leader = n
			} else {
				others = append(others, n)
			}
		}
		return leader != nil
	})
	return leader, others
}

func (c *testCluster) onCommit(fn func() (lose bool)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.afterCommit = fn
}

// stopReplication cuts the node's Raft traffic, but not its calls.
func (n *testNode) stopReplication() {
	n.transport.DisconnectAll()
	for _, peer := range n.cluster.nodes {
		peer.transport.Disconnect(n.transport.LocalAddr())
	}
}

func (n *testNode) isolate() {
	n.noCalls.Store(true)
	n.stopReplication()
}

func (n *testNode) rejoin() {
	n.noCalls.Store(false)
	for _, peer := range n.cluster.nodes {
		n.transport.Connect(peer.transport.LocalAddr(), peer.transport)
		peer.transport.Connect(n.transport.LocalAddr(), n.transport)
	}
}

// Locate implements rpc.Cluster. Like a real node, it also learns the leader without replication.
func (n *testNode) Locate(l kernel.Location) (node string, gone bool) {
	if state := n.catalog.State(); l.IsProcess() {
		node, _ = state.Process(l.Process)
		return node, state.ProcessEnded(l.Process)
	}
	for _, peer := range n.cluster.nodes {
		if peer.catalog.Ready() == nil && !peer.noCalls.Load() {
			return peer.id, false
		}
	}
	return "", false
}

func (*testNode) WillServe(kernel.Location) bool { return false }

// Changed implements rpc.Cluster.
func (n *testNode) Changed() <-chan struct{} {
	_, changed := n.catalog.Leadership()
	return changed
}

// Conn implements rpc.Cluster.
func (n *testNode) Conn(_ context.Context, id string) (grpc.ClientConnInterface, error) {
	for _, peer := range n.cluster.nodes {
		if peer.id == id && !n.noCalls.Load() && !peer.noCalls.Load() && !n.cluster.link(n, peer).cut {
			return testConn{to: peer, delay: n.cluster.link(n, peer).delay}, nil
		}
	}
	return nil, fmt.Errorf("no route to %s", id)
}

// testConn passes unary calls to another node's router.
type testConn struct {
	grpc.ClientConnInterface
	to    *testNode
	delay time.Duration
}

func (c testConn) Invoke(ctx context.Context, method string, req, reply any, _ ...grpc.CallOption) error {
	md, _ := metadata.FromOutgoingContext(ctx)
	ctx = grpc.NewContextWithServerTransportStream(metadata.NewIncomingContext(ctx, md), testMethod{name: method})

	err := c.to.router.Handle(nil, testStream{ctx: ctx, req: req.(proto.Message), reply: reply.(proto.Message)})
	if c.delay > 0 {
		select {
		case <-time.After(c.delay):
		case <-ctx.Done():
			return status.FromContextError(ctx.Err()).Err()
		}
	}

	c.to.cluster.mu.Lock()
	after := c.to.cluster.afterCommit
	c.to.cluster.mu.Unlock()
	if after != nil && strings.HasSuffix(method, "/Commit") && after() {
		return status.Error(codes.Unavailable, "connection reset")
	}
	return err
}

// NewStream supports only unary calls, which it makes when their response is read.
func (c testConn) NewStream(
	ctx context.Context,
	_ *grpc.StreamDesc,
	method string,
	_ ...grpc.CallOption,
) (grpc.ClientStream, error) {
	return &testCall{conn: c, ctx: ctx, method: method}, nil
}

type testCall struct {
	grpc.ClientStream
	conn   testConn
	ctx    context.Context
	method string
	req    any
}

func (c *testCall) Context() context.Context   { return c.ctx }
func (*testCall) Header() (metadata.MD, error) { return nil, nil }
func (c *testCall) RecvMsg(reply any) error    { return c.conn.Invoke(c.ctx, c.method, c.req, reply) }

func (c *testCall) SendMsg(req any) error {
	c.req = req
	return nil
}

type testMethod struct {
	grpc.ServerTransportStream
	name string
}

func (m testMethod) Method() string { return m.name }

type testStream struct {
	grpc.ServerStream
	ctx        context.Context
	req, reply proto.Message
}

func (s testStream) Context() context.Context { return s.ctx }

func (s testStream) RecvMsg(m any) error {
	proto.Merge(m.(proto.Message), s.req)
	return nil
}

func (s testStream) SendMsg(m any) error {
	proto.Reset(s.reply)
	proto.Merge(s.reply, m.(proto.Message))
	return nil
}
