package leader

import (
	"cmp"
	"context"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// verifyChunk is the number of topics that the background pass compares at a time.
	verifyChunk = 256
	// retryWait is the pause after a failed change of the store or the catalog.
	retryWait = time.Second
	// catchUpWait is how long a leader waits for a revision before it checks whether the catalog was rolled back; see
	// catchUp.
	catchUpWait = time.Second
)

// reconciler tracks the topics whose stored state may differ from the view. Each topic has its own goroutine while it is
// compared, so that a large topic does not delay the others; their changes share commits. Leader.mu guards all but the
// channels and atomics.
type reconciler struct {
	pending map[kernel.TopicID]*comparison
	running map[kernel.TopicID]*comparison
	failed  map[kernel.TopicID]bool

	// A pass compares every topic once. It runs at the start of the term and after changes that
	// may affect any topic.
	visited map[kernel.TopicID]bool // by the current pass; nil when it is complete
	passed  chan struct{}           // closed when the pass is complete
	restart chan struct{}           // capacity 1

	// generation increases whenever a topic may have ceased to match the view.
	generation atomic.Uint64
	// barrier is the revision of a Config.Barrier in this term, or 0.
	barrier atomic.Uint64
}

// comparison is a request to reconcile one topic.
type comparison struct {
	all    bool     // compare all share groups
	groups []string // otherwise these
	done   chan struct{}
	err    error // set before done is closed

	batch   *store.Batch
	needs   uint64 // highest revision of the stored state that the batch replaces
	current bool   // the view has every command that an earlier leader saw and that still exists
	dropped []store.ShareGroupID
	changed []string // share groups whose deletion may have to be scheduled
}

func (r *reconciler) init() {
	r.pending, r.failed = make(map[kernel.TopicID]*comparison), make(map[kernel.TopicID]bool)
	r.running, r.restart = make(map[kernel.TopicID]*comparison), make(chan struct{}, 1)
	r.startPass()
}

func (r *reconciler) startPass() {
	if r.visited == nil {
		r.passed = make(chan struct{})
	}
	r.visited = make(map[kernel.TopicID]bool)
	r.generation.Add(1)
	wakeup.Signal(r.restart)
}

// request returns the next comparison of a topic. l.mu is held.
func (l *Leader) request(id kernel.TopicID) *comparison {
	c := l.pending[id]
	if c == nil {
		c = &comparison{done: make(chan struct{})}
		l.pending[id] = c
		if l.running[id] == nil {
			go l.reconcile(id)
		}
	}

	if l.unverified(id) {
		c.all = true
		delete(l.failed, id)
		if l.visited != nil {
			l.visited[id] = true
		}
	}
	return c
}

func (r *reconciler) unverified(id kernel.TopicID) bool {
	return r.failed[id] || (r.visited != nil && !r.visited[id])
}

// outstanding returns the comparison after which a topic matches the view, and requests one if
// necessary. It returns nil if the topic matches now. l.mu is held.
func (l *Leader) outstanding(id kernel.TopicID) *comparison {
	if l.unverified(id) || l.pending[id] != nil {
		return l.request(id)
	}
	return l.running[id]
}

// observe notes the topics and share groups that a catalog command changed.
func (l *Leader) observe(before, after *catalog.State, changes []catalog.Op) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if !l.ready.Load() { // the first pass is still to come
		return
	}
	l.noteReplicas(after)
	note := func(id kernel.TopicID, all bool, group string) {
		t, ok := after.TopicByID(id)
		if !ok {
			t, ok = before.TopicByID(id)
		}
		if !ok || !t.StoredAt(l.location) {
			return
		}

		l.generation.Add(1)
		c := l.request(id)
		c.all = c.all || all
		if !c.all {
			c.groups = append(c.groups, group)
		}
	}

	if changes == nil {
		l.startPass()
	}
	for _, op := range changes {
		switch op := op.(type) {
		case catalog.PutPolicy, catalog.DropPolicy, catalog.RaiseVersion:
			l.startPass()
		case catalog.PutTopic:
			note(op.Topic.ID, true, "")
		case catalog.DropTopic:
			note(op.ID, true, "")
		case catalog.PutShareGroup:
			note(op.Group.Topic, false, op.Group.Address.Group)
		case catalog.DropShareGroup:
			note(op.Topic, false, op.Group)
		case catalog.PutHolder:
			note(op.Topic, false, op.Group)
		case catalog.DropHolder:
			note(op.Topic, false, op.Group)
		}
	}
}

// Sync returns once the store's topic and its share groups match the catalog as of revision or
// later. It is cheap if they already do. Errors: CodeUnavailable.
func (l *Leader) Sync(ctx context.Context, topic kernel.TopicID, revision uint64) error {
	return l.sync(ctx, revision, topic)
}

func (l *Leader) sync(ctx context.Context, revision uint64, topics ...kernel.TopicID) error {
	if err := l.awaitRevision(ctx, revision); err != nil {
		return err
	}

	var list []*comparison
	l.mu.Lock()
	for _, id := range topics {
		if c := l.outstanding(id); c != nil {
			list = append(list, c)
		}
	}
	l.mu.Unlock()

	for _, c := range list {
		if err := l.await(ctx, c.done, "a change to a topic"); err != nil {
			return err
		}
		if c.err != nil {
			return kernel.NewError(kernel.CodeUnavailable, "failed to update a topic in %v: %v", l.location, c.err)
		}
	}
	return nil
}

// verify runs the passes until the term ends.
func (l *Leader) verify() {
	for {
		select {
		case <-l.restart:
		case <-l.ctx.Done():
			return
		}

		var ids []kernel.TopicID
		l.host.cfg.View.State().TopicsAt(l.location, func(t *kernel.Topic) { ids = append(ids, t.ID) })
		for chunk := range slices.Chunk(append(ids, l.store.TopicIDs()...), verifyChunk) {
			_ = l.sync(l.ctx, 0, chunk...) // a topic that fails is retried separately
		}

		l.mu.Lock()
		if len(l.restart) == 0 && l.ctx.Err() == nil {
			l.visited = nil
			close(l.passed)
		}
		l.mu.Unlock()
	}
}

// reconcile runs the comparisons of one topic until none is pending.
func (l *Leader) reconcile(id kernel.TopicID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for c := l.pending[id]; c != nil; c = l.pending[id] {
		delete(l.pending, id)
		l.running[id] = c
		l.mu.Unlock()

		c.err = l.apply(id, c)

		l.mu.Lock()
		l.finish(id, c)
	}
	delete(l.running, id)
}

// apply compares a topic and commits the differences. It changes nothing on the basis of a view
// that is older than what the store reflects.
func (l *Leader) apply(id kernel.TopicID, c *comparison) error {
	for {
		state := l.host.cfg.View.State()
		c.batch = l.store.NewBatch(l.term)
		c.needs = 0
		c.dropped = nil
		c.changed = nil
		l.compareTopic(state, id, c)
		if c.needs <= state.Revision() || c.current {
			return l.commit(state, id, c)
		}
		if err := l.catchUp(c); err != nil {
			return err
		}
	}
}

// commit commits the differences between a stored topic and state.
func (l *Leader) commit(state *catalog.State, id kernel.TopicID, c *comparison) error {
	delay := l.droppedDelayTopic(state, id)
	err := c.batch.Commit(l.ctx)

	// If the term has ended, the next leader drops the topic without knowing its kind.
	if delay != nil && (err == nil || l.ctx.Err() != nil) {
		l.countDropped(state, id, delay)
	}
	return err
}

// catchUp waits until this node has applied the catalog revision that an earlier leader used. A
// recovery can roll the catalog back below that revision, so after catchUpWait it commits a no-op
// catalog command (a barrier) and waits for that instead.
func (l *Leader) catchUp(c *comparison) error {
	ctx, cancel := context.WithTimeout(l.ctx, catchUpWait)
	defer cancel()

	if l.barrier.Load() == 0 {
		if l.awaitRevision(ctx, c.needs) == nil {
			return nil
		}
		revision, err := l.host.cfg.Barrier(l.ctx)
		if err != nil {
			return err
		}
		l.barrier.Store(revision)
	}
	c.current = true
	return l.awaitRevision(l.ctx, l.barrier.Load())
}

// finish updates the leader's own state after a comparison. l.mu is held.
func (l *Leader) finish(id kernel.TopicID, c *comparison) {
	defer close(c.done)
	for _, dropped := range c.dropped {
		if g := l.groups[dropped]; g != nil && !l.stored(g) {
			delete(l.groups, dropped)
			g.stopTimer()
			close(g.dropped)
		}
	}

	for _, name := range c.changed {
		if g := l.track(id, name); g != nil {
			l.schedule(g)
		}
	}

	if c.err == nil {
		return
	}
	l.failed[id] = true
	if l.pending[id] != nil {
		l.request(id) // the next comparison must repeat the failed changes
	}
	if l.ctx.Err() != nil {
		return
	}

	l.Tasks().Report(reconcileTask, c.err)
	if !kernel.UnavailableOrUnknown(c.err) {
		l.host.cfg.Logger.Error().Err(c.err).Stringer("topic_id", id).
			Msg("failed to apply a catalog change to a topic; will retry")
	}
	time.AfterFunc(retryWait, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.outstanding(id)
	})
}

// compareTopic adds the changes that make a stored topic match state.
func (l *Leader) compareTopic(state *catalog.State, id kernel.TopicID, c *comparison) {
	revision := state.Revision()
	stored, exists := l.store.Topic(id)
	topic, ok := state.TopicByID(id)
	if !ok || !topic.StoredAt(l.location) {
		if exists {
			c.needs = stored.Revision
			c.batch.DropTopic(id, revision)
			for _, info := range l.store.ShareGroupsOf(id) {
				c.dropped = append(c.dropped, info.ID)
			}
		}
		return
	}

	retention := l.host.cfg.View.Retention(topic)
	if exists && stored.Partitions[0].Retention != retention {
		c.needs = stored.Revision
		c.batch.SetRetention(id, retention, max(revision, stored.Revision))
	}
	if missing := missingPartitions(topic.PartitionsAt(l.location), stored); len(missing) > 0 {
		c.batch.CreatePartitions(topic, missing, retention, revision)
	}

	if !c.all {
		slices.Sort(c.groups)
		for _, name := range slices.Compact(c.groups) {
			spec, _ := state.ShareGroup(id, name)
			l.compareGroup(revision, topic, name, spec, c)
		}
		return
	}

	// Creations precede drops, so that a new owner keeps the records that an old one held back.
	state.ShareGroupsOf(id, func(spec *catalog.ShareGroup) { l.compareGroup(revision, topic, spec.Address.Group, spec, c) })
	for _, info := range l.store.ShareGroupsOf(id) {
		if _, ok := state.ShareGroup(id, info.Spec.Address.Group); !ok {
			l.compareGroup(revision, topic, info.Spec.Address.Group, nil, c)
		}
	}
}

// missingPartitions removes the stored partitions from indexes. Counting them is not enough: after
// a recovery has rolled the catalog back, a spread topic may grow into other groups than before.
func missingPartitions(indexes []int32, stored store.TopicInfo) []int32 {
	return slices.DeleteFunc(indexes, func(index int32) bool {
		_, ok := slices.BinarySearchFunc(stored.Partitions, index, func(p store.PartitionInfo, index int32) int {
			return cmp.Compare(p.Index, index)
		})
		return ok
	})
}

// compareGroup adds the changes that make a stored share group match spec. spec is nil if the catalog does not have it.
func (l *Leader) compareGroup(revision uint64, topic *kernel.Topic, name string, spec *catalog.ShareGroup, c *comparison) {
	info, exists := l.store.ShareGroupByName(topic.ID, name)
	if exists && (spec == nil || spec.Created != info.Revision) {
		c.needs = max(c.needs, info.Revision)
		c.batch.DropShareGroup(info.ID, revision)
		c.dropped, exists = append(c.dropped, info.ID), false
	}
	if spec == nil {
		return
	}

	limits := l.host.cfg.View.Limits(topic, spec)
	if exists {
		limits = withLastExchange(limits, info.Spec.Limits)
	}
	switch {
	case !exists:
		c.batch.CreateShareGroup(store.ShareGroupSpec{
			Address:   spec.Address,
			Topic:     topic.ID,
			Owner:     spec.Owner,
			FromStart: spec.FromStart,
			Start:     spec.Start,
			Limits:    limits,
		}, spec.Created)
	case info.Spec.Owner != spec.Owner || !sameLimits(info.Spec.Limits, limits):
		c.needs = max(c.needs, info.LimitsRevision)
		c.batch.Configure(info, spec.Owner, orNoLimits(limits), max(revision, info.LimitsRevision))
	}

	if !spec.Address.IsPrivate() && (info.Marks != 0 || mayBecomeIdle(topic, spec, limits)) {
		c.changed = append(c.changed, name)
	}
}

// withLastExchange returns next, with the dead-letter exchange of the stored limits if next has none; see
// kernel.Limits.KeepsDeadLetters. Both may be nil.
func withLastExchange(next, stored *kernel.Limits) *kernel.Limits {
	l := orNoLimits(next)
	if l.DeadLetter || stored == nil || !stored.KeepsDeadLetters {
		return next
	}

	l.KeepsDeadLetters = true
	l.DeadLetterExchange = stored.DeadLetterExchange
	l.DeadLetterKey = stored.DeadLetterKey
	l.DeadLetterAuthor = stored.DeadLetterAuthor
	return &l
}

func sameLimits(a, b *kernel.Limits) bool {
	return a == b || reflect.DeepEqual(orNoLimits(a), orNoLimits(b))
}

func orNoLimits(l *kernel.Limits) kernel.Limits {
	if l == nil {
		return kernel.NoLimits()
	}
	return *l
}
