package retained

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
)

// Each commit writes at least one page to the disk, so a sensor that retains ten values a second would
// write gigabytes a day. The leader therefore collects the values that nobody waits for, and commits
// the latest one of each topic once a second. The invariants are:
//
//   - The log has the writes of a key in the order of their arrival. A write that is not collected
//     first has the collected value of its key proposed.
//   - A read sees every value that was collected before it, because it waits for their commit.
//   - A planned leader change or stop commits them, because a batch counts as the leader's own work.

const (
	// writeDelay is how long a batch collects values.
	writeDelay = time.Second
	// maxBatchBytes is the size from which a batch is committed at once.
	maxBatchBytes = 256 << 10
	// maxCollected is the size in bytes of the largest key and value that are collected.
	maxCollected = 16 << 10
)

// writeBehind collects the values of one leader's term. It is safe for concurrent use.
type writeBehind struct {
	s      *Service
	ctx    context.Context // ends with the term
	leader *leader.Leader

	mu       sync.Mutex
	open     *batch // nil if no value waits
	proposed *batch // the latest proposed batch, or nil
}

// batch holds the values of one commit.
type batch struct {
	values   map[string][]byte // by key; nil once it is resolved
	bytes    int
	wait     func(context.Context) error // for the commit; set before closed is closed
	closed   chan struct{}               // closed when the batch takes no more values
	resolved chan struct{}               // closed when its commit has succeeded or failed
}

// collect copies a write to the open batch, and reports whether it did.
func (w *writeBehind) collect(kv kernel.KV) bool {
	if len(kv.Key)+len(kv.Value) > maxCollected {
		return false
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	if w.open == nil && !w.openBatch() {
		return false
	}

	b := w.open
	if old, ok := b.values[string(kv.Key)]; ok {
		b.bytes -= len(kv.Key) + len(old)
	}
	b.values[string(kv.Key)] = bytes.Clone(kv.Value)
	b.bytes += len(kv.Key) + len(kv.Value)
	if b.bytes >= maxBatchBytes {
		w.propose()
	}
	return true
}

// openBatch starts a batch, unless the term is about to end. The caller holds mu.
func (w *writeBehind) openBatch() bool {
	allowed, end, ok := w.leader.BeginWork()
	if !ok {
		return false
	}

	b := &batch{values: make(map[string][]byte), closed: make(chan struct{}), resolved: make(chan struct{})}
	started := w.s.stores.Go(func() {
		defer end()
		w.commit(allowed, b)
	})
	if !started {
		end()
		return false
	}
	w.open = b
	return true
}

// commit proposes a batch after writeDelay, or when allowed ends, and waits for the outcome.
func (w *writeBehind) commit(allowed context.Context, b *batch) {
	defer close(b.resolved)
	select {
	case <-time.After(writeDelay):
	case <-allowed.Done():
	case <-w.ctx.Done():
	case <-b.closed:
	}

	w.mu.Lock()
	if w.open == b {
		w.propose()
	}
	w.mu.Unlock()

	if err := b.wait(w.ctx); err != nil {
		for key := range b.values {
			scope, topic, _, _ := ParseEntry([]byte(key), nil) // it was parsed before it was collected
			w.s.cfg.Discards.Add(kernel.DiscardPublishFailed, 1, kernel.DiscardSource{
				Tenant: tenantOf(scope),
				Topic:  topic,
				Err:    err,
			})
		}
	}
	b.values = nil
}

// propose proposes the open batch. The caller holds mu.
func (w *writeBehind) propose() {
	b := w.open
	w.open, w.proposed = nil, b
	defer close(b.closed)

	puts := make([]kernel.KV, 0, len(b.values))
	for _, key := range slices.Sorted(maps.Keys(b.values)) {
		puts = append(puts, kernel.KV{Key: []byte(key), Value: b.values[key]})
	}

	var err error
	b.wait, err = w.leader.Store().BeginPut(w.leader.Term(), puts)
	if err != nil {
		b.wait = func(context.Context) error { return err }
	}
}

// proposeBefore proposes the open batch if it has one of the keys of puts.
func (w *writeBehind) proposeBefore(puts []kernel.KV) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, kv := range puts {
		if w.open != nil && w.open.values[string(kv.Key)] != nil {
			w.propose()
		}
	}
}

// flush waits until the values that were collected so far are committed or discarded.
func (w *writeBehind) flush(ctx context.Context) error {
	w.mu.Lock()
	if w.open != nil {
		w.propose()
	}
	last := w.proposed
	w.mu.Unlock()

	if last == nil {
		return nil
	}
	select {
	case <-last.resolved:
		return nil
	case <-ctx.Done():
		return kernel.NewError(kernel.CodeUnavailable, "the latest retained messages are not stored yet")
	}
}
