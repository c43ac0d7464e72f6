package leader

import (
	"context"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/kv"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
	"github.com/trivium-mq/trivium/storage/wal"
)

var location = kernel.Location{Group: 1}

// fixture is a data group with one durable replica, and a catalog that the test changes. A restart
// stands for a failover: the new leader has only the log and a view of its own.
type fixture struct {
	t        testing.TB
	fs       vfs.FS
	kv       *kv.Store
	discards *kernel.Discards
	ahead    atomic.Int64  // of the clock
	lapsed   atomic.Bool   // the leader has no lease
	rejoined chan struct{} // see beginClaims
	stalled  bool          // nothing commits, so consumers get no process that would have to be logged
	alone    bool          // the group has no other replicas

	// awaitNode returns when another process has answered a new leader. If it is nil, all answer at once.
	awaitNode func(context.Context, kernel.ProcessID)

	stop   func()
	store  *store.Replica
	host   *Host
	leader *Leader
	router *rpc.Router
	groups *datagroup.Client
	ops    datagrouppb.GroupClient

	mu       sync.Mutex
	log      []command
	view     *metacache.View
	lagging  bool  // the view does not follow the catalog
	idleErr  error // makes OnIdle fail
	idleness []Reason
}

type command struct {
	after   *catalog.State
	changes []catalog.Op
}

func newFixture(t testing.TB) *fixture {
	t.Helper()
	store, err := kv.OpenMemory()
	must(t, err)

	f := &fixture{t: t, fs: vfstest.NewMem(), kv: store, discards: kernel.NewDiscards(zerolog.Nop()), view: metacache.New()}
	f.log = []command{{after: &catalog.State{}}}
	f.apply(catalog.PutTenant{Tenant: kernel.Tenant{Name: kernel.DefaultTenant}})
	f.start(f.revision())
	t.Cleanup(func() { f.stop(); store.Close() })
	return f
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantCode(t testing.TB, err error, code kernel.Code) {
	t.Helper()
	if err == nil || kernel.CodeOf(err) != code {
		t.Fatalf("error = %v (code %d), want code %d", err, kernel.CodeOf(err), code)
	}
}

func soon(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// peer routes all calls to the node "leader", over conn if that is another node.
type peer struct{ conn grpc.ClientConnInterface }

func (peer) Locate(l kernel.Location) (string, bool) {
	if l.Process >= otherProcess && l.Process < otherProcess+otherNodes {
		return "other", false
	}
	return "leader", false
}

func (peer) WillServe(kernel.Location) bool { return false }

func (peer) Changed() <-chan struct{} { return nil }
func (p peer) Conn(context.Context, string) (grpc.ClientConnInterface, error) {
	return p.conn, nil
}

// start opens the replica and leads it with a view at the given revision.
func (f *fixture) start(revision uint64) {
	t := f.t
	t.Helper()

	must(t, f.fs.MkdirAll("/data"))
	log, err := wal.Open(f.fs, "/data/wal", wal.Options{FileSize: 16 << 20})
	must(t, err)
	f.store, err = store.Open(store.Config{
		ID:          1,
		FS:          f.fs,
		Dir:         "/data/group",
		WAL:         log.Group(1),
		KV:          f.kv,
		Shards:      2,
		Logger:      zerolog.Nop(),
		Discards:    f.discards,
		AwaitClaims: true,
		Raft:        store.Raft{NodeID: "leader", Bootstrap: []raftgroup.Server{{ID: "leader", Address: "leader"}}},
	})
	must(t, err)
	must(t, f.store.WaitReady(soon(t)))

	f.mu.Lock()
	f.view, f.lagging = metacache.New(), revision < uint64(len(f.log)-1)
	f.view.Apply(nil, f.log[revision].after, nil)
	f.host = NewHost(Config{
		View:       f.view,
		Discards:   f.discards,
		Logger:     zerolog.Nop(),
		RejoinWait: time.Hour,
		Barrier: func(context.Context) (uint64, error) {
			f.apply(catalog.PutValue{Key: "barrier"})
			return f.revision(), nil
		},
		Now: func() time.Time { return time.Now().Add(time.Duration(f.ahead.Load())) },
	})

	f.mu.Unlock()
	alone := f.alone
	f.host.hasPeers = func(*store.Replica) bool { return !alone }
	f.host.hasLease = func(*store.Replica) bool { return !f.lapsed.Load() }
	f.host.OnIdle(f.deleteIdle)
	f.router = rpc.NewRouter("leader", peer{})
	f.groups = datagroup.New(datagroup.Config{Router: f.router})
	f.ops = f.groups.Ops(location)
	f.host.Start(f.router, f.groups)
	awaitNode := f.awaitNode
	f.host.awaitRejoins = func(ctx context.Context, _ kernel.Location, id kernel.ProcessID) {
		if awaitNode != nil && id != 0 {
			awaitNode(ctx, id)
		}
	}

	f.host.Lead(1, f.store, f.store.Raft().Term())
	wait.For(t, "the leader serves", func() (ok bool) {
		f.leader, ok = f.host.Leader(location)
		return ok
	})

	if awaitNode == nil {
		<-f.leader.claimsEnded
	}
	f.stop = func() {
		f.groups.Close()
		f.host.Close()
		f.store.Close()
		must(t, log.Close())
	}
}

// failOver replaces the leader with one whose view is at the given revision.
func (f *fixture) failOver(revision uint64) {
	f.t.Helper()
	f.stop()
	f.start(revision)
}

// remote returns the client of another node.
func (f *fixture) remote() *datagroup.Client {
	f.t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(f.t, err)
	server := grpc.NewServer(grpc.UnknownServiceHandler(f.router.Handle))
	go func() { _ = server.Serve(listener) }()
	conn, err := grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(f.t, err)
	c := datagroup.New(datagroup.Config{Router: rpc.NewRouter("follower", peer{conn})})
	f.t.Cleanup(func() { c.Close(); conn.Close(); server.Stop() })
	return c
}

func (f *fixture) state() *catalog.State {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.log[len(f.log)-1].after
}

func (f *fixture) revision() uint64 { return f.state().Revision() }

// apply commits a catalog command.
func (f *fixture) apply(ops ...catalog.Op) {
	f.mu.Lock()
	after, res, err := f.log[len(f.log)-1].after.Apply(ops)
	if err != nil {
		f.t.Errorf("catalog command failed: %v", err)
	} else {
		f.log = append(f.log, command{after, res.Changes})
	}
	lagging := f.lagging
	f.mu.Unlock()
	if !lagging {
		f.catchUp()
	}
}

// lag stops the view until catchUp.
func (f *fixture) lag() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.lagging = true
}

func (f *fixture) catchUp() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.lagging = false
	for _, c := range f.log[f.view.Revision()+1:] {
		f.view.Apply(nil, c.after, c.changes)
	}
}

// sync waits until the store matches the catalog.
func (f *fixture) sync() {
	f.t.Helper()
	_, err := f.ops.Sync(soon(f.t), &datagrouppb.SyncRequest{Revision: f.revision()})
	must(f.t, err)
}

func (f *fixture) deleteIdle(_ context.Context, addr kernel.ShareGroupAddress, created uint64, why Reason) error {
	f.mu.Lock()
	f.idleness = append(f.idleness, why)
	err := f.idleErr
	f.mu.Unlock()
	switch topic, g := metacache.Lookup(f.state(), addr); {
	case err != nil || g == nil || g.Created != created:
	case addr.IsOwn():
		f.apply(catalog.DropTopic{ID: topic.ID})
	default:
		f.apply(catalog.DropShareGroup{Topic: topic.ID, Group: addr.Group})
	}
	return err
}

func (f *fixture) failDeletions(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.idleErr = err
}

func (f *fixture) reasons() []Reason {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.idleness)
}

// queue is a share group of a one-partition topic.
type queue struct {
	f     *fixture
	topic kernel.Topic
	name  string
}

// declare adds a queue to the catalog. Its records are deleted as soon as no group needs them.
func (f *fixture) declare(name string, q kernel.Queue) queue {
	q.Durable = true
	id := f.revision()
	topic := kernel.Topic{
		ID:         kernel.TopicID{1, byte(id >> 8), byte(id)},
		Tenant:     kernel.DefaultTenant,
		Name:       name,
		Partitions: 1,
		Retention:  kernel.RetainUsed,
		Location:   location,
		Queue:      &q,
	}

	own := queue{f, topic, name}
	f.apply(catalog.PutTopic{Topic: topic}, own.put(catalog.ShareGroup{Owner: true, FromStart: true}))
	return own
}

// sibling names another share group of the topic.
func (q queue) sibling(name string) queue { return queue{q.f, q.topic, name} }

func (q queue) put(g catalog.ShareGroup) catalog.Op {
	g.Topic, g.Address = q.topic.ID, kernel.ShareGroupAddress{Tenant: q.topic.Tenant, Group: q.name, Topic: q.topic.Name}
	return catalog.PutShareGroup{Group: g}
}

func (q queue) ref() *datagrouppb.ShareGroup {
	return &datagrouppb.ShareGroup{Topic: q.topic.ID[:], Group: []byte(q.name), Revision: q.f.revision()}
}

func (q queue) exists() bool {
	_, ok := q.f.state().ShareGroup(q.topic.ID, q.name)
	return ok
}

func (q queue) targets() *datagroup.Targets {
	return &datagroup.Targets{Partitions: []datagroup.Partition{{Topic: q.topic.ID}}, Revision: q.f.revision()}
}

// outcomes is a kernel.Completion.
type outcomes chan kernel.Result

func (o outcomes) Completed(_ uint64, res kernel.Result) { o <- res }
func (outcomes) Flush()                                  {}

func (o outcomes) next(t testing.TB) kernel.Result {
	t.Helper()
	select {
	case res := <-o:
		return res
	case <-soon(t).Done():
		t.Fatal("timed out waiting for the outcome of an append")
		return kernel.Result{}
	}
}

// publish appends a record and waits for its confirm.
func (q queue) publish(value string) {
	q.f.t.Helper()
	done := make(outcomes, 1)
	must(q.f.t, q.f.leader.Append(&datagroup.Append{Targets: q.targets(), Record: &kernel.Record{Value: []byte(value)}}, done, 0))
	must(q.f.t, done.next(q.f.t).Err)
}

func (q queue) wantReady(want int64) {
	t := q.f.t
	t.Helper()
	counts, err := q.f.ops.Count(soon(t), &datagrouppb.CountRequest{Group: q.ref()})
	must(t, err)
	if counts.Ready != want {
		t.Fatalf("%s has %d ready records, want %d", q.name, counts.Ready, want)
	}
}

// pass advances the clock and runs the queue's timer.
func (q queue) pass(d time.Duration) {
	q.f.t.Helper()
	q.f.sync()
	q.f.ahead.Add(int64(d))
	if g, err := q.f.leader.lookUpGroup(soon(q.f.t), q.topic.ID, q.name, 0); err == nil {
		must(q.f.t, q.f.leader.deleteIfIdle(soon(q.f.t), g))
	}
}

func (q queue) wantExists(want bool, when string) {
	q.f.t.Helper()
	if got := q.exists(); got != want {
		q.f.t.Fatalf("%s: %s exists = %v, want %v", when, q.name, got, want)
	}
}

// inbox is a kernel.Holder that records what it gets.
type inbox struct {
	mu     sync.Mutex
	values []string
	lost   []kernel.RecordID
	ended  error
}

func (in *inbox) Deliver(batch []kernel.Delivery) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, d := range batch {
		in.values = append(in.values, string(d.Record.Value))
	}
}

func (in *inbox) Ended(reason error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.ended = reason
}

func (in *inbox) Lost(records []kernel.RecordID) { in.lost = records }

func (in *inbox) want(t testing.TB, want ...string) {
	t.Helper()
	var got []string
	wait.For(t, "all records are delivered", func() bool {
		in.mu.Lock()
		defer in.mu.Unlock()
		got = slices.Clone(in.values)
		return len(got) >= len(want)
	})
	if !slices.Equal(got, want) {
		t.Fatalf("delivered %q, want %q", got, want)
	}
}

func (in *inbox) wantEnded(t testing.TB, code kernel.Code) {
	t.Helper()
	var reason error
	wait.For(t, "the consumer has ended", func() bool {
		in.mu.Lock()
		defer in.mu.Unlock()
		reason = in.ended
		return reason != nil
	})
	wantCode(t, reason, code)
}

func (q queue) tryJoin(req datagroup.JoinRequest) (datagroup.Consumer, *inbox, error) {
	req.Topic = q.topic.ID
	req.Group = q.name
	req.Revision = q.f.revision()
	if req.Connection == 0 && !q.f.stalled {
		req.Connection = connectionOf(otherProcess)
	}
	in := &inbox{}
	m, err := q.f.leader.Join(soon(q.f.t), &req, in)
	return m, in, err
}

// consume joins with ample credit.
func (q queue) consume(opt kernel.ConsumerOptions) (datagroup.Consumer, *inbox) {
	q.f.t.Helper()
	m, in, err := q.tryJoin(datagroup.JoinRequest{Options: opt})
	must(q.f.t, err)
	m.Credit(1000)
	return m, in
}
