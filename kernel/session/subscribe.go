package session

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/consume"
	"github.com/trivium-mq/trivium/kernel/metacache"
	"github.com/trivium-mq/trivium/kernel/session/sessionpb"
	"github.com/trivium-mq/trivium/kernel/transient"
)

const (
	// roundWidth and roundBytes limit the subscriptions that are stored with one commit.
	roundWidth = 256
	roundBytes = 256 << 10
	// joinAttempts limits how often a share group is created because it was deleted before the
	// join.
	joinAttempts = 3
	// resumeSyncWait bounds the wait for other nodes to learn a resumed session's filters.
	resumeSyncWait = time.Second
)

// Spec requests a subscription and names its receivers.
type Spec struct {
	Subscription kernel.Subscription
	To           kernel.Receiver
	Live         kernel.TransientSubscriber
}

// Subscribed is the result of a Spec.
type Subscribed struct {
	Consumer Consumer // nil if messages are delivered from memory
	Existed  bool     // it has replaced a subscription to the same filter
	Err      error
}

// Consumer is the part of a datagroup.Consumer that a subscriber uses. The session stops it.
type Consumer interface {
	Credit(n int)
	Settle(o kernel.Outcome, partition int32, first, last int64)
	BindQoS2(id kernel.QoS2ID, partition int32, offset int64)
	AcceptQoS2(id kernel.QoS2ID, partition int32, offset int64)
	RejectQoS2(id kernel.QoS2ID, partition int32, offset int64)
	CompleteQoS2(id kernel.QoS2ID)
	Reacquire(records []kernel.RecordID) []bool
	Read(r kernel.RecordID, fn func(*kernel.View)) (ok bool, err error)
}

// subscription is one subscription of an attached session, with its message source.
type subscription struct {
	kernel.Subscription
	addr    kernel.ShareGroupAddress
	grouped bool // it reads the share group addr, not from memory

	to       kernel.Receiver // nil without a source
	live     *transient.Subscription
	consumer *consume.Consumer
	// retired is the consumer of the replaced subscription. It gets no new deliveries but keeps
	// its unacked ones.
	retired *consume.Consumer
}

// stored returns the subscription as the manager stores it.
func (h *Session) stored(s *subscription) *sessionpb.Subscription {
	return &sessionpb.Subscription{
		Filter: []byte(s.Filter), Qos: uint32(s.QoS), Options: uint32(s.Options), Identifier: s.Identifier,
		Grouped: s.grouped, Kind: uint32(s.addr.Kind), Isolated: s.grouped && s.addr.Kind == kernel.Plain && h.client.Isolates(s.addr.Topic),
	}
}

// change is a subscription being created.
type change struct {
	old, next *subscription
	spec      *Spec
	out       *Subscribed
}

// Subscribe adds or replaces subscriptions in order, batching commits. On return they are stored,
// and publishes on all nodes reach them. Share addresses join their group; a session without
// expiry receives other filters from memory. A replaced subscription can still settle its unacked
// deliveries until Detach or the next replacement.
//
// Results are in the order of specs and fail independently: CodeInvalidName, CodeNotFound
// ($queue), CodeAccessRefused, CodeLocked, CodeLimit. If err is set (CodeFenced, CodeUnavailable,
// CodeUnknown), the state of the subscriptions is unknown and the caller must detach.
func (h *Session) Subscribe(ctx context.Context, specs []Spec) (out []Subscribed, err error) {
	if out, err = h.subscribeAll(ctx, specs); err != nil {
		return nil, err
	}
	if slices.ContainsFunc(out, Subscribed.isTransient) {
		return out, h.s.cfg.Transient.Sync(ctx)
	}
	for i := range specs {
		if out[i].Err == nil && !kernel.IsShare(specs[i].Subscription.Filter) {
			return out, h.s.cfg.Transient.SyncRetained(ctx)
		}
	}
	return out, nil
}

// isTransient reports whether the result is a subscription that is fed from memory.
func (s Subscribed) isTransient() bool { return s.Err == nil && s.Consumer == nil }

// Resubscribe is Subscribe for the subscriptions of Resume, which are stored again only if their
// share groups are missing or no longer permitted. It waits only briefly for other nodes, because
// clients often resume when one has failed.
func (h *Session) Resubscribe(ctx context.Context, specs []Spec) ([]Subscribed, error) {
	out, err := h.subscribeAll(ctx, specs)
	if slices.ContainsFunc(out, Subscribed.isTransient) {
		ctx, cancel := context.WithTimeout(ctx, resumeSyncWait)
		defer cancel()
		_ = h.s.cfg.Transient.Sync(ctx) // a slow node learns the filters later
	}
	return out, err
}

func (h *Session) subscribeAll(ctx context.Context, specs []Spec) ([]Subscribed, error) {
	if err := h.lock(); err != nil {
		return nil, err
	}
	defer h.mu.Unlock()
	out := make([]Subscribed, len(specs))
	for first := 0; first < len(specs); {
		n := roundLength(specs[first:])
		if err := h.subscribe(ctx, h.prepare(specs[first:first+n], out[first:])); err != nil {
			return nil, err
		}
		first += n
	}
	return out, nil
}

// roundLength returns how many of the specs can be made together: one that replaces another has
// to wait for it.
func roundLength(specs []Spec) int {
	seen, size := make(map[string]bool, min(len(specs), roundWidth)), 0
	for i := range specs {
		filter := specs[i].Subscription.Filter
		if seen[filter] || i == roundWidth || size > roundBytes {
			return i
		}
		seen[filter], size = true, size+len(filter)
	}
	return len(specs)
}

// prepare returns the changes that are valid, permitted and within the limits.
func (h *Session) prepare(specs []Spec, out []Subscribed) (round []change) {
	count, bytes := len(h.subs), h.filterBytes
	for i := range specs {
		filter := specs[i].Subscription.Filter
		old := h.subs[filter]
		next, err := h.newSubscription(specs[i].Subscription, old)
		if err == nil && old == nil {
			if err = h.checkLimits(next, count+1, bytes+len(filter)); err == nil {
				count, bytes = count+1, bytes+len(filter)
			}
		}
		out[i].Err = err
		if err == nil {
			round = append(round, change{old, next, &specs[i], &out[i]})
		}
	}
	return round
}

// newSubscription chooses and authorizes the source of a subscription. It keeps the kind of topic
// of old, which may be nil, while the user may read it.
func (h *Session) newSubscription(sub kernel.Subscription, old *subscription) (s *subscription, err error) {
	s = &subscription{Subscription: sub, addr: kernel.SessionAddress(h.tenant, h.clientID, kernel.Filter, sub.Filter)}
	wasGrouped := old != nil && old.grouped
	s.grouped = h.durable && (sub.QoS > 0 || wasGrouped)
	if kernel.IsShare(sub.Filter) {
		s.addr, _, err = kernel.ParseShare(h.tenant, sub.Filter)
		s.grouped = true
	}
	if err == nil && s.addr.Kind == kernel.Filter {
		err = kernel.CheckFilter(s.addr.Topic)
	}
	switch {
	case err != nil:
		return nil, err
	case wasGrouped && h.client.MayReadTopic(old.addr.Kind, old.addr.Topic):
		s.addr = old.addr
	case s.grouped:
		s.addr = h.client.ResolveSubscription(s.addr)
	}
	return s, h.client.AllowSubscription(s.addr)
}

// checkLimits returns CodeLimit unless the session may add sub, after which it would have count
// subscriptions with bytes of filters.
func (h *Session) checkLimits(sub *subscription, count, bytes int) error {
	switch l := &h.s.cfg.Limits; {
	case count > l.Subscriptions:
		return kernel.Errorf(kernel.CodeLimit, "session", h.clientID, "too many subscriptions in the session (limit %d, mqtt.max_subscriptions)", l.Subscriptions)
	case bytes > l.SubscriptionBytes:
		return kernel.Errorf(kernel.CodeLimit, "session", h.clientID, "the session's filters are too long in total (limit %d bytes, mqtt.max_subscription_bytes)", l.SubscriptionBytes)
	case mayCreate(sub.Filter) && strings.Count(sub.addr.Topic, "/") >= l.FilterLevels:
		return kernel.Errorf(kernel.CodeLimit, "filter", sub.Filter, "too many levels (limit %d, mqtt.max_filter_levels)", l.FilterLevels)
	}
	return nil
}

// mayCreate reports whether a subscription creates its share group if that is missing.
func mayCreate(filter string) bool {
	_, create, err := kernel.ParseShare("", filter)
	return create || err != nil
}

// subscribe stores one round of changes and starts their deliveries.
func (h *Session) subscribe(ctx context.Context, round []change) error {
	for _, c := range round {
		if c.old != nil && c.old.grouped && c.old.addr != c.next.addr {
			leave(h.stopFeed(c.old)) // the deletion of its group does not concern the client
		}
	}
	if err := h.store(ctx, slices.DeleteFunc(slices.Clone(round), h.isStored)); err != nil {
		return err
	}
	round = slices.DeleteFunc(round, func(c change) bool { return c.out.Err != nil })
	grouped := slices.DeleteFunc(slices.Clone(round), func(c change) bool { return !c.next.grouped })
	err := forEach(grouped, func(_ int, c change) error { return h.join(ctx, c) })
	for _, c := range round { // also after an error, so that Detach finds the consumers
		if c.out.Err == nil {
			h.activate(c)
		}
	}
	return err
}

// isStored reports whether a change needs nothing from the manager.
func (h *Session) isStored(c change) bool {
	if c.old == nil || c.old.Subscription != c.next.Subscription || c.old.grouped != c.next.grouped {
		return false
	}
	if !c.next.grouped {
		return true
	}
	state, addr := h.s.cfg.View.State(), c.next.addr
	_, g := metacache.Lookup(state, addr)
	return g != nil && c.old.addr == addr && (addr.IsSession() || state.Holds(g.Topic, addr.Group, h.clientID))
}

// store has the manager store the changes and create their share groups.
func (h *Session) store(ctx context.Context, round []change) error {
	if len(round) == 0 {
		return nil
	}
	req := &sessionpb.SubscribeRequest{Holder: h.holder}
	for _, c := range round {
		req.Subscriptions = append(req.Subscriptions, h.stored(c.next))
	}
	res, err := h.manager.Subscribe(ctx, req)
	if mustDetach(err) {
		return err
	}
	for i, c := range round {
		c.out.Err = cmp.Or(err, res.GetErrors()[uint32(i)].Err())
	}
	return nil
}

// mustDetach reports whether an error leaves the attachment unusable.
func mustDetach(err error) bool {
	return kernel.Unserved(err) || kernel.CodeOf(err) == kernel.CodeFenced
}

// join joins the share group of a stored change. If the group refuses, it restores the old
// subscription and sets the change's error.
func (h *Session) join(ctx context.Context, c change) error {
	sub := c.next
	opt := kernel.ConsumerOptions{AutoSettle: sub.QoS == 0, Session: h.clientID, Tag: sub.Filter}
	m, err := h.consumers.JoinSession(ctx, sub.addr, opt, h.epoch, c.spec.To)
	for attempt := 1; attempt < joinAttempts && kernel.CodeOf(err) == kernel.CodeNotFound; attempt++ {
		if err = cmp.Or(h.store(ctx, []change{c}), c.out.Err); err == nil {
			m, err = h.consumers.JoinSession(ctx, sub.addr, opt, h.epoch, c.spec.To)
		}
	}
	sub.consumer, c.out.Err = m, err
	switch {
	case err == nil && h.durable && sub.QoS == 2:
		return h.addGroup(ctx, m.Location())
	case err == nil || mustDetach(err):
		return err
	case c.old != nil:
		return h.store(ctx, []change{{next: c.old, out: &Subscribed{}}})
	}
	_, err = h.manager.Unsubscribe(ctx, &sessionpb.SubscribeRequest{Holder: h.holder, Subscriptions: []*sessionpb.Subscription{h.stored(sub)}})
	return err
}

// activate replaces the old subscription of a change, without a gap in its deliveries.
func (h *Session) activate(c change) {
	sub, old := c.next, cmp.Or(c.old, &subscription{})
	sub.to = c.spec.To
	if !sub.grouped {
		sub.live = h.s.cfg.Transient.Subscribe(h.client, transient.Spec{Filter: sub.Filter, QoS: sub.QoS, To: c.spec.Live, Replaces: old.live})
	} else if old.consumer != nil && old.QoS > 0 && old.addr == sub.addr {
		old.consumer.Stop()
		sub.retired, old.consumer = old.consumer, nil
	}
	leave(h.stopFeed(old))
	h.put(sub)
	c.out.Existed = c.old != nil
	if sub.consumer != nil {
		c.out.Consumer = sub.consumer
	}
}

func (h *Session) put(sub *subscription) {
	if h.subs[sub.Filter] == nil {
		h.filterBytes += len(sub.Filter)
	}
	h.subs[sub.Filter] = sub
}

// stopFeed ends a subscription's delivery from memory and returns its consumers, which must
// leave.
func (h *Session) stopFeed(sub *subscription) []*consume.Consumer {
	if sub.live != nil {
		h.s.cfg.Transient.Unsubscribe(sub.live)
	}
	consumers := slices.DeleteFunc([]*consume.Consumer{sub.retired, sub.consumer}, func(m *consume.Consumer) bool { return m == nil })
	sub.to = nil
	sub.live = nil
	sub.consumer = nil
	sub.retired = nil
	return consumers
}

func leave(consumers []*consume.Consumer) {
	_ = forEach(consumers, func(_ int, m *consume.Consumer) error {
		m.Leave()
		return nil
	})
}

// Unsubscribe removes subscriptions with one commit and reports for each filter whether it
// existed. The unacked deliveries of a shared subscription stay with its consumer until Settle or
// Detach. After an error the subscriptions deliver nothing, and the caller must detach.
func (h *Session) Unsubscribe(ctx context.Context, filters ...string) (existed []bool, err error) {
	if err := h.lock(); err != nil {
		return nil, err
	}
	defer h.mu.Unlock()
	existed = make([]bool, len(filters))
	req := &sessionpb.SubscribeRequest{Holder: h.holder}
	var private []*consume.Consumer
	for i, filter := range filters {
		sub := h.subs[filter]
		existed[i] = sub != nil
		if sub == nil {
			continue
		}
		delete(h.subs, filter)
		h.filterBytes -= len(filter)
		req.Subscriptions = append(req.Subscriptions, &sessionpb.Subscription{Filter: []byte(filter)})
		if consumers := h.stopFeed(sub); sub.addr.IsSession() {
			private = append(private, consumers...)
		} else {
			h.drain(consumers)
		}
	}
	leave(private)
	if len(req.Subscriptions) > 0 {
		_, err = h.manager.Unsubscribe(ctx, req)
	}
	return existed, err
}

// drain stops consumers and keeps them until the attachment ends.
func (h *Session) drain(consumers []*consume.Consumer) {
	for _, m := range consumers {
		m.Drain()
		limit := h.s.cfg.Limits.Draining
		h.draining = append(h.draining, m)
		if len(h.draining) > limit {
			h.s.limitLog.Warn().Str("client", h.clientID).Int("limit", limit).
				Msg("too many removed shared subscriptions on one connection (mqtt.max_unsubscribed_shares); any unacknowledged messages of the oldest are requeued")
			h.draining[0].Leave()
			h.draining = slices.Delete(h.draining, 0, 1)
		}
	}
}

// Revoke stops delivery on subscriptions that are no longer permitted, and tells their receivers.
// They resume if the client reconnects with the permission restored.
func (h *Session) Revoke() {
	if h.lock() != nil {
		return
	}
	defer h.mu.Unlock()
	for _, sub := range h.subs {
		if to := sub.to; to != nil {
			if err := h.client.AllowSubscription(sub.addr); err != nil {
				leave(h.stopFeed(sub))
				to.Ended(err)
			}
		}
	}
}
