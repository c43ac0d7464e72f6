// Package broker is the API that protocol adapters call. It connects routing, the
// catalog and the message store, and contains no protocol code.
//
// An adapter authenticates a client, opens a Conn and does everything through it.
// Exclusive queues, consumers and session attachments end with their Conn.
package broker

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/access"
	"github.com/trivium-mq/trivium/kernel/alarm"
	"github.com/trivium-mq/trivium/kernel/datadir"
	"github.com/trivium-mq/trivium/kernel/node"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/metasvc"
)

// Broker serves clients for one leadership term. It is safe for concurrent use.
type Broker struct {
	*access.Manager // users, permissions and logins

	node     *Supervisor
	ownsNode bool // Close also closes the node
	lead     node.Terms
	lost     chan struct{} // closed when leadership is lost
	losing   sync.Once
	log      zerolog.Logger
	limitLog zerolog.Logger // log with a rate limit, for limits that clients reach
	settings Settings
	limits   Limits
	tables   Tables
	started  time.Time
	now      func() time.Time
	onStop   func() // unregisters metrics

	catalog         *metasvc.Catalog
	loaded          uint64 // catalog revision at load time
	durable         *placement.Group
	volatile        *placement.Group
	tenants         tenants
	alarms          *alarm.Monitor
	grace           atomic.Pointer[gracePeriod] // nil outside the failover grace period
	corruptRanges   corruptRanges
	watcher         sync.WaitGroup // runs watchAccess and watchAlarms
	retained        *retained
	packetIDs       atomic.Int64  // inbound QoS 2 IDs in use, over all sessions
	reattachWait    time.Duration // wait for a client whose gateway link broke
	failoverWait    time.Duration // wait for clients of the previous leader; 0 if there was none
	backlogs        backlogs
	expiry          expirer
	coordinatorSets coordinatorSets
	dead            deadLetterState

	attachments attachments

	ctx    context.Context // canceled on leadership loss or late in Close
	cancel context.CancelFunc
	timers timers

	producers struct {
		mu        sync.Mutex
		next, end int64
	}

	mu         sync.Mutex // guards what follows
	conns      map[kernel.ConnectionID]*Conn
	tokens     map[string]*Conn      // connections by reattach token
	usage      map[string]*userUsage // by user; only users with connections
	lastConn   kernel.ConnectionID
	failed     error
	closing    bool
	draining   bool          // set by BeginDrain
	leaving    int           // connections waiting in Conn.leave
	leaveReady chan struct{} // closed when they may proceed
	empty      chan struct{} // closed when the last connection ends during Close
	closed     chan struct{} // closed when Close has finished
}

// volatilePlacement is the ID of the in-memory data group, which does not use Raft.
const volatilePlacement = 0

// newBroker creates the broker for a leadership term; start opens it.
func newBroker(n *Supervisor, l node.Terms) *Broker {
	b := &Broker{
		node: n, lead: l, lost: make(chan struct{}), log: n.log, settings: n.settings, limits: n.limits,
		limitLog: n.log.Sample(&zerolog.BurstSampler{Burst: 10, Period: 5 * time.Second}),
		tables:   n.cfg.Tables, started: n.now(), now: n.now, catalog: n.Catalog, durable: n.Store, alarms: n.Alarms,
		reattachWait: reattachTimeout, conns: make(map[kernel.ConnectionID]*Conn), tokens: make(map[string]*Conn),
		usage:      make(map[string]*userUsage),
		leaveReady: make(chan struct{}), empty: make(chan struct{}), closed: make(chan struct{}),
	}
	if b.tables == nil {
		b.tables = noTables{}
	}
	b.attachments.first = b.nextEpoch()
	b.dead.loaded = make(chan struct{})
	b.ctx, b.cancel = context.WithCancel(context.Background())
	b.Manager = access.NewManager(b.ctx, access.Config{
		Catalog: b.catalog, Commit: b.commit, ChangeTimeout: changeWait, Secret: n.Identity.Secret,
		Anonymous: b.settings.Anonymous, AnonymousUser: b.settings.AnonymousUser, Logins: b.settings.Logins,
		OnDropUser: b.dropUserSessions, Log: b.log,
	})
	b.retained = newRetained(b, b.limits.RetainedMemory)
	return b
}

// start loads all state. After an error the caller must call abandon.
func (b *Broker) start() (err error) {
	ctx, cancel := context.WithTimeout(b.ctx, startWait)
	defer cancel()
	if err := b.durable.WaitReady(ctx); err != nil {
		return fmt.Errorf("placement group %d: %w", datadir.DataGroup, err)
	}
	b.volatile, err = placement.OpenVolatile(placement.Config{
		Logger: b.log, Now: b.node.cfg.Now, Limits: b.limits.Placement, OnDeadLetters: b.deadLetter, OnFailure: b.node.Fail, Hold: b.alarms.PublishError,
		Discards: b.node.Discards,
	})
	if err != nil {
		return err
	}
	if err := b.volatile.WaitReady(ctx); err != nil {
		return err
	}
	if err := b.load(b.node.cfg.Admin); err != nil {
		return err
	}
	if err := b.register(b.node.cfg.Registerer); err != nil {
		return err
	}
	close(b.dead.loaded)
	b.watcher.Go(b.watchAccess)
	b.watcher.Go(func() { b.watchAlarms(alarm.NewMemoryGauge(b.limits.MemoryBytes)) })
	return nil
}

// abandon undoes a start that has failed.
func (b *Broker) abandon() error {
	b.timers.stop()
	b.cancel()
	if b.volatile != nil {
		b.volatile.Close()
	}
	return nil
}

// leadershipLost cancels everything that waits on this leadership term.
func (b *Broker) leadershipLost() {
	b.losing.Do(func() {
		close(b.lost)
		b.cancel()
	})
}

// Lost returns a channel that is closed when leadership is lost. Nothing can be
// committed after that.
func (b *Broker) Lost() <-chan struct{} { return b.lost }

// Epoch identifies the leadership term. It increases with each leader change.
func (b *Broker) Epoch() uint64 { return b.lead.Data }

// NodeID returns the Raft name of the node that serves.
func (b *Broker) NodeID() string { return b.node.ID() }

// NodeName is Node.NodeName.
func (b *Broker) NodeName(raftID string) string { return b.node.NodeName(raftID) }

// ClusterID returns the unique, persistent cluster ID as 22 base64url characters.
func (b *Broker) ClusterID() string { return b.node.ClusterID() }

// Settings returns the broker's settings.
func (b *Broker) Settings() Settings { return b.settings }

// Ready returns nil if the broker can serve clients, or the reason it cannot.
func (b *Broker) Ready() error {
	b.mu.Lock()
	failed, closing := b.failed, b.closing
	b.mu.Unlock()
	switch {
	case failed != nil:
		return failed
	case closing:
		return node.StoppingError()
	}
	if err := b.catalog.Ready(); err != nil {
		return err
	}
	return b.durable.Ready()
}

// fail records a fatal error and asks all connections to close. Confirms already sent
// remain valid.
func (b *Broker) fail(err error) {
	b.mu.Lock()
	first := b.failed == nil
	if first {
		b.failed = node.FailedError(err)
	}
	conns := b.connections()
	b.mu.Unlock()
	if !first {
		return
	}
	b.log.Error().Err(err).Msg("node failed; closing all client connections")
	for _, c := range conns {
		c.askToEnd(b.failed)
	}
}

// connections lists the connections by number. b.mu is held.
func (b *Broker) connections() []*Conn {
	list := make([]*Conn, 0, len(b.conns))
	for _, c := range b.conns {
		list = append(list, c)
	}
	slices.SortFunc(list, func(x, y *Conn) int { return int(x.id) - int(y.id) })
	return list
}

// Counters returns a protocol's counters, for events without a Conn such as refused
// logins.
func (b *Broker) Counters(p kernel.Protocol) *Counters { return b.node.Counters(p) }

// Close refuses new connections, asks existing ones to close, and closes the rest
// forcibly when ctx ends. It closes the node only if Open created it. Close is
// idempotent.
func (b *Broker) Close(ctx context.Context) error {
	b.BeginDrain()
	b.mu.Lock()
	if b.closing {
		b.mu.Unlock()
		<-b.closed
		return nil
	}
	b.closing = true
	conns := b.connections()
	if len(conns) == 0 {
		close(b.empty)
	}
	b.mu.Unlock()
	defer close(b.closed)
	for _, c := range conns {
		c.askToEnd(node.StoppingError())
	}
	select {
	case <-b.empty:
	case <-ctx.Done():
	}
	b.mu.Lock()
	conns = b.connections()
	b.mu.Unlock()
	if len(conns) > 0 {
		b.cancel() // unblock their pending calls
	}
	for _, c := range conns {
		if c.about.Token != "" { // the client stays connected to its gateway
			c.Suspend()
		}
		c.Close()
	}
	b.timers.stop()
	b.cancel()
	b.coordinatorSets.close()
	b.watcher.Wait()
	if b.onStop != nil {
		b.onStop()
	}
	b.volatile.Close()
	b.node.active.CompareAndSwap(b, nil)
	if b.ownsNode {
		return b.node.Close()
	}
	return nil
}

// drained is called when the last connection ends during Close.
func (b *Broker) drained() { close(b.empty) }

// after calls fn on a broker goroutine after d, unless stop or Close is called first.
func (b *Broker) after(d time.Duration, fn func()) (stop func()) { return b.timers.after(d, fn) }

// timers are the timers of a broker, stopped and awaited together.
type timers struct {
	mu      sync.Mutex
	stopped bool
	pending map[*time.Timer]struct{}
	running sync.WaitGroup
}

func (t *timers) after(d time.Duration, fn func()) (stop func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.stopped {
		return func() {}
	}
	if t.pending == nil {
		t.pending = make(map[*time.Timer]struct{})
	}
	var timer *time.Timer
	timer = time.AfterFunc(d, func() {
		t.mu.Lock()
		_, due := t.pending[timer]
		delete(t.pending, timer)
		if due {
			t.running.Add(1)
		}
		t.mu.Unlock()
		if due {
			defer t.running.Done()
			fn()
		}
	})
	t.pending[timer] = struct{}{}
	return func() {
		timer.Stop()
		t.mu.Lock()
		delete(t.pending, timer)
		t.mu.Unlock()
	}
}

// stop cancels all timers and waits for running callbacks.
func (t *timers) stop() {
	t.mu.Lock()
	t.stopped = true
	for timer := range t.pending {
		timer.Stop()
	}
	clear(t.pending)
	t.mu.Unlock()
	t.running.Wait()
}
