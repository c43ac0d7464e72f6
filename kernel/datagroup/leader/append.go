package leader

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/metasvc/version"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// delayedBytes is the size of the delayed appends at which Wait holds publishers back. Append fails at four times
	// this size. See delayedAppends.
	delayedBytes = 16 << 20
	// delayedOverhead is the memory of a delayed append apart from its data.
	delayedOverhead = 256
	// delayedTimeout is how long appends wait for their topics, and delayedRetry is the pause after a failed change to a
	// topic.
	delayedTimeout = 10 * time.Second
	delayedRetry   = 50 * time.Millisecond
	// maxPublishDelay bounds one Wait.
	maxPublishDelay = 2 * time.Second
)

// errDelayed matches kernel.ErrBusy, so that a publisher waits and tries again.
var errDelayed = &kernel.Error{
	Code:   kernel.CodeLimit,
	Cause:  kernel.CauseBusy,
	Detail: "too many bytes waiting for topics to be created or changed",
}

// resolved holds the store's partitions for a datagroup.Targets. The leader caches it in Targets.Resolved.
type resolved struct {
	leader     *Leader
	generation atomic.Uint64 // of the reconciler, when the topics last matched the view
	parts      []store.PartitionID
	set        *store.TargetSet
	err        error // why nothing may be appended; such a value is not cached
}

// delayedAppends holds the appends to topics that the store has not yet created or changed as the catalog view requires.
// All later appends wait there too, to keep the order. It is normally empty.
type delayedAppends struct {
	bytes atomic.Int64 // includes the append that is being stored

	mu      sync.Mutex
	list    []*delayedAppend
	drained chan struct{} // closed when the list becomes empty
}

type delayedAppend struct {
	datagroup.Append
	done  kernel.Completion
	token uint64
	size  int64
}

// await waits until the list is empty or stop is closed, for at most maxPublishDelay.
func (d *delayedAppends) await(stop <-chan struct{}) {
	d.mu.Lock()
	drained := d.drained
	d.mu.Unlock()
	if drained != nil {
		select {
		case <-drained:
		case <-stop:
		case <-time.After(maxPublishDelay):
		}
	}
}

// Wait implements datagroup.Group.
func (l *Leader) Wait(stop <-chan struct{}) error {
	if l.delayed.bytes.Load() > delayedBytes {
		l.delayed.await(stop)
		return nil
	}
	return l.store.Wait(stop)
}

// Congested implements datagroup.Group.
func (l *Leader) Congested() bool {
	return l.delayed.bytes.Load() > delayedBytes || l.store.Congested()
}

// NewSender implements datagroup.Leader.
func (l *Leader) NewSender(client, first uint64, done kernel.Completion) datagroup.Sender {
	return store.NewSender(l.store, l.term, client, first, done)
}

// Append implements datagroup.Group. It never blocks.
func (l *Leader) Append(a *datagroup.Append, done kernel.Completion, token uint64) error {
	a = startTTL(a)
	if len(a.Puts) > 0 {
		a.Burst.End() // the checks may wait for the key-value store
		l.putting.Lock()
		defer l.putting.Unlock()

		// Postponed writes must not overtake delayed appends.
		mayPostpone := a.Unconfirmed && a.Targets == nil && l.delayed.bytes.Load() == 0
		for _, check := range l.host.onPut {
			omit, err := check(l.location, a, mayPostpone)
			if err != nil {
				return err
			}
			if omit {
				without := *a // the caller may send a again
				without.Puts = nil
				a = &without
			}
		}

		if mayPostpone && len(a.Puts) == 0 { // the store would commit an empty write
			if done != nil {
				done.Completed(token, kernel.Result{Offset: -1})
				done.Flush()
			}
			return nil
		}
	}

	if l.delayed.bytes.Load() == 0 {
		if r, ok := l.resolve(a.Targets); ok {
			return l.write(a, r, done, token)
		}
	}
	return l.delay(a, done, token)
}

// resolve returns the partitions of targets, which may be nil. ok is false if their topics may
// not match the view yet.
func (l *Leader) resolve(targets *datagroup.Targets) (_ *resolved, ok bool) {
	if targets == nil || len(targets.Partitions) == 0 {
		return nil, true
	}

	r, _ := targets.Resolved.Load().(*resolved)
	if r != nil && r.leader == l && r.generation.Load() == l.generation.Load() {
		return r, true
	}
	if l.host.revision.Load() < targets.Revision {
		return nil, false
	}

	l.mu.Lock()
	generation, ok := l.generation.Load(), true
	for _, p := range targets.Partitions {
		ok = l.outstanding(p.Topic) == nil && ok
	}
	l.mu.Unlock()

	if !ok {
		return nil, false
	}
	r = l.cached(targets)
	r.generation.Store(generation)
	return r, true
}

// cached returns the partitions of targets, which may be nil. It calls lookUp only if targets has no result from this
// leader yet, because partition IDs never change.
func (l *Leader) cached(targets *datagroup.Targets) *resolved {
	if targets == nil || len(targets.Partitions) == 0 {
		return nil
	}
	r, _ := targets.Resolved.Load().(*resolved)
	if r == nil || r.leader != l {
		r = l.lookUp(targets.Partitions)
		r.err = l.checkTargets(targets, r.parts)
		if r.err == nil {
			targets.Resolved.Store(r)
		}
	}
	return r
}

// lookUp finds partitions in the store. A deleted one gets ID 0, whose records the store counts as
// discarded.
func (l *Leader) lookUp(partitions []datagroup.Partition) *resolved {
	r := &resolved{leader: l, parts: make([]store.PartitionID, len(partitions))}
	for i, id := range partitions {
		if p, err := l.store.PartitionOf(id.Topic, id.Index); err == nil {
			r.parts[i] = p.ID()
		}
	}
	r.set = l.store.Targets(r.parts...)
	return r
}

// checkTargets returns an error unless parts, the result of lookUp, has every target that the view has.
// Only an append to a deleted topic may be discarded and confirmed.
func (l *Leader) checkTargets(targets *datagroup.Targets, parts []store.PartitionID) error {
	state := l.host.cfg.View.State()
	for i, p := range targets.Partitions {
		t, ok := state.TopicByID(p.Topic)
		switch {
		case !ok:
		case len(t.Copies) > targets.Copies:
			return rpc.ErrMoved
		case t.Migrating():
			return t.ErrMigrating()
		case parts[i] != 0:
		case p.Index < 0 || p.Index >= t.Partitions:
			return kernel.Errorf(kernel.CodeNotFound, "topic", t.Name, "partition %d does not exist", p.Index)
		case t.LocationOf(p.Index) != l.location:
			return rpc.ErrMoved
		default:
			return kernel.Errorf(kernel.CodeUnavailable, "topic", t.Name, "partition %d is being created", p.Index)
		}
	}
	return nil
}

// write passes an append to the store. r is nil if it has no targets.
func (l *Leader) write(a *datagroup.Append, r *resolved, done kernel.Completion, token uint64) error {
	err := l.writeByKind(a, r, done, token)
	if err != nil && a.Record == nil && !a.More {
		l.store.ProposeNow() // earlier batches may be waiting for this one
	}
	return err
}

// writeByKind calls the store's method for the kind of append.
func (l *Leader) writeByKind(a *datagroup.Append, r *resolved, done kernel.Completion, token uint64) error {
	opt := store.RecordOptions{Key: a.Key, Puts: a.Puts, More: a.More, Burst: a.Burst}
	switch {
	case l.ctx.Err() != nil:
		return rpc.ErrNotLeader
	case r == nil:
		return l.store.AppendRecord(nil, a.Record, opt, done, token)
	case r.err != nil:
		return r.err
	case len(a.Names) > 0 && l.inboxes != nil:
		return l.inboxes.Append(a, r.set, done, token)
	}

	set := r.set
	if len(a.Forward) > 0 {
		set = l.forwardingSet(a, r)
	}
	if a.Batch != nil {
		b := store.EncodedBatch{Raw: a.Batch, ID: a.Key.ID, Transaction: store.Transaction(a.Transaction), More: a.More}
		if b.ID == (kernel.DedupID{}) && len(a.Forward) == 0 {
			b.First = r.parts[0]
		}
		if a.FirstSequence != kernel.FirstSequenceDefault && l.host.cfg.View.State().Version() >= version.V3 {
			b.FirstSequence = a.FirstSequence
		}
		return l.store.AppendEncoded(set, &b, done, token)
	}
	return l.store.AppendRecord(set, a.Record, opt, done, token)
}

// forwardingSet returns the target set of an append with Forward.
func (l *Leader) forwardingSet(a *datagroup.Append, r *resolved) *store.TargetSet {
	forward := make([]store.PartitionID, 0, 4)
	for i, p := range a.Targets.Partitions {
		if slices.Contains(a.Forward, p.Topic) {
			forward = append(forward, r.parts[i])
		}
	}
	return l.store.Forwarding(r.set, forward)
}

// delay queues a copy of an append.
func (l *Leader) delay(a *datagroup.Append, done kernel.Completion, token uint64) error {
	if l.ctx.Err() != nil {
		return rpc.ErrNotLeader
	}

	d := &delayedAppend{Append: *a, done: done, token: token, size: delayedOverhead}
	d.Burst = nil // another goroutine stores it
	clone := func(b []byte) []byte {
		d.size += int64(len(b))
		return bytes.Clone(b)
	}
	d.Batch, d.Puts = clone(a.Batch), slices.Clone(a.Puts)
	for i, kv := range a.Puts {
		d.Puts[i] = kernel.KV{Key: clone(kv.Key), Value: clone(kv.Value)}
	}

	if r := a.Record; r != nil {
		d.Record = &kernel.Record{
			Key:       clone(r.Key),
			Value:     clone(r.Value),
			Timestamp: r.Timestamp,
			Headers:   make([]kernel.Header, len(r.Headers)),
		}
		for i, h := range r.Headers { // a key may alias the caller's buffer too
			d.Record.Headers[i] = kernel.Header{Key: string(clone([]byte(h.Key))), Value: clone(h.Value)}
		}
	}

	q := &l.delayed
	q.mu.Lock()
	defer q.mu.Unlock()

	if q.bytes.Load() > 4*delayedBytes {
		return errDelayed
	}
	q.list = append(q.list, d)
	if q.bytes.Add(d.size) == d.size {
		q.drained = make(chan struct{})
		go l.drain()
	}
	return nil
}

// writeDelayed passes a delayed append to the store. It waits while the store is busy, because the publisher has
// gone on and can no longer repeat the append.
func (l *Leader) writeDelayed(d *delayedAppend) error {
	for {
		err := l.write(&d.Append, l.cached(d.Targets), d.done, d.token)
		if !errors.Is(err, kernel.ErrBusy) {
			return err
		}

		l.store.ProposeNow()           // the appends before this one may be waiting for more
		_ = l.store.Wait(l.ctx.Done()) // the next write reports a store that is still busy or has stopped
	}
}

// drain stores the delayed appends in order, until none is left.
func (l *Leader) drain() {
	d := &l.delayed
	for more := true; more; {
		d.mu.Lock()
		list := d.list
		d.list = nil
		d.mu.Unlock()

		var size int64
		failed := l.awaitTopics(list)
		for _, d := range list {
			size += d.size
			err := failed
			if err == nil {
				err = l.writeDelayed(d)
			}
			if err != nil && d.done == nil {
				l.host.cfg.Discards.Add(kernel.DiscardPublishFailed, 1, kernel.DiscardSource{})
			} else if err != nil {
				d.done.Completed(d.token, kernel.Result{Offset: -1, Err: err})
				d.done.Flush()
			}
		}

		d.mu.Lock()
		more = d.bytes.Add(-size) > 0
		if !more {
			close(d.drained)
		}
		d.mu.Unlock()
	}
}

// awaitTopics waits once for the topics of all listed appends. Waiting for each append would allow
// only one per commit while a topic keeps changing.
func (l *Leader) awaitTopics(list []*delayedAppend) error {
	var revision uint64
	topics := make(map[kernel.TopicID]bool)
	var last *datagroup.Targets
	for _, d := range list {
		if d.Targets != nil && d.Targets != last {
			last, revision = d.Targets, max(revision, d.Targets.Revision)
			for _, p := range last.Partitions {
				topics[p.Topic] = true
			}
		}
	}

	ctx, cancel := context.WithTimeout(l.ctx, delayedTimeout)
	defer cancel()

	for {
		err := l.sync(ctx, revision, slices.Collect(maps.Keys(topics))...)
		switch {
		case err == nil:
			return nil
		case l.ctx.Err() != nil:
			return rpc.ErrNotLeader
		case ctx.Err() != nil: // after CodeUnavailable they would be sent again, behind later ones
			return kernel.NewError(kernel.CodeUnknown, "%v", err)
		}

		wakeup.Sleep(ctx, delayedRetry)
	}
}
