package broker

import (
	"context"
	"errors"
	"strings"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/kernel/session"
)

// Attachment is an attached subscription's source: a share group consumer for durable
// and shared subscriptions, or otherwise in-memory delivery.
type Attachment struct {
	Subscription kernel.Subscription
	Consumer     *Consumer
	// Handle identifies the subscription in Offer calls.
	Handle uint64
}

// SubscribeSpec requests a subscription and names its receivers. Handle identifies it in
// Offer calls.
type SubscribeSpec struct {
	Subscription kernel.Subscription
	Handle       uint64
	To           kernel.Receiver
	Live         kernel.TransientSubscriber
}

// Subscribed is the result of a SubscribeSpec: an Attachment or an error.
type Subscribed struct {
	Attachment *Attachment
	Existed    bool // it has replaced a subscription to the same filter
	Err        error
}

// Subscribe adds or replaces one subscription, as SubscribeAll does.
func (h *Session) Subscribe(ctx context.Context, sub kernel.Subscription, handle uint64, to kernel.Receiver, live kernel.TransientSubscriber) (*Attachment, error) {
	out := h.SubscribeAll(ctx, []SubscribeSpec{{sub, handle, to, live}})
	return out[0].Attachment, out[0].Err
}

// SubscribeAll adds or replaces subscriptions in order, batching commits. Results are in
// the order of specs and fail independently. A durable session's subscriptions are
// committed on return.
//
// A replaced subscription can still settle its unacked deliveries until Detach or the
// next replacement. Share addresses join their group; a session without expiry receives
// other filters from memory.
//
// Errors: CodeInvalidName, CodeNotFound ($queue), CodeAccessRefused, CodeLocked,
// CodeLimit, CodeFenced (after Detach).
func (h *Session) SubscribeAll(ctx context.Context, specs []SubscribeSpec) []Subscribed {
	out := make([]Subscribed, len(specs))
	for first := 0; first < len(specs); {
		n := oneRound(specs[first:])
		if err := h.enter(); err != nil {
			for i := range out[first:] {
				out[first+i].Err = err
			}
			return out
		}
		h.subscribe(specs[first:first+n], out[first:first+n])
		h.leave()
		first += n
	}
	return out
}

// roundWidth is how many subscriptions are made together: their records are one
// command of the log, and each may have 64 KiB.
const roundWidth = 64

// oneRound returns how many of the specs can be made together: one that replaces
// another has to wait for it.
func oneRound(specs []SubscribeSpec) int {
	seen := make(map[string]struct{}, min(len(specs), roundWidth))
	for i := range specs {
		filter := specs[i].Subscription.Filter
		if _, twice := seen[filter]; twice || i == roundWidth {
			return i
		}
		seen[filter] = struct{}{}
	}
	return len(specs)
}

// pendingSubscription is a subscription being created.
type pendingSubscription struct {
	old, next *subscription
	err       error
}

// subscribe makes one round of subscriptions. The session is locked.
func (h *Session) subscribe(specs []SubscribeSpec, out []Subscribed) {
	round := make([]pendingSubscription, len(specs))
	count, bytes := len(h.s.subs), h.s.filterBytes
	for i := range specs {
		m, sub := &round[i], specs[i].Subscription
		m.old = h.s.subs[sub.Filter]
		m.next, m.err = h.s.newSubscription(sub)
		if m.err == nil {
			m.next.fresh = true
			h.conn.resolveSubscription(m.next, m.old)
			m.err = h.conn.allowSubscription(m.next)
		}
		if m.err != nil || m.old != nil {
			continue
		}
		if m.err = h.checkLimits(m.next, count+1, bytes+len(sub.Filter)); m.err == nil {
			count, bytes = count+1, bytes+len(sub.Filter)
		}
	}
	h.ensureAll(round)
	ctx, cancel := h.conn.b.changeContext()
	defer cancel()
	saved := h.s.saveAll(ctx, round)
	for i := range round {
		m, spec := &round[i], &specs[i]
		if m.err != nil {
			out[i].Err = m.err // nothing to roll back
			continue
		}
		err := saved
		if err == nil {
			out[i].Attachment, err = h.attach(m.next, spec.Handle, spec.To, spec.Live)
		}
		if err != nil {
			out[i].Err = errors.Join(err, h.s.undo(ctx, m.old, m.next))
			continue
		}
		out[i].Existed = m.old != nil
		h.s.putSubscription(m.next)
		m.next.fresh = false
		if m.old != nil {
			h.releaseReplaced(ctx, m.old, m.next)
		}
	}
}

// checkLimits returns CodeLimit unless the session may add sub, after which it would have
// count subscriptions with bytes of filters.
func (h *Session) checkLimits(sub *subscription, count, bytes int) error {
	switch l := &h.conn.b.limits; {
	case count > l.Subscriptions:
		return kernel.Errorf(kernel.CodeLimit, "session", h.s.id, "too many subscriptions in the session (limit %d, mqtt.max_subscriptions)", l.Subscriptions)
	case bytes > l.SubscriptionBytes:
		return kernel.Errorf(kernel.CodeLimit, "session", h.s.id, "the session's filters are too long in total (limit %d bytes, mqtt.max_subscription_bytes)", l.SubscriptionBytes)
	case sub.create && strings.Count(sub.addr.Topic, "/") >= l.FilterLevels:
		return kernel.Errorf(kernel.CodeLimit, "filter", sub.Filter, "too many levels (limit %d, mqtt.max_filter_levels)", l.FilterLevels)
	}
	return nil
}

// releaseReplaced releases the group of a subscription that next has replaced.
func (h *Session) releaseReplaced(ctx context.Context, old, next *subscription) {
	t := h.conn.tenant
	if old.addr == next.addr {
		if old.held != nil {
			t.unhold(old.held) // counted once more as next
		}
		return
	}
	if f := h.feeds[old.Filter]; f.retired != nil {
		f.retired.Leave()
		f.retired = nil
	}
	if g, ok := t.find(old.addr); ok && old.Grouped {
		if ready, _, _ := g.dataGroup.Count(g.id); ready > 0 {
			t.b.log.Warn().Str("client", h.s.id).Str("filter", old.Filter).Int64("messages", ready).
				Msg("subscriber lost read permission on the queue or topic of the same name; its backlog is discarded")
		}
	}
	if err := h.s.release(ctx, old); err != nil {
		t.b.log.Warn().Err(err).Str("client", h.s.id).Str("filter", old.Filter).
			Msg("failed to delete the group of a replaced subscription; it remains until the next start")
	}
}

// ensureAll makes the groups of a round side by side, so that they share
// commits.
func (h *Session) ensureAll(round []pendingSubscription) {
	var wg sync.WaitGroup
	slots := make(chan struct{}, sessionConcurrency)
	for i := range round {
		m := &round[i]
		if m.err != nil || !m.next.reads() {
			continue
		}
		slots <- struct{}{}
		wg.Go(func() {
			m.err = h.conn.ensure(m.next)
			<-slots
		})
	}
	wg.Wait()
}

// saveAll persists the subscriptions of a round that need it.
func (e *sessionEntry) saveAll(ctx context.Context, round []pendingSubscription) error {
	var records []placement.KV
	for i := range round {
		if m := &round[i]; m.err == nil && e.durable && (m.old == nil || m.old.Subscription != m.next.Subscription) {
			records = append(records, e.recordOf(m.next))
		}
	}
	if len(records) == 0 {
		return nil
	}
	return e.t.b.durable.Put(ctx, records)
}

// recordOf is the record of a subscription of the session.
func (e *sessionEntry) recordOf(sub *subscription) placement.KV {
	return placement.KV{Key: session.SubscriptionKey(e.t.name, e.id, sub.Filter), Value: sub.Subscription.Append(nil)}
}
