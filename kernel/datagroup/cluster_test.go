package datagroup

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// patience bounds every wait for something that must happen.
const patience = 20 * time.Second

// testCluster is three nodes with real routers and in-memory gRPC connections. The test decides
// which node leads each location.
type testCluster struct {
	t     testing.TB
	nodes [3]*testNode

	mu      sync.Mutex
	leaders map[kernel.Location]string
	terms   map[kernel.Location]context.CancelFunc
	ended   map[kernel.Location]bool
	changed kernel.Notifier
}

type testNode struct {
	*testCluster
	*Client
	conns [3]*grpc.ClientConn

	streamMu sync.Mutex
	streams  []context.CancelFunc
	thawed   chan struct{} // not nil while the node receives nothing
}

var group1 = kernel.Location{Group: 1}

func newCluster(t testing.TB) *testCluster {
	c := &testCluster{
		t:       t,
		leaders: map[kernel.Location]string{},
		terms:   map[kernel.Location]context.CancelFunc{},
		ended:   map[kernel.Location]bool{},
	}

	var conns [3]*grpc.ClientConn
	for i := range c.nodes {
		n := &testNode{testCluster: c}
		router := rpc.NewRouter(strconv.Itoa(i), n)
		n.Client = New(Config{Router: router, Logger: zerolog.Nop(), Discards: kernel.NewDiscards(zerolog.Nop())})

		n.confirmWait = 5 * time.Millisecond
		n.process.Store(uint32(i + 1))
		listener := bufconn.Listen(1 << 16)
		server := grpc.NewServer(grpc.UnknownServiceHandler(router.Handle),
			grpc.MaxRecvMsgSize(rpc.MaxMessage), grpc.StaticStreamWindowSize(1<<20))
		go server.Serve(listener) //nolint:errcheck // it ends with Stop
		conn, err := grpc.NewClient("passthrough:///node", grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithStaticStreamWindowSize(1<<20), grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(rpc.MaxMessage)),
			grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }))
		if err != nil {
			t.Fatal(err)
		}
		c.nodes[i], conns[i] = n, conn
		t.Cleanup(func() {
			n.Close()
			conn.Close()
			server.Stop()
		})
	}

	for _, n := range c.nodes {
		n.conns = conns
	}
	return c
}

func (c *testCluster) Locate(l kernel.Location) (string, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.leaders[l], c.ended[l]
}

func (*testCluster) WillServe(kernel.Location) bool { return false }

func (c *testCluster) Changed() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.changed.Wait()
}

// lead starts a term on a node. newGroup gets the term's context.
func (c *testCluster) lead(loc kernel.Location, node int, newGroup func(context.Context) Leader) {
	c.depose(loc)
	ctx, cancel := context.WithCancel(c.t.Context())
	c.nodes[node].SetLocal(ctx, loc, newGroup(ctx))
	c.mu.Lock()
	defer c.mu.Unlock()
	c.leaders[loc], c.terms[loc] = strconv.Itoa(node), cancel
	c.changed.Broadcast()
}

// depose ends the current term.
func (c *testCluster) depose(loc kernel.Location) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if cancel := c.terms[loc]; cancel != nil {
		cancel()
	}
	delete(c.leaders, loc)
	c.changed.Broadcast()
}

func (c *testCluster) endProcess(id kernel.ProcessID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ended[kernel.Location{Process: id}] = true
	c.changed.Broadcast()
}

func (n *testNode) Conn(_ context.Context, node string) (grpc.ClientConnInterface, error) {
	i, err := strconv.Atoi(node)
	return faultyConn{n.conns[i], n}, err
}

// breakStreams ends the streams that the node has opened.
func (n *testNode) breakStreams() {
	n.streamMu.Lock()
	defer n.streamMu.Unlock()
	for _, cancel := range n.streams {
		cancel()
	}
	n.streams = nil
}

// freeze stops the node from receiving on its streams, after at most one more message on each.
func (n *testNode) freeze() (thaw func()) {
	thawed := make(chan struct{})
	n.streamMu.Lock()
	defer n.streamMu.Unlock()
	n.thawed = thawed
	return func() { close(thawed) }
}

type faultyConn struct {
	*grpc.ClientConn
	node *testNode
}

func (c faultyConn) NewStream(
	ctx context.Context,
	desc *grpc.StreamDesc,
	method string,
	opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	ctx, cancel := context.WithCancel(ctx)
	c.node.streamMu.Lock()
	c.node.streams = append(c.node.streams, cancel)
	c.node.streamMu.Unlock()
	s, err := c.ClientConn.NewStream(ctx, desc, method, opts...)
	return faultyStream{s, c.node}, err
}

type faultyStream struct {
	grpc.ClientStream
	node *testNode
}

func (s faultyStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	s.node.streamMu.Lock()
	thawed := s.node.thawed
	s.node.streamMu.Unlock()
	if thawed != nil {
		select {
		case <-thawed:
		case <-s.node.t.Context().Done():
		}
	}
	return err
}

// testQueue is one partition with one share group in a real store, which outlives the terms.
type testQueue struct {
	*testCluster
	loc   kernel.Location
	store *store.Replica
	set   *store.TargetSet
	id    store.ShareGroupID

	joinMu    sync.Mutex
	joins     []JoinRequest
	abandoned int
}

var testTargets = &Targets{Partitions: []Partition{{Topic: kernel.TopicID{1}, Index: 0}}, Revision: 7}

func (c *testCluster) newQueue(loc kernel.Location, leader int) *testQueue {
	replica, err := store.OpenVolatile(store.Config{Logger: zerolog.Nop(), Shards: 1})
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { replica.Close() })

	ctx, topic := c.t.Context(), testTargets.Partitions[0].Topic
	if err := replica.WaitReady(ctx); err != nil {
		c.t.Fatal(err)
	}
	batch := replica.NewBatch(store.VolatileTerm)
	batch.CreatePartitions(&kernel.Topic{ID: topic, Partitions: 1}, []int32{0}, kernel.Retention{}, 1)
	batch.CreateShareGroup(store.ShareGroupSpec{
		Address:   kernel.QueueAddress("/", "q"),
		Topic:     topic,
		Owner:     true,
		FromStart: true,
	}, 1)

	if err := batch.Commit(ctx); err != nil {
		c.t.Fatal(err)
	}
	q := &testQueue{
		testCluster: c,
		loc:         loc,
		store:       replica,
		set:         replica.Targets(replica.Topics()[0].Partitions[0].ID),
		id:          replica.ShareGroups()[0].ID,
	}

	q.moveTo(leader)
	return q
}

func (q *testQueue) moveTo(node int) {
	q.lead(q.loc, node, func(ctx context.Context) Leader { return &queueTerm{testQueue: q, ctx: ctx} })
}

// fill appends n records of a size.
func (q *testQueue) fill(n, size int) {
	var out outcomes
	for i := range n {
		if err := q.store.Append(q.set, &kernel.Record{Value: make([]byte, size)}, &out, uint64(i)); err != nil {
			q.t.Fatal(err)
		}
	}
	out.await(q.t, n)
}

func (q *testQueue) awaitCounts(ready, held int64) {
	q.t.Helper()
	wait.For(q.t, fmt.Sprintf("%d records are ready and %d held", ready, held), func() bool {
		r, h, _ := q.store.Count(q.id)
		return r == ready && h == held
	})
}

func (q *testQueue) joined() []JoinRequest {
	q.joinMu.Lock()
	defer q.joinMu.Unlock()
	return slices.Clone(q.joins)
}

// queueTerm serves a testQueue like a leader.
type queueTerm struct {
	*testQueue
	ctx       context.Context
	suspended sync.Map // *queueConsumer by JoinRequest.ID
}

func (q *queueTerm) Wait(stop <-chan struct{}) error { return q.store.Wait(stop) }

func (q *queueTerm) Congested() bool { return q.store.Congested() }

func (q *queueTerm) Alone() bool { return true }

func (q *queueTerm) NewSender(client, first uint64, done kernel.Completion) Sender {
	return store.NewSender(q.store, store.VolatileTerm, client, first, done)
}

func (q *queueTerm) SyncAcks(ctx context.Context) error {
	return q.store.SyncAllAcks(ctx, store.VolatileTerm)
}

func (q *queueTerm) Append(a *Append, done kernel.Completion, token uint64) error {
	if q.ctx.Err() != nil {
		return rpc.ErrNotLeader
	}
	return q.store.Append(q.set, a.Record, done, token)
}

func (q *queueTerm) Join(_ context.Context, req *JoinRequest, to kernel.Receiver) (Consumer, error) {
	if q.ctx.Err() != nil {
		return nil, rpc.ErrNotLeader
	}
	opt := req.Options
	var c *store.Consumer
	var err error
	claims := req.Held
	if old, ok := q.suspended.LoadAndDelete(req.ID); ok {
		c, err = old.(*queueConsumer).Resume(opt, claims, to)
		claims = nil
	} else {
		c, err = q.store.Join(q.id, opt, to)
	}

	if err != nil {
		return nil, err
	}
	c.SetEpoch(req.SessionEpoch)
	m := &queueConsumer{Consumer: c, queue: q.testQueue, term: q, id: req.ID}
	if opt.Replay != nil {
		m.replayStart = append([]int64{0}[:1-len(opt.Replay.Resume)], opt.Replay.Resume...)
	}
	var lost []kernel.RecordID
	for i, ok := range c.Reacquire(claims) {
		if !ok {
			lost = append(lost, req.Held[i])
		}
	}

	to.(kernel.Holder).Lost(lost)
	q.joinMu.Lock()
	defer q.joinMu.Unlock()
	q.joins = append(q.joins, *req)
	return m, nil
}

type queueConsumer struct {
	*store.Consumer
	queue       *testQueue
	term        *queueTerm
	id          uint64
	replayStart []int64
	left        sync.Once
}

func (m *queueConsumer) ReplayStart() []int64 { return m.replayStart }

func (m *queueConsumer) Leave() { m.left.Do(func() { m.Consumer.Leave() }) }

func (m *queueConsumer) Suspend() {
	m.Consumer.Suspend()
	m.term.suspended.Store(m.id, m)
}

func (m *queueConsumer) Abandon() {
	m.left.Do(func() {
		m.term.suspended.CompareAndDelete(m.id, m)
		m.Consumer.Leave()
		m.queue.joinMu.Lock()
		defer m.queue.joinMu.Unlock()
		m.queue.abandoned++
	})
}

func (m *queueConsumer) Commit(ctx context.Context, acks []kernel.Ack) error {
	for _, a := range acks {
		m.Settle(a.Outcome, a.Partition, a.First, a.Last)
	}
	return m.queue.store.SyncAcks(ctx, m.Consumer)
}

func (m *queueConsumer) Read(r kernel.RecordID, fn func(*kernel.View)) (bool, error) {
	return m.Consumer.Read(r, fn)
}

// outcomes collects the results of appends. They count only once they are flushed.
type outcomes struct {
	mu       sync.Mutex
	results  map[uint64]kernel.Result
	flushed  int
	repeated []uint64
}

func (o *outcomes) Completed(token uint64, res kernel.Result) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.results == nil {
		o.results = map[uint64]kernel.Result{}
	}
	if _, ok := o.results[token]; ok {
		o.repeated = append(o.repeated, token)
	}
	o.results[token] = res
}

func (o *outcomes) Flush() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.flushed = len(o.results)
}

func (o *outcomes) count() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.flushed
}

func (o *outcomes) await(t testing.TB, n int) map[uint64]kernel.Result {
	t.Helper()
	wait.AtLeast(t, fmt.Sprintf("%d appends have an outcome", n), n, func() int { return o.count() })
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.repeated) > 0 {
		t.Fatalf("appends %v got two outcomes", o.repeated)
	}
	return o.results
}

// testConsumer records what a Receiver is told.
type testConsumer struct {
	Consumer
	t testing.TB

	mu        sync.Mutex
	got       []kernel.Delivery
	ended     error
	admit     func(records int) bool // nil admits all
	bound     map[uint16]error
	received  map[uint16]error
	onDeliver func([]kernel.Delivery)
}

func (c *testConsumer) Deliver(batch []kernel.Delivery) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, d := range batch {
		d.Record = d.Record.Clone()
		c.got = append(c.got, d)
	}

	if c.onDeliver != nil {
		c.onDeliver(batch)
	}
}

func (c *testConsumer) Ended(reason error) { c.locked(func() { c.ended = reason }) }

func (c *testConsumer) Admit(records, _ int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.admit == nil || c.admit(records)
}

func (c *testConsumer) Bound(ids []uint16, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, id := range ids {
		c.bound[id] = err
	}
}

func (c *testConsumer) Received(ids []uint16, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, id := range ids {
		c.received[id] = err
	}
}

func (c *testConsumer) locked(fn func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	fn()
}

// until waits for a condition on the consumer's fields.
func (c *testConsumer) until(what string, cond func() bool) {
	c.t.Helper()
	wait.For(c.t, what, func() (ok bool) {
		c.locked(func() { ok = cond() })
		return ok
	})
}

func (c *testConsumer) offsets() (list []int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, d := range c.got {
		list = append(list, d.Offset)
	}
	return list
}

// expect waits for deliveries and checks the offsets of all so far.
func (c *testConsumer) expect(want ...int64) {
	c.t.Helper()
	c.until(fmt.Sprintf("%d records are delivered", len(want)), func() bool { return len(c.got) >= len(want) })
	if got := c.offsets(); !slices.Equal(got, want) {
		c.t.Fatalf("delivered offsets = %v, want %v", got, want)
	}
}

func (c *testConsumer) awaitOutcome(of map[uint16]error, id uint16) (err error) {
	c.t.Helper()
	c.until("the QoS 2 call has an outcome", func() (ok bool) {
		err, ok = of[id]
		return ok
	})
	return err
}

// holder is a consumer that is told of lost deliveries.
type holder struct {
	*testConsumer
	lost []kernel.RecordID
}

func (h *holder) Lost(records []kernel.RecordID) {
	h.locked(func() { h.lost = append(h.lost, records...) })
}

func (q *testQueue) newConsumer() *testConsumer {
	return &testConsumer{t: q.t, bound: map[uint16]error{}, received: map[uint16]error{}}
}

func (q *testQueue) joinAs(node int, opt kernel.ConsumerOptions, to kernel.Receiver) Consumer {
	q.t.Helper()
	m, err := q.nodes[node].Group(q.loc).Join(q.t.Context(), &JoinRequest{Options: opt, SessionEpoch: 1}, to)
	if err != nil {
		q.t.Fatalf("Join: %v", err)
	}
	return m
}

func (q *testQueue) join(node int, opt kernel.ConsumerOptions) *testConsumer {
	q.t.Helper()
	c := q.newConsumer()
	c.Consumer = q.joinAs(node, opt, c)
	if opt.AutoSettle {
		c.onDeliver = func(batch []kernel.Delivery) { kernel.SettleBatch(c, kernel.Accept, batch) }
	}
	return c
}

func (q *testQueue) joinHolder(node int) *holder {
	q.t.Helper()
	if _, err := q.store.FenceSession(q.t.Context(), kernel.SessionName("/", "s"), 1, 0); err != nil {
		q.t.Fatal(err)
	}
	h := &holder{testConsumer: q.newConsumer()}
	h.Consumer = q.joinAs(node, kernel.ConsumerOptions{Session: "s"}, h)
	return h
}

// awaitDetached waits until the consumer has noticed the loss of its leader.
func (c *testConsumer) awaitDetached() {
	c.t.Helper()
	wait.For(c.t, "the consumer has no leader", func() bool { return c.Consumer.(*consumer).current() == nil })
}
