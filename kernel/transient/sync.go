package transient

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

const (
	// syncTimeout bounds a wait for the other nodes. It exceeds a lease, after which a node that
	// has failed is no longer waited for.
	syncTimeout = 10 * time.Second
	// leasePoll is how often such a wait asks which nodes still have a lease.
	leasePoll = 50 * time.Millisecond
	// barrierWait bounds a wait for retained publishes.
	barrierWait = 5 * time.Second
)

// Sync returns once every node with a lease routes to this node's subscriptions, and has
// completed the retained publishes that it routed before. A new subscriber, durable or not,
// therefore gets each of them from its subscription or from the retained messages. Sync fails
// with CodeUnavailable after 10 seconds.
func (s *Service) Sync(ctx context.Context) error {
	s.mu.Lock()
	s.version++
	version := s.version
	for _, src := range s.sources {
		kernel.Signal(src.wake)
	}
	s.mu.Unlock()
	if err := s.Retains.wait(ctx); err != nil {
		return err
	}
	return s.awaitPeers(ctx, func(_ kernel.ProcessID, node string) (done, connected bool) {
		src := s.sources[node]
		return src != nil && src.synced >= version, src != nil
	})
}

// AwaitFilters returns once this node knows the filters of the others, which it must before it
// publishes, or when stop is closed. It waits only just after the node has got a lease, for at
// most 10 seconds, and otherwise costs two atomic loads.
func (s *Service) AwaitFilters(stop <-chan struct{}) {
	for s.ready.Load() != s.lease.Load() {
		changed := s.changed.Wait()
		if s.ready.Load() == s.lease.Load() || !s.cfg.Controller.HasLease() {
			return
		}
		select {
		case <-changed:
		case <-stop:
			return
		case <-s.ctx.Done():
			return
		}
	}
}

// fetchFilters ends AwaitFilters for a lease. No Sync has waited for this node while it had none.
func (s *Service) fetchFilters(lease uint64) {
	err := s.awaitPeers(s.ctx, func(id kernel.ProcessID, _ string) (done, connected bool) {
		l := s.links[id]
		return l != nil && l.fetch(lease), false
	})
	if err != nil && s.ctx.Err() == nil {
		s.cfg.Logger.Warn().Err(err).Msg("failed to fetch the non-durable subscriptions of another node; they miss this node's messages until it is reachable")
	}
	for old := s.ready.Load(); old < lease && !s.ready.CompareAndSwap(old, lease); {
		old = s.ready.Load()
	}
	s.changed.Broadcast()
}

// awaitPeers waits until every other process is done or has no lease. check runs under s.mu.
// The leases are asked for only when a process is late or not connected.
func (s *Service) awaitPeers(ctx context.Context, check func(id kernel.ProcessID, node string) (done, connected bool)) error {
	_, waiting := s.peers()
	if len(waiting) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	poll := time.NewTicker(leasePoll)
	defer poll.Stop()
	for first, ask := true, false; ; first = false {
		changed, late := s.changed.Wait(), ""
		s.mu.Lock()
		for id, node := range waiting {
			done, connected := check(id, node)
			if done {
				delete(waiting, id)
				continue
			}
			late, ask = node, ask || first && !connected
		}
		s.mu.Unlock()
		if ask && len(waiting) > 0 {
			s.keepLeased(ctx, waiting)
		}
		ask = false
		if len(waiting) == 0 {
			return nil
		}
		select {
		case <-changed:
		case <-poll.C:
			ask = true
		case <-ctx.Done():
			return kernel.Errorf(kernel.CodeUnavailable, "", "", "node %s did not respond", late)
		}
	}
}

// keepLeased removes the processes that have no lease. It removes none while the controller is
// unavailable, and does not wait for it, because the processes may respond meanwhile.
func (s *Service) keepLeased(ctx context.Context, processes map[kernel.ProcessID]string) {
	ctx, cancel := context.WithTimeout(ctx, 10*leasePoll)
	defer cancel()
	leased, err := s.cfg.Controller.Leased(ctx)
	for id := range processes {
		if err == nil && !slices.Contains(leased, id) {
			delete(processes, id)
		}
	}
}

// Barrier counts in-flight retained publishes by generation. A new subscriber starts a
// generation and waits for the earlier ones: they were routed without it, so it must find them
// among the retained messages. It is safe for concurrent use.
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
