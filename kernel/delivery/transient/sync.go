package transient

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// syncTimeout bounds a wait for the other nodes. It exceeds an election and a lease, after
	// which a node that has failed is no longer waited for.
	syncTimeout = rpc.Timeout
	// latePoll is the time after which a node that has not answered is late, and how often a wait
	// then asks whether it has failed.
	latePoll = 100 * time.Millisecond
	// barrierWait bounds a wait for retained publishes.
	barrierWait = 5 * time.Second
)

// Sync returns once every node with a lease routes to this node's subscriptions, and has completed the retained
// publishes that it routed before. A new subscriber therefore gets each retained publish either from its subscription
// or from the retained messages. Sync fails with CodeUnavailable after rpc.Timeout.
func (s *Service) Sync(ctx context.Context) error { return s.sync(ctx, true) }

// SyncRetained waits until every node has completed the retained publishes that it routed before. It takes the place of
// Sync for durable subscriptions, which the other nodes learn from the catalog. It does not wait again for a node that
// failed to apply the catalog change within a lease.
func (s *Service) SyncRetained(ctx context.Context) error { return s.sync(ctx, false) }

// SyncLocal waits only for the retained publishes of this node. It suffices for a subscription to
// which all nodes were routing already.
func (s *Service) SyncLocal(ctx context.Context) error { return s.Retains.wait(ctx) }

func (s *Service) sync(ctx context.Context, filters bool) error {
	s.mu.Lock()
	s.version++
	version := s.version
	for _, src := range s.sources {
		wakeup.Signal(src.wake)
	}
	s.mu.Unlock()

	if err := s.Retains.wait(ctx); err != nil {
		return err
	}
	_, waiting := s.peers()
	if len(waiting) == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()

	// The search for failed nodes runs beside the wait, because the nodes may answer meanwhile.
	failed := make(chan []kernel.ProcessID)
	late := time.AfterFunc(latePoll, func() { s.findFailed(ctx, version, filters, failed) })
	defer late.Stop()

	for {
		changed := s.changed.Wait()
		state := s.cfg.Controller.State()
		s.mu.Lock()
		maps.DeleteFunc(waiting, func(id kernel.ProcessID, node string) bool {
			src := s.sources[node]
			return (src != nil && src.synced >= version) || state.ProcessEnded(id)
		})
		s.mu.Unlock()

		if len(waiting) == 0 {
			return nil
		}
		if allFenced(state, waiting) && late.Stop() {
			late.Reset(0)
		}

		select {
		case <-changed:
		case ids := <-failed:
			maps.DeleteFunc(waiting, func(id kernel.ProcessID, _ string) bool { return slices.Contains(ids, id) })
		case <-ctx.Done():
			return kernel.NewError(kernel.CodeUnavailable, "node %s did not respond",
				slices.Min(slices.Collect(maps.Values(waiting))))
		}
	}
}

func allFenced(state *catalog.State, processes map[kernel.ProcessID]string) bool {
	for id := range processes {
		if !state.ProcessFenced(id) {
			return false
		}
	}
	return true
}

// findFailed sends to failed the processes that a Sync need not wait for, repeatedly until ctx ends. If filters is set,
// it sends none before the announcement of version is complete. Otherwise the announcement serves only to detect the
// processes that do not apply catalog changes.
func (s *Service) findFailed(ctx context.Context, version uint64, filters bool, failed chan<- []kernel.ProcessID) {
	for announce := filters; ; announce = true {
		var revision uint64
		var err error
		var ids []kernel.ProcessID
		if announce {
			revision, err = s.announceVersion(ctx, version)
		}
		if err == nil {
			ids, _ = s.cfg.Controller.Lagging(ctx, revision) // none after an error
		}

		select {
		case failed <- ids:
		case <-ctx.Done():
			return
		}

		if !wakeup.Sleep(ctx, latePoll) {
			return
		}
	}
}

// Barrier counts in-flight retained publishes by generation. A new subscriber starts a generation and waits for the
// publishes of the earlier generations. Those were routed without the subscriber, so it must find them among the
// retained messages. A Barrier is safe for concurrent use.
type Barrier struct {
	changed kernel.Notifier // a generation has ended

	mu         sync.Mutex
	generation uint64
	open       map[uint64]int
}

// Begin must be called before a retained publish is routed, and End with its result once the
// publish has completed or was refused.
func (b *Barrier) Begin() (generation uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.open == nil {
		b.open = make(map[uint64]int)
	}
	b.open[b.generation]++
	return b.generation
}

// End undoes Begin.
func (b *Barrier) End(generation uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.open[generation]--
	if b.open[generation] == 0 {
		delete(b.open, generation)
		b.changed.Broadcast()
	}
}

// wait returns when all earlier publishes have completed, or after barrierWait. It returns
// ctx's error if ctx ends first.
func (b *Barrier) wait(ctx context.Context) error {
	b.mu.Lock()
	last := b.generation
	b.generation++
	b.mu.Unlock()

	var timeout <-chan time.Time
	for changed := b.pending(last); changed != nil; changed = b.pending(last) {
		if timeout == nil {
			timeout = time.After(barrierWait)
		}
		select {
		case <-changed:
		case <-timeout:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// pending returns nil if the generations up to last have ended, and otherwise a channel that is
// closed when one ends.
func (b *Barrier) pending(last uint64) <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	for generation := range b.open {
		if generation <= last {
			return b.changed.Wait()
		}
	}
	return nil
}
