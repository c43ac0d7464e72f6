// Package leader serves the data groups that a node leads.
//
// A [Host] runs one [Leader] for each term in which the node leads a data group, and one for the
// process's in-memory group. The catalog is the only source of truth for topics and share groups:
// a leader creates, configures and drops them in its store until the store matches the node's
// view. It also tracks consumers, and decides when an unused queue is deleted.
//
// Services that work at a leader use [Terms] for the state of a term, [Supervisor] for workers that
// follow the catalog, and [Sweeper] or [Leader.DeleteKeys] for the keys of deleted objects.
package leader

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/background"
)

// Config configures a Host.
type Config struct {
	View *metacache.View
	// Barrier commits a catalog command without effect and returns its revision. It is needed only
	// when a store reflects a revision that the view does not reach.
	Barrier func(context.Context) (revision uint64, err error)
	// Commit commits catalog ops and returns when the change is complete. Only splits need it.
	Commit   func(context.Context, ...catalog.Op) error
	Discards *kernel.Discards
	Tasks    *background.Registry // may be nil
	Logger   zerolog.Logger
	Now      func() time.Time // the system clock, without corrections; nil means time.Now
	// RejoinWait is how long an auto-delete queue waits for consumers that lost their leader or
	// their connection to it. 0 means 10 s.
	RejoinWait time.Duration
}

// Host runs a node's leaders. It is created before the node's replicas open.
// Hooks must be set before Start. Host is safe for concurrent use.
type Host struct {
	cfg     Config
	ctx     context.Context // ends with Close
	cancel  context.CancelFunc
	unwatch func()
	workers sync.WaitGroup

	deletionLog zerolog.Logger // rate-limited

	hasPeers, hasLease func(*store.Replica) bool                                // tests replace these functions
	awaitRejoins       func(context.Context, kernel.Location, kernel.ProcessID) // see datagroup.Client.AwaitRejoins

	// revision is the latest catalog revision whose changes all leaders have noted.
	revision atomic.Uint64

	// Constant after Start.
	router        *rpc.Router
	groups        *datagroup.Client
	onLead        []func(*Leader) // see NewTerms
	onResume      []func()        // called when Yield ends its hold on a leader's ownWork
	onKV          []func(group uint32, index uint64, kvs []kernel.KV)
	onDeadLetters func(*store.DeadLetterBatch)
	forwarder     Forwarder // may be nil
	onPut         []PutCheck
	onSplit       []func(*catalog.State, *catalog.FinishSplit) []store.KeySelector
	onIdle        func(ctx context.Context, addr kernel.ShareGroupAddress, created uint64, why Reason) error
	usedAs        func(kernel.ShareGroupAddress) Use // may be nil

	mu            sync.Mutex // acquired before Leader.mu
	leaders       map[kernel.Location]*Leader
	advanced      chan struct{}            // closed and replaced when revision changes
	starts        map[uint32]*sync.RWMutex // see startLock
	splitFailures map[uint32]splitFailure  // by source
}

// NewHost returns a host without leaders.
func NewHost(cfg Config) *Host {
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.RejoinWait <= 0 {
		cfg.RejoinWait = 10 * time.Second
	}

	h := &Host{
		cfg:           cfg,
		hasPeers:      hasPeers,
		hasLease:      (*store.Replica).HasLease,
		leaders:       make(map[kernel.Location]*Leader),
		advanced:      make(chan struct{}),
		starts:        make(map[uint32]*sync.RWMutex),
		splitFailures: make(map[uint32]splitFailure),
	}
	h.ctx, h.cancel = context.WithCancel(context.Background())
	h.deletionLog = cfg.Logger.Sample(&zerolog.BurstSampler{Burst: maxDeletionLogs, Period: time.Minute})
	h.unwatch = cfg.View.Watch(h.observe)
	h.revision.CompareAndSwap(0, cfg.View.Revision())
	return h
}

// OnKV adds a hook for the key-value writes that any replica applies; see store.Config.Watch.
func (h *Host) OnKV(fn func(group uint32, index uint64, kvs []kernel.KV)) {
	h.onKV = append(h.onKV, fn)
}

// OnDeadLetters sets the publisher of dead letters; see store.Config.OnDeadLetters.
func (h *Host) OnDeadLetters(fn func(*store.DeadLetterBatch)) { h.onDeadLetters = fn }

// PutCheck checks the Puts of an append. An error rejects the append. If omit is true, the append is made without its
// Puts. mayPostpone allows the check to omit the Puts and commit them itself later. It must not block.
type PutCheck func(loc kernel.Location, a *datagroup.Append, mayPostpone bool) (omit bool, err error)

// OnPut adds a check of the Puts of each append.
func (h *Host) OnPut(fn PutCheck) { h.onPut = append(h.onPut, fn) }

// OnUse sets the hook that tells how the broker itself uses a queue. fn must not block.
func (h *Host) OnUse(fn func(kernel.ShareGroupAddress) Use) { h.usedAs = fn }

// OnIdle sets the hook that deletes a share group from the catalog, unless it is missing or its creation revision
// differs. The Reason says whether the hook may still keep it. If the hook returns an error other than CodePrecondition,
// the leader logs the error and tries again.
func (h *Host) OnIdle(fn func(ctx context.Context, addr kernel.ShareGroupAddress, created uint64, why Reason) error) {
	h.onIdle = fn
}

// Start connects the host to the node's router. It must precede Lead and OpenProcess.
func (h *Host) Start(router *rpc.Router, groups *datagroup.Client) {
	h.router, h.groups = router, groups
	h.awaitRejoins = groups.AwaitRejoins
}

// isLocal reports whether a process is this node's current process, or one that it ran before a restart.
func (h *Host) isLocal(id kernel.ProcessID) bool {
	_, local, _ := h.router.Locate(kernel.Location{Process: id})
	return local
}

// Close ends all leaders and closes the in-memory group. It is idempotent.
func (h *Host) Close() {
	h.unwatch()
	h.mu.Lock()
	h.cancel()
	h.mu.Unlock()
	h.workers.Wait()
}

// Lead ends the current Leader of a data group, if any, and starts a new one unless term is 0. It does not block. Lead,
// Written, DeadLetters and Yield are callbacks of the node's replicas.
func (h *Host) Lead(group uint32, store *store.Replica, term uint64) {
	h.lead(kernel.Location{Group: group}, store, term)
}

// Written calls the OnKV hooks.
func (h *Host) Written(group uint32, index uint64, kvs []kernel.KV) {
	for _, fn := range h.onKV {
		fn(group, index, kvs)
	}
}

// DeadLetters calls the OnDeadLetters hook.
func (h *Host) DeadLetters(group uint32, b *store.DeadLetterBatch) {
	if h.ctx.Err() == nil && h.onDeadLetters != nil && h.beginDeadLetters(group, b) {
		h.onDeadLetters(b)
		return
	}
	for i := range b.Letters {
		b.Done(i, true) // the next leader publishes it
	}
}

// beginDeadLetters registers a batch in its leader's ownWork, so that a planned leader change waits for it. It reports
// false if the batch must wait.
func (h *Host) beginDeadLetters(group uint32, b *store.DeadLetterBatch) bool {
	l, ok := h.Leader(kernel.Location{Group: group})
	if !ok || b.Refused { // no leader repeats the dead letter of a refused publish
		return true
	}
	if _, ok := l.work.begin(); !ok {
		return false
	}
	b.AfterDone(l.work.end)
	return true
}

// OpenProcess opens an empty in-memory group for a process ID, and serves it until ctx ends.
// It sets cfg.OnDeadLetters, and reports a failure to cfg.OnFailure.
func (h *Host) OpenProcess(ctx context.Context, id kernel.ProcessID, cfg store.Config) {
	h.mu.Lock()
	defer h.mu.Unlock()

	if h.ctx.Err() != nil {
		return
	}
	h.workers.Go(func() {
		cfg.OnDeadLetters = func(b *store.DeadLetterBatch) { h.DeadLetters(0, b) }
		replica, err := store.OpenVolatile(cfg)
		if err != nil {
			cfg.OnFailure(err)
			return
		}
		defer replica.Close()

		loc := kernel.Location{Process: id}
		h.lead(loc, replica, store.VolatileTerm)
		select {
		case <-ctx.Done():
		case <-h.ctx.Done():
		}
		h.lead(loc, nil, 0)
	})
}

func (h *Host) lead(loc kernel.Location, store *store.Replica, term uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if l := h.leaders[loc]; l != nil {
		l.cancel()
		delete(h.leaders, loc)
	}
	if term != 0 && h.ctx.Err() == nil {
		h.leaders[loc] = newLeader(h, loc, store, term)
		h.workers.Go(h.leaders[loc].run)
	}
}

// Leader returns the leader of a group if this node leads it.
func (h *Host) Leader(loc kernel.Location) (*Leader, bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if l := h.leaders[loc]; l != nil && l.ready.Load() && l.ctx.Err() == nil {
		return l, true
	}
	return nil, false
}

const (
	// workTime is how long a leader's own work may take to finish before a planned leader change.
	// Clients are served meanwhile.
	workTime = 2 * time.Second
	// yieldTime is how long clients then get to detach.
	yieldTime = 500 * time.Millisecond
)

// FinishWork stops the workers and dead letters of all data groups for good, and waits until they have
// settled what they have published. A stopping node calls it while it can still commit.
func (h *Host) FinishWork() {
	h.mu.Lock()
	leaders := slices.Collect(maps.Values(h.leaders))
	h.mu.Unlock()
	ctx, cancel := context.WithTimeout(h.ctx, workTime)
	defer cancel()
	for _, l := range leaders {
		l.work.hold()
	}
	for _, l := range leaders {
		l.work.await(ctx)
	}
}

// Yield prepares a planned leadership transfer, so that it repeats no message: it finishes the
// leader's own work, pauses appends and deliveries, and commits the acks that have arrived.
// A leader that does not serve yet waits. Call resume once after the transfer, whether or not it
// succeeded.
func (h *Host) Yield(ctx context.Context, id uint32) (resume func()) {
	start := h.startLock(id)
	start.RLock()
	l, ok := h.Leader(kernel.Location{Group: id})
	if !ok {
		return start.RUnlock
	}
	limit := workTime
	if deadline, ok := ctx.Deadline(); ok { // work that is stuck must leave time for the transfer
		limit = min(limit, time.Until(deadline)/4)
	}
	finishing, cancel := context.WithTimeout(ctx, limit)
	l.work.hold()
	l.work.await(finishing)
	cancel()

	ctx, cancel = context.WithTimeout(ctx, yieldTime)
	defer cancel()
	resumeAppends := h.groups.Pause(ctx, l.location)
	l.delayed.await(ctx.Done())
	l.pauseDelivery(true)
	l.awaitAcks(ctx)
	if l.inboxes != nil {
		_ = l.inboxes.SyncAcks(ctx) // the consumers repeat lost acks at the next leader
	}
	l.store.CommitAcks(ctx)
	return func() {
		defer start.RUnlock()
		l.pauseDelivery(false)
		// After a transfer the term ends a moment later, and appends would fail until then.
		if leads(l.store) {
			resumeAppends()
			l.work.release()
			for _, fn := range h.onResume {
				fn()
			}
		}
	}
}

// startLock returns the lock that a group's leader holds while it starts to serve. Yield holds it
// for reading, so that no leader starts during a leadership transfer, when Raft rejects appends.
func (h *Host) startLock(group uint32) *sync.RWMutex {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.starts[group] == nil {
		h.starts[group] = new(sync.RWMutex)
	}
	return h.starts[group]
}

// observe is the view's watcher.
func (h *Host) observe(before, after *catalog.State, changes []catalog.Op) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, l := range h.leaders {
		l.observe(before, after, changes)
	}
	h.revision.Store(after.Revision())
	close(h.advanced)
	h.advanced = make(chan struct{})
}
