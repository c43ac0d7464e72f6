package store

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/kvstate"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/repair"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/snapshot"
	"github.com/trivium-mq/trivium/storage/raftgroup"
)

// Group is this node's replica of a data group. It is safe for concurrent use. Methods
// that wait must not be called from the group's callbacks.
type Group struct {
	cfg      Config
	limits   Limits
	clock    clock
	volatile bool

	metrics    Metrics
	prop       *proposer
	out        *completer
	under      *deadLetterWorker
	fsm        *fsm.Machine
	shards     []*shard
	snapshots  *snapshot.Writer // nil for an in-memory group
	compactor  *compactor       // nil for an in-memory group
	spiller    *spiller         // nil unless an in-memory group has a file system
	disk       disk
	budget     budget
	keyed      *kvstate.State
	fetcher    *repair.Fetcher // nil for an in-memory group
	sent       repair.SentCheckpoints
	leadership leadershipState
	sole       bool                            // sole member at startup; see alone
	raft       atomic.Pointer[raftgroup.Group] // nil: not open yet, volatile, or a simulation
	sets       setTable

	leading atomic.Uint64 // term of the leadership, 0 = none; ready follows when the shards do
	ready   readiness
	drivers drivers
	close   sync.Once
	closing func() error // ends the log under the group
}

// newGroup makes the parts and wires them, without a log and goroutines.
func newGroup(cfg Config) *Group {
	if cfg.Discards == nil {
		cfg.Discards = kernel.NewDiscards(cfg.Logger)
	}
	if cfg.Shards <= 0 {
		cfg.Shards = runtime.GOMAXPROCS(0)
	}
	if cfg.Boot == 0 {
		cfg.Boot = randomBoot()
	}
	g := &Group{cfg: cfg, limits: cfg.Limits.withDefaults(), clock: newClock(cfg.Now), under: newDeadLetterWorker(cfg.OnDeadLetters)}
	g.metrics.CommitTime = newCommitHistogram(cfg.ID)
	g.out = newCompleter(g.clock, g.metrics.CommitTime)
	g.prop = newProposer(cfg.Boot, g.limits.InFlightBytes, g.out, g.clock)
	g.prop.shared = cfg.Budget
	for i := range cfg.Shards {
		s := newShard(i, g.clock, g.prop, &g.metrics)
		s.budget = &g.budget
		s.log, s.under, s.discards = cfg.Logger, g.under, cfg.Discards
		g.shards = append(g.shards, s)
	}
	g.fsm = fsm.New(fsm.Config{
		Dispatcher: newDispatcher(g.shards), Proposer: g.prop, Completer: g.out,
		FlushBytes: g.limits.FlushBytes, Metrics: &g.metrics.machineMetrics, Discards: cfg.Discards, Fail: g.fail,
	})
	for _, s := range g.shards {
		s.isFenced = g.fsm.IsFenced
	}
	g.out.failed = g.fail
	g.out.landed = func(flights []*proposal) {
		g.changed(flights)
		g.prop.completed(flights)
		g.disk.wrote(g.metrics.Bytes.Load())
		if g.spiller != nil && g.spiller.due() {
			signal(g.spiller.wake)
		}
	}
	g.out.write = func(list []kvstate.Write) error {
		if err := g.keyed.Write(list); err != nil {
			return err
		}
		return g.notifyKV(list)
	}
	g.keyed = &kvstate.State{}
	g.ready.init(g.leading.Load)
	return g
}

// onLead begins to serve: everything committed before term has been applied.
func (g *Group) onLead(term uint64) {
	g.onUnlead()
	now, sequence := g.fsm.Latest()
	g.clock.notBefore(now)
	g.setLeading(term)
	g.disk.led()
	g.prop.Reached(term)
	g.prop.continueSequence(sequence)
	g.prop.lead(term)
	// Report readiness once the shards and the KV state have caught up.
	left := new(atomic.Int32)
	left.Store(int32(len(g.shards)) + 1)
	come := func() {
		if left.Add(-1) == 0 {
			g.ready.set(term)
		}
	}
	for _, s := range g.shards {
		s.ask(func() {
			s.lead(term)
			come()
		})
	}
	g.out.box.post(task{call: come})
}

// onUnlead ends serving.
func (g *Group) onUnlead() {
	if g.setLeading(0) == 0 {
		return
	}
	g.ready.set(0)
	g.prop.stepDown()
	for _, s := range g.shards {
		s.ask(func() { s.stepDown(errNotLeading) })
	}
}

// fail stops the group permanently after a fatal error.
func (g *Group) fail(err error) {
	g.cfg.Logger.Error().Err(err).Uint32("data_group", g.cfg.ID).Msg("data group has failed")
	g.setLeading(0)
	g.ready.set(0)
	// The caller holds state machine locks, and the callback may close the group.
	g.drivers.spawn(func() {
		g.prop.stepDown()
		if g.cfg.OnFailure != nil {
			g.cfg.OnFailure(err)
		}
	})
}

// Close stops the group: publishes in flight whose outcome is not known are
// completed with CodeUnknown, consumers get Ended. Nothing is left running.
// Idempotent.
func (g *Group) Close() {
	g.close.Do(func() {
		g.finish()
		g.finalFlush()
		g.ready.close()
		g.prop.stop()
		if err := g.closing(); err != nil {
			g.cfg.Logger.Warn().Err(err).Uint32("data_group", g.cfg.ID).Msg("failed to close the Raft log")
		}
		g.drivers.stop(g)
		g.setLeading(0)
		g.cfg.Budget.leave(&g.budget)
		if err := g.fsm.Log().Close(); err != nil {
			g.cfg.Logger.Warn().Err(err).Uint32("data_group", g.cfg.ID).Msg("failed to close the segment files")
		}
		if g.spiller != nil {
			g.spiller.close()
		}
	})
}

// finish stops delivery and commits pending acks and delivery marks before shutdown.
func (g *Group) finish() {
	if g.leading.Load() == 0 {
		return
	}
	for range 2 { // the second call follows all work queued at the first
		for _, s := range g.shards {
			s.call(s.finish)
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), flushTimeout)
	defer cancel()
	g.commitSettled(ctx)
}

// CommitAcks commits pending acks and waits until done or ctx ends. Call it before a
// leadership transfer to avoid redeliveries. Consumers keep running.
func (g *Group) CommitAcks(ctx context.Context) {
	if g.leading.Load() == 0 {
		return
	}
	for range 2 { // as in finish
		for _, s := range g.shards {
			s.call(func() {})
		}
	}
	g.commitSettled(ctx)
}

// commitSettled proposes the shards' settlements and waits for the commit.
func (g *Group) commitSettled(ctx context.Context) {
	if _, err := g.do(ctx, fsm.BarrierCommand()); err != nil {
		g.cfg.Logger.Warn().Err(err).Uint32("data_group", g.cfg.ID).Msg("failed to commit pending acks; messages may be redelivered")
	}
}

// Ready returns nil while the group leads and serves, else CodeUnavailable.
func (g *Group) Ready() error { return g.ready.err() }

// WaitReady waits until the group leads and serves: the whole log has been
// applied, to the groups and to the keyed state.
func (g *Group) WaitReady(ctx context.Context) error { return g.ready.wait(ctx) }

// Metrics returns the group's counters.
func (g *Group) Metrics() *Metrics { return &g.metrics }

// Append adds r to every partition of set, in the order of the calls. It
// copies r. An error (CodeTooLarge; CodeUnavailable: not leading or stopped;
// CodePressure: the disk is low, or Config.Hold says so; CodeLimit: far too much is in
// flight) means that nothing happened; otherwise done.Completed(token) follows
// exactly once, on a goroutine of the group. done may be nil; its dynamic type
// must be comparable (a pointer). It does not wait: see Wait. A target that is
// full and rejects (kernel.ErrQueueFull) is left out and is the outcome, perhaps from
// within the call.
func (g *Group) Append(set *TargetSet, r *kernel.Record, done kernel.Completion, token uint64) error {
	return g.publish(&publication{set: set, r: r, done: done, token: token})
}

// AppendMore is Append for a record that another one follows at once. Like a settlement,
// it does not start a log entry by itself until settleDelay has passed.
func (g *Group) AppendMore(set *TargetSet, r *kernel.Record, done kernel.Completion, token uint64) error {
	if g.volatile {
		return g.Append(set, r, done, token)
	}
	return g.publish(&publication{set: set, r: r, done: done, token: token, more: true})
}

// AppendBatch adds a ready RecordBatch, which the caller has validated and the
// group copies, to a partition. A batch with a producer id is checked when
// applied: a repeated one completes with the offset of the first, else
// CodeSequenceGap or CodeFenced. Errors as for Append, CodeCorrupt for bytes that
// are not exactly one batch, and CodeLimit for a full group that rejects.
// If p takes the batch, so do the partitions in also; it is stored once.
func (g *Group) AppendBatch(p PartitionID, batch []byte, done kernel.Completion, token uint64, also ...PartitionID) error {
	if len(batch) > g.limits.RecordBytes {
		return errTooLarge
	}
	if err := fsm.CheckBatch(batch); err != nil {
		return kernel.Errorf(kernel.CodeCorrupt, "batch", "", "%v", err)
	}
	var parts [2]PartitionID
	set := g.Targets(append(append(parts[:0], p), also...)...)
	return g.prop.appendBatch(set, p, batch, done, token)
}

// Wait holds a publisher back while more bytes are in flight than the budget
// allows or flushes lag, at most two seconds or until stop is closed.
// It returns CodeUnavailable if the group has stopped.
func (g *Group) Wait(stop <-chan struct{}) error { return g.prop.wait(stop) }

// Topics lists the topics in the group.
func (g *Group) Topics() []TopicInfo { return g.fsm.TopicInfos() }

// Groups lists the share groups in the group.
func (g *Group) Groups() []GroupInfo { return g.fsm.GroupInfos() }

// Published returns how many records were appended to a topic since the
// process started (replayed ones included).
func (g *Group) Published(id kernel.TopicID) uint64 {
	if t := g.topic(id); t != nil {
		return t.Published.Load()
	}
	return 0
}

// Stats returns the state of a share group: records available, records held,
// members (pull members not counted), and how many records were delivered
// and settled since the process started. Zeros if it does not exist. It is
// cheap.
func (g *Group) Stats(id GroupID) (ready, held int64, consumers int, delivered, settled uint64) {
	sh := g.shareGroup(id)
	if sh == nil {
		return 0, 0, 0, 0, 0
	}
	st := &sh.stat
	ready = st.ready.Load()
	if seen := st.seen.Load(); seen >= 0 {
		ready += max(0, sh.topic.Ends.Load()-seen)
	}
	return ready, st.held.Load(), int(st.consumers.Load()), st.delivered.Load(), st.settled.Load()
}

// Count is an exact Stats. It asks the shard, so it includes all completed publishes and
// earlier acks.
func (g *Group) Count(id GroupID) (ready, held int64, consumers int) {
	sh := g.shareGroup(id)
	if sh == nil {
		return 0, 0, 0
	}
	s := sh.topic.shard
	s.call(func() { // earlier acks are processed first
		if !sh.gone {
			sh.extend()
			if s.touch(sh); sh.enforced {
				s.enforceLimits(sh)
			}
			sh.publish()
		}
	})
	return sh.stat.ready.Load(), sh.stat.held.Load(), int(sh.stat.consumers.Load())
}

// Join adds a consumer to a share group. to may be nil for a pull consumer. Errors:
// CodeNotFound, CodeAccessRefused (exclusive conflict).
func (g *Group) Join(id GroupID, opt kernel.ConsumerOptions, to kernel.Receiver) (*Consumer, error) {
	return g.JoinFrom(0, id, opt, to)
}

// JoinFrom is Join for a consumer that ends with a client's connection, as do the connection's
// other consumers.
func (g *Group) JoinFrom(conn kernel.ConnectionID, id GroupID, opt kernel.ConsumerOptions, to kernel.Receiver) (*Consumer, error) {
	sh := g.shareGroup(id)
	if sh == nil {
		return nil, fsm.GroupNotFound(id)
	}
	if to == nil && !opt.Pull && !opt.Fetches {
		return nil, kernel.Errorf(kernel.CodeInvalid, "group", sh.Address().Group, "a push consumer needs a receiver")
	}
	var m *Consumer
	err := error(errStopped)
	s := sh.topic.shard
	s.call(func() { m, err = s.join(sh, conn, opt, to) })
	return m, err
}

// Partition opens a partition for reading: CodeNotFound.
func (g *Group) Partition(id PartitionID) (*Partition, error) {
	p := g.partition(id)
	if p == nil {
		return nil, kernel.Errorf(kernel.CodeNotFound, "partition", fmt.Sprint(id), "not found in the data group")
	}
	return &Partition{p}, nil
}
