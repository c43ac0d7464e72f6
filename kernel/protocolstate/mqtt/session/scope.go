package session

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/transient"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// A private subscription is routed by its scope, the part of its filter that the user may read; see
// access.Rights.Scope. The scope is chosen at SUBSCRIBE. It grows when the permissions of a connected client do,
// and when the session resumes. It never shrinks, so a rule that is removed and added again loses no backlog.

// maxWideners is how many sessions store wider scopes at once, so that they share commits.
const maxWideners = 256

// storedScope returns the value of subscription.scope for a scope of a filter. It is empty if the scope is the whole
// filter.
func storedScope(filter, scope string) string {
	if scope == filter {
		return ""
	}
	return scope
}

// scopeOf returns the scope of a subscription that replaces old, which may be nil.
func (s *Session) scopeOf(sub, old *subscription) string {
	switch {
	case sub.shared():
		return ""
	case old != nil && (old.inbox || old.live != nil):
		return s.widerScope(old)
	}
	return storedScope(sub.Filter, s.client.Rights().Scope(sub.Filter))
}

// widerScope returns the scope that a subscription needs with the current permissions.
func (s *Session) widerScope(sub *subscription) string {
	if sub.scope == "" {
		return ""
	}
	return storedScope(sub.Filter, s.client.Rights().WiderScope(sub.Filter, sub.scope))
}

// scopedFeed is what a subscription that is fed from memory needs to get a wider scope.
type scopedFeed struct {
	to      kernel.TransientSubscriber
	overlap *transient.Overlap
	// narrower holds the transient subscriptions to the former scopes. They stay, so that no message is missed before
	// all nodes know the new scope. Because of overlap, a message that several of them match is delivered once.
	narrower []*transient.Subscription
}

// startLive starts the delivery from memory for sub, which replaces old.
func (s *Session) startLive(sub, old *subscription, to kernel.TransientSubscriber) {
	overlap := s.oneCopy
	if old.scoped != nil {
		overlap = old.scoped.overlap
	}
	if sub.scope != "" && overlap == nil {
		overlap = new(transient.Overlap)
	}
	if sub.scope != "" || old.scoped != nil {
		sub.scoped = &scopedFeed{to: to, overlap: overlap}
	}

	spec := liveSpec(sub, to, overlap)
	if old.scope == sub.scope {
		spec.Replaces = old.live
	}
	sub.live = s.service.cfg.Transient.Subscribe(s.client, spec)
}

func liveSpec(sub *subscription, to kernel.TransientSubscriber, overlap *transient.Overlap) transient.Spec {
	return transient.Spec{
		Filter:  cmp.Or(sub.scope, sub.Filter),
		IsScope: sub.scope != "",
		QoS:     sub.QoS,
		To:      to,
		Overlap: overlap,
	}
}

// widen gives an active subscription the scope that it needs now. It does not block. The caller holds mu.
func (s *Session) widen(sub *subscription) {
	switch scope := s.widerScope(sub); {
	case scope == sub.scope:
	case sub.inbox:
		s.service.widener.add(s)
	default:
		feed := sub.scoped
		feed.narrower = append(feed.narrower, sub.live)
		sub.scope = scope
		sub.live = s.service.cfg.Transient.Subscribe(s.client, liveSpec(sub, feed.to, feed.overlap))
	}
}

// widenInbox stores the scopes that the subscriptions in the inbox need now.
func (s *Session) widenInbox(ctx context.Context) error {
	if s.lock() != nil {
		return nil // the next attachment does it
	}
	defer s.mu.Unlock()

	var changes []change
	for sub := range s.subs.All {
		if scope := s.widerScope(sub); sub.inbox && scope != sub.scope {
			next := *sub
			next.scope = scope
			changes = append(changes, change{old: sub, next: &next, out: &Subscribed{}})
		}
	}

	for round := range slices.Chunk(changes, roundWidth) {
		if err := s.store(ctx, round); err != nil {
			return err
		}
		for _, c := range round {
			if c.out.Err != nil {
				return c.out.Err
			}
			c.old.scope = c.next.scope
		}
	}
	return nil
}

// widener calls widenInbox in the background, because one new rule may widen the sessions of a whole fleet, and
// must not delay the revocations of other connections. The zero value is ready to use.
type widener struct {
	mu      sync.Mutex
	queue   []*Session
	workers int
	closed  bool
	running sync.WaitGroup
}

// add queues a session, unless it is queued.
func (w *widener) add(s *Session) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed || s.widens.Swap(true) {
		return
	}

	w.queue = append(w.queue, s)
	if w.workers < maxWideners {
		w.workers++
		w.running.Go(w.work)
	}
}

// next returns the session that has waited longest. If there is none, it returns nil and the worker must end.
func (w *widener) next() *Session {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed || len(w.queue) == 0 {
		w.queue = nil
		w.workers--
		return nil
	}

	s := w.queue[0]
	w.queue[0] = nil
	w.queue = w.queue[1:]
	s.widens.Store(false)
	return s
}

func (w *widener) work() {
	for s := w.next(); s != nil; s = w.next() {
		err := s.widenInbox(s.service.ctx)
		if err == nil || kernel.CodeOf(err) == kernel.CodeFenced || s.service.ctx.Err() != nil {
			continue
		}

		s.service.limitLog.Warn().Err(err).Str("client", s.clientID).
			Msg("failed to apply a wider MQTT rule to a session; it misses the newly allowed topics until a retry succeeds")
		if wakeup.Sleep(s.service.ctx, time.Second) {
			w.add(s)
		}
	}
}

// close waits for the workers. The context of the service must have ended.
func (w *widener) close() {
	w.mu.Lock()
	w.closed = true
	w.mu.Unlock()
	w.running.Wait()
}
