// Package leader serves the data groups that a node leads.
//
// A [Host] runs one [Leader] for each term in which the node leads a data group, and one for the
// process's in-memory group. The catalog is the only source of truth for topics and share groups:
// a leader creates, configures and drops them in its store until the store matches the node's
// view. It also tracks consumers, and decides when an unused queue is deleted.
package leader

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/kernel/rpc"
	"github.com/trivium-mq/trivium/kernel/view"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// Config configures a Host.
type Config struct {
	View     *view.View
	Discards *kernel.Discards
	Logger   zerolog.Logger
	Now      func() time.Time // nil means kernel.Now
	// RejoinWait is how long an auto-delete queue waits for consumers that lost their leader or
	// their connection to it. 0 means 10 s.
	RejoinWait time.Duration

	// Limits, Hold and OnFailure configure the in-memory group; see placement.Config.
	Limits    placement.Limits
	Hold      func() error
	OnFailure func(error)
}

// Host runs a node's leaders. It is created before the node's replicas open, but runs no leader
// until Start. Hooks must be set before Start. Host is safe for concurrent use, and is a
// prometheus.Collector of the corrupt ranges that reads have found.
type Host struct {
	cfg     Config
	ctx     context.Context // ends with Close
	cancel  context.CancelFunc
	unwatch func()
	started chan struct{}
	workers sync.WaitGroup
	corrupt corruptRanges

	// revision is the latest catalog revision whose changes all leaders have noted.
	revision atomic.Uint64
	onKV     atomic.Pointer[[]func(group uint32, index uint64, kvs []placement.KV)]

	// Constant after Start.
	router        *rpc.Router
	groups        *datagroup.Client
	onLead        []func(*Leader)
	onDeadLetters func(*placement.DeadLetterBatch)
	onPut         []func(kernel.Location, []datagroup.KV) error
	onIdle        func(ctx context.Context, addr kernel.GroupAddress, created uint64, why Reason) error

	mu       sync.Mutex // acquired before Leader.mu
	replicas map[kernel.Location]*replica
	advanced chan struct{} // closed and replaced when revision changes
}

// replica is a data group on this node.
type replica struct {
	store  *placement.Group // nil until it is open
	term   uint64           // 0 unless this node leads
	leader *Leader
}

// NewHost returns a host without replicas.
func NewHost(cfg Config) *Host {
	if cfg.Now == nil {
		cfg.Now = kernel.Now
	}
	if cfg.RejoinWait <= 0 {
		cfg.RejoinWait = 10 * time.Second
	}
	h := &Host{cfg: cfg, started: make(chan struct{}), replicas: make(map[kernel.Location]*replica), advanced: make(chan struct{})}
	h.ctx, h.cancel = context.WithCancel(context.Background())
	h.onKV.Store(new([]func(uint32, uint64, []placement.KV)))
	h.unwatch = cfg.View.Watch(h.observe)
	h.revision.CompareAndSwap(0, cfg.View.Revision())
	return h
}

// OnLead adds a hook that is called for each new leader before it serves. The store then shows
// all writes of earlier terms. fn must return quickly.
func (h *Host) OnLead(fn func(*Leader)) { h.onLead = append(h.onLead, fn) }

// OnKV adds a hook for the key-value writes that any replica applies from now on; see
// placement.Config.Watch. Unlike the other hooks, it may be added at any time.
func (h *Host) OnKV(fn func(group uint32, index uint64, kvs []placement.KV)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	hooks := append(slices.Clip(*h.onKV.Load()), fn)
	h.onKV.Store(&hooks)
}

// OnDeadLetters sets the publisher of dead letters; see placement.Config.OnDeadLetters.
func (h *Host) OnDeadLetters(fn func(*placement.DeadLetterBatch)) { h.onDeadLetters = fn }

// OnPut adds a check of the Puts of an append. Its error rejects the append. fn must not block.
func (h *Host) OnPut(fn func(kernel.Location, []datagroup.KV) error) { h.onPut = append(h.onPut, fn) }

// OnIdle sets the hook that deletes a share group from the catalog, unless it is missing or its
// creation revision differs. The Reason says whether the hook may still keep it. After an error
// other than CodePrecondition, the leader logs it and tries again.
func (h *Host) OnIdle(fn func(ctx context.Context, addr kernel.GroupAddress, created uint64, why Reason) error) {
	h.onIdle = fn
}

// Start runs the leaders of the groups that this node leads now or later.
func (h *Host) Start(router *rpc.Router, groups *datagroup.Client) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.router, h.groups = router, groups
	close(h.started)
	for loc := range h.replicas {
		h.update(loc)
	}
}

// Close ends all leaders and closes the in-memory group. It is idempotent.
func (h *Host) Close() {
	h.unwatch()
	h.mu.Lock()
	h.cancel()
	h.mu.Unlock()
	h.workers.Wait()
}

// Configure sets the callbacks of the durable replica cfg.ID, which is about to be opened.
func (h *Host) Configure(cfg *placement.Config) {
	id := cfg.ID
	cfg.OnDeadLetters = h.publishDeadLetters
	cfg.Watch = func(index uint64, kvs []placement.KV) {
		for _, fn := range *h.onKV.Load() {
			fn(id, index, kvs)
		}
	}
	cfg.OnCorruption = func(topic kernel.TopicID, partition int32, bad placement.CorruptRange) {
		if t, ok := h.cfg.View.State().TopicByID(topic); ok {
			h.corrupt.record(&h.cfg.Logger, t, partition, bad, true)
		}
	}
}

// publishDeadLetters holds back the dead letters that a replica finds before Start.
func (h *Host) publishDeadLetters(b *placement.DeadLetterBatch) {
	select {
	case <-h.started:
	case <-h.ctx.Done():
	}
	if h.ctx.Err() == nil && h.onDeadLetters != nil {
		h.onDeadLetters(b)
		return
	}
	for i := range b.Letters {
		b.Done(i, true) // the next leader publishes it
	}
}

// SetReplica adds the open replica of a data group, or removes it if store is nil.
func (h *Host) SetReplica(id uint32, store *placement.Group) {
	h.change(kernel.Location{Group: id}, func(r *replica) { r.store = store })
}

// SetTerm records the term in which this node leads a data group; 0 means that it does not. It
// does not block, and may precede SetReplica.
func (h *Host) SetTerm(id uint32, term uint64) {
	h.change(kernel.Location{Group: id}, func(r *replica) { r.term = term })
}

// OpenProcess opens an empty in-memory group for a process ID, and serves it until ctx ends.
func (h *Host) OpenProcess(ctx context.Context, id kernel.ProcessID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ctx.Err() != nil {
		return
	}
	h.workers.Go(func() {
		store, err := placement.OpenVolatile(placement.Config{
			Logger: h.cfg.Logger, Now: h.cfg.Now, Limits: h.cfg.Limits, Discards: h.cfg.Discards,
			OnDeadLetters: h.publishDeadLetters, OnFailure: h.cfg.OnFailure, Hold: h.cfg.Hold,
		})
		if err != nil {
			h.cfg.OnFailure(err)
			return
		}
		defer store.Close()
		loc := kernel.Location{Process: id}
		h.change(loc, func(r *replica) { r.store, r.term = store, placement.VolatileTerm })
		select {
		case <-ctx.Done():
		case <-h.ctx.Done():
		}
		h.change(loc, func(r *replica) { r.store, r.term = nil, 0 })
	})
}

func (h *Host) change(loc kernel.Location, fn func(*replica)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.replicas[loc] == nil {
		h.replicas[loc] = &replica{}
	}
	fn(h.replicas[loc])
	h.update(loc)
}

// update ends or starts the leader of a replica. h.mu is held.
func (h *Host) update(loc kernel.Location) {
	r := h.replicas[loc]
	if l := r.leader; l != nil && (l.store != r.store || l.term != r.term) {
		l.cancel()
		r.leader = nil
	}
	switch {
	case r.store == nil && r.term == 0:
		delete(h.replicas, loc)
	case r.store != nil && r.term != 0 && r.leader == nil && h.router != nil && h.ctx.Err() == nil:
		r.leader = newLeader(h, loc, r.store, r.term)
		h.workers.Go(r.leader.run)
	}
}

// Leader returns the leader of a group if this node leads it.
func (h *Host) Leader(loc kernel.Location) (*Leader, bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if r := h.replicas[loc]; r != nil && r.leader != nil && r.leader.ready.Load() {
		return r.leader, true
	}
	return nil, false
}

// Replica returns this node's replica of a group. On a follower it may lag behind the leader.
func (h *Host) Replica(loc kernel.Location) (*placement.Group, bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if r := h.replicas[loc]; r != nil && r.store != nil {
		return r.store, true
	}
	return nil, false
}

// Yield prepares a planned leadership transfer, so that it causes no nacks and few
// redeliveries: it pauses appends and deliveries, and commits the acks that arrive shortly after.
// Call resume after the transfer, whether or not it succeeded.
func (h *Host) Yield(ctx context.Context, id uint32) (resume func()) {
	l, ok := h.Leader(kernel.Location{Group: id})
	if !ok {
		return func() {}
	}
	resumeAppends := h.groups.Pause(ctx, l.location)
	l.store.PauseDelivery(true)
	l.awaitAcks(ctx)
	l.store.CommitAcks(ctx)
	return func() {
		l.store.PauseDelivery(false)
		resumeAppends()
	}
}

// observe is the view's watcher.
func (h *Host) observe(before, after *catalog.State, changes []catalog.Op) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, r := range h.replicas {
		if r.leader != nil {
			r.leader.observe(before, after, changes)
		}
	}
	h.revision.Store(after.Revision())
	close(h.advanced)
	h.advanced = make(chan struct{})
}

// Describe implements prometheus.Collector.
func (h *Host) Describe(ch chan<- *prometheus.Desc) {
	ch <- descCorrupt
	ch <- descSkips
}

// Collect implements prometheus.Collector.
func (h *Host) Collect(ch chan<- prometheus.Metric) { h.corrupt.collect(ch) }
