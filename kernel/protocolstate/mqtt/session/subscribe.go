package session

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/consume"
	"github.com/trivium-mq/trivium/kernel/delivery/transient"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
)

const (
	// roundWidth and roundBytes limit the subscriptions that are stored with one commit.
	roundWidth = 1024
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
	// To gets the deliveries of a shared subscription, and is told when any kind is revoked.
	To   kernel.Receiver
	Live kernel.TransientSubscriber
	// SkipsRetained says that the caller will not read the matching retained messages.
	SkipsRetained bool
}

// Subscribed is the result of a Spec. Without a Consumer and a Number, messages are delivered from
// memory.
type Subscribed struct {
	Consumer Consumer // of a shared subscription
	// Number is above 0 for a subscription in the inbox; see JoinInbox. It is also set with Err if
	// the stored subscription is no longer permitted.
	Number  int32
	Existed bool // it has replaced a subscription to the same filter
	// NoRetained says that no retained message matches, so that the caller need not open a cursor.
	NoRetained bool
	Err        error

	routed bool // all nodes were routing to it before
}

// Consumer is the part of a datagroup.Consumer that a subscriber uses. The session stops it.
type Consumer interface {
	Credit(n int)
	SetCapacity(n int)
	Stop()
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
	kind   kernel.TopicKind // decides which permissions it needs, and names a shared one's topic
	inbox  bool
	number int32  // in the inbox
	scope  string // see access.Rights.Scope; empty if that is the filter

	to       kernel.Receiver // nil without a source
	live     *transient.Subscription
	scoped   *scopedFeed // nil unless live has had a scope
	consumer *consume.Consumer
	// retired is the consumer of the replaced subscription. It gets no new deliveries but keeps
	// its unacked ones.
	retired *consume.Consumer
}

func (s *subscription) shared() bool { return kernel.IsShare(s.Filter) }

// shareGroup returns the address of a shared subscription.
func (sess *Session) shareGroup(s *subscription) kernel.ShareGroupAddress {
	addr, _, _ := kernel.ParseShare(sess.tenant, s.Filter) // checked by newSubscription
	addr.Kind = s.kind
	return addr
}

// allow checks that the user may have a subscription.
func (sess *Session) allow(s *subscription) error {
	if s.shared() {
		return sess.client.AllowSubscription(sess.shareGroup(s))
	}
	return sess.client.AllowPrivateSubscription(s.kind, s.Filter)
}

// stored returns the subscription as the manager stores it.
func (sess *Session) stored(s *subscription) *sessionpb.Subscription {
	stored := &sessionpb.Subscription{
		Filter:     []byte(s.Filter),
		Qos:        uint32(s.QoS),
		Options:    uint32(s.Options),
		Identifier: s.Identifier,
		Grouped:    s.shared(),
		Inbox:      s.inbox,
		Kind:       uint32(s.kind),
		Isolated:   s.shared() && s.kind == kernel.Plain && sess.client.Isolates(sess.shareGroup(s).Topic),
	}
	if s.inbox { // A subscription outside the inbox has no backlog, and gets a new scope with each connection.
		stored.Scope = []byte(s.scope)
	}
	return stored
}

// change is a subscription being created.
type change struct {
	old, next *subscription
	spec      *Spec
	out       *Subscribed
}

// Subscribe adds or replaces subscriptions in order, batching commits. On return they are stored,
// and publishes on all nodes reach them. Share addresses join their group. Other filters are in the
// inbox, or are received from memory if the session has no expiry. A replaced subscription can still
// settle its unacked deliveries until Detach or the next replacement.
//
// Results are in the order of specs and fail independently: CodeInvalidName, CodeNotFound
// ($queue), CodeAccessRefused, CodeLocked, CodeLimit. If err is set (CodeFenced, CodeUnavailable,
// CodeUnknown), the state of the subscriptions is unknown and the caller must detach.
func (s *Session) Subscribe(ctx context.Context, specs []Spec) (out []Subscribed, err error) {
	growStack()
	if out, err = s.subscribeAll(ctx, specs); err != nil {
		return nil, err
	}
	if err := s.sync(ctx, specs, out); err != nil {
		return out, err
	}
	s.probeRetained(ctx, specs, out)
	return out, nil
}

// sync waits until the other nodes know the new transient subscriptions, and until each retained
// publish is either stored or routed to the subscriptions.
func (s *Session) sync(ctx context.Context, specs []Spec, out []Subscribed) error {
	var readsRetained, isNew bool
	for i, r := range out {
		if r.isTransient() && !r.routed {
			return s.service.cfg.Transient.Sync(ctx)
		}
		if r.Err == nil && r.Consumer == nil && !specs[i].SkipsRetained {
			readsRetained = true
			isNew = isNew || !r.routed
		}
	}

	switch {
	case isNew:
		return s.service.cfg.Transient.SyncRetained(ctx)
	case readsRetained:
		return s.service.cfg.Transient.SyncLocal(ctx)
	}
	return nil
}

// isTransient reports whether the result is a subscription that is fed from memory.
func (s Subscribed) isTransient() bool { return s.Err == nil && s.Consumer == nil && s.Number == 0 }

// Resubscribe is Subscribe for the subscriptions of Resume, which are stored again only if their
// share groups are missing or their permissions have changed. It waits only briefly for other
// nodes, because clients often resume when one has failed.
func (s *Session) Resubscribe(ctx context.Context, specs []Spec) ([]Subscribed, error) {
	out, err := s.subscribeAll(ctx, specs)
	if slices.ContainsFunc(out, Subscribed.isTransient) {
		ctx, cancel := context.WithTimeout(ctx, resumeSyncWait)
		defer cancel()
		_ = s.service.cfg.Transient.Sync(ctx) // a slow node learns the filters later
	}
	return out, err
}

// subscribeAll fails as a whole if a question about a permission is unanswered. Clients do not repeat a refused
// subscription, so they would stay connected without it.
func (s *Session) subscribeAll(ctx context.Context, specs []Spec) ([]Subscribed, error) {
	if err := s.lock(); err != nil {
		return nil, err
	}
	defer s.mu.Unlock()

	unanswered := s.client.Unanswered()
	out := make([]Subscribed, len(specs))
	for first := 0; first < len(specs); {
		n := roundLength(specs[first:])
		round := s.prepare(specs[first:first+n], out[first:])
		if err := s.client.UnansweredSince(unanswered); err != nil {
			return nil, err
		}

		admitted := slices.Clone(round)
		if err := cmp.Or(s.subscribe(ctx, round), s.client.UnansweredSince(unanswered)); err != nil {
			return nil, err
		}

		for _, c := range admitted {
			if c.old == nil && c.out.Err != nil {
				s.forgetOverlap(c.next)
			}
		}
		first += n
	}
	return out, nil
}

// roundLength returns how many of the specs can be stored together in one round. A spec that repeats a filter of the
// round starts the next round, because it replaces the earlier spec.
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
func (s *Session) prepare(specs []Spec, out []Subscribed) (round []change) {
	count, bytes := s.subs.Len(), s.filterBytes
	var memory int64 // of the round's new subscriptions outside the inbox
	s.watchOverlaps(specs)

	round = make([]change, 0, len(specs))
	for i := range specs {
		filter := specs[i].Subscription.Filter
		old := s.subs.Get(filter)
		next, err := s.newSubscription(specs[i].Subscription, old)
		if err == nil && old == nil {
			err = s.checkLimits(next, count+1, bytes+len(filter))
			if err == nil && !next.inbox {
				memory += transient.SubscriptionBytes(filter)
				err = s.client.Tenant().Account().Admit(account.Subscriptions, memory)
			}
			if err == nil {
				err = s.admitOverlap(next)
			}
			if err == nil {
				count, bytes = count+1, bytes+len(filter)
			}
		}

		out[i].Err = err
		if err == nil {
			round = append(round, change{old, next, &specs[i], &out[i]})
		} else if old != nil {
			out[i].Number = old.number
		}
	}
	return round
}

// newSubscription chooses and authorizes the source of a subscription that replaces old, which may be nil. It keeps the
// topic kind of old while the user may still read that source, or while a denial suspends old.
func (sess *Session) newSubscription(sub kernel.Subscription, old *subscription) (s *subscription, err error) {
	s = &subscription{Subscription: sub}
	s.inbox = sess.durable && !s.shared()
	addr := kernel.ShareGroupAddress{Kind: kernel.Filter, Topic: sub.Filter}
	if s.shared() {
		addr, _, err = kernel.ParseShare(sess.tenant, sub.Filter)
	}
	if err == nil && addr.Kind == kernel.Filter {
		err = kernel.CheckFilter(addr.Topic)
	}

	switch {
	case err != nil:
		return nil, err
	case old != nil && old.inbox == s.inbox && sess.mayKeep(old, addr.Topic):
		addr.Kind = old.kind
		s.number = old.number
		if !s.shared() { // it needs no other permission
			s.kind = old.kind
			s.scope = sess.scopeOf(s, old)
			return s, nil
		}
	case old != nil && sess.isSuspended(old):
		addr.Kind = old.kind // allow refuses it
	case s.shared():
		addr = sess.client.ResolveSubscription(addr)
	case s.inbox && !metacache.HasFixedKind(addr):
		addr.Kind = sess.client.SubscriptionKind(addr.Topic)
	}
	s.kind = addr.Kind
	s.scope = sess.scopeOf(s, old)
	return s, sess.allow(s)
}

// mayKeep reports whether the user may still read the source of a subscription.
func (sess *Session) mayKeep(s *subscription, topic string) bool {
	if s.shared() {
		return sess.client.MayReadTopic(s.kind, topic)
	}
	return sess.client.MaySubscribePrivately(s.kind, topic)
}

// isSuspended reports whether a shared subscription must be kept although an ACL denies reading its group. That is so
// if leaving the group could delete it. The group's backlog has messages from MQTT publishers, which a denial must not
// discard.
func (sess *Session) isSuspended(s *subscription) bool {
	if !s.shared() {
		return false
	}
	addr := sess.shareGroup(s)
	_, g := metacache.Lookup(sess.service.cfg.View.State(), addr)
	return g != nil && g.Auto && !sess.client.Rights().UnlessGroupDenied(kernel.OpRead, addr).Allowed
}

// checkLimits returns CodeLimit unless the session may add sub, after which it would have count
// subscriptions with bytes of filters.
func (s *Session) checkLimits(sub *subscription, count, bytes int) error {
	topic := sub.Filter
	if sub.shared() {
		topic = s.shareGroup(sub).Topic
	}
	switch l := &s.service.cfg.Limits; {
	case count > l.Subscriptions:
		return kernel.Errorf(kernel.CodeLimit, "session", s.clientID,
			"too many subscriptions in the session (limit %d, mqtt.max_subscriptions)", l.Subscriptions)
	case bytes > l.SubscriptionBytes:
		return kernel.Errorf(kernel.CodeLimit, "session", s.clientID,
			"the session's filters are too long in total (limit %s, mqtt.max_subscription_bytes)",
			humanize.IBytes(uint64(l.SubscriptionBytes)))
	case mayCreate(sub.Filter) && strings.Count(topic, "/") >= l.FilterLevels:
		return kernel.Errorf(kernel.CodeLimit, "filter", sub.Filter, "too many levels (limit %d, mqtt.max_filter_levels)",
			l.FilterLevels)
	}
	return nil
}

// mayCreate reports whether a subscription creates its share group if that is missing.
func mayCreate(filter string) bool {
	_, create, err := kernel.ParseShare("", filter)
	return create || err != nil
}

// subscribe stores one round of changes and starts their deliveries.
func (s *Session) subscribe(ctx context.Context, round []change) error {
	for _, c := range round {
		if c.old != nil && c.old.shared() && c.old.kind != c.next.kind {
			leave(s.stopFeed(c.old)) // the deletion of its group does not concern the client
		}
	}

	if err := s.store(ctx, slices.DeleteFunc(slices.Clone(round), s.isStored)); err != nil {
		return err
	}
	round = slices.DeleteFunc(round, func(c change) bool { return c.out.Err != nil })
	shared := slices.DeleteFunc(slices.Clone(round), func(c change) bool { return !c.next.shared() })
	err := forEach(shared, func(_ int, c change) error { return s.join(ctx, c) })
	s.subs.Grow(len(round) - s.subs.Len())

	for _, c := range round { // also after an error, so that Detach finds the consumers
		if c.out.Err == nil {
			s.activate(c)
		}
	}
	return err
}

// isStored reports whether a change needs nothing from the manager.
func (s *Session) isStored(c change) bool {
	if c.old == nil || c.old.Subscription != c.next.Subscription || c.old.inbox != c.next.inbox || c.old.kind != c.next.kind {
		return false
	}
	if !c.next.shared() {
		return !c.next.inbox || c.old.scope == c.next.scope
	}
	state, addr := s.service.cfg.View.State(), s.shareGroup(c.next)
	_, g := metacache.Lookup(state, addr)
	return g != nil && state.Holds(g.Topic, addr.Group, s.clientID)
}

// store has the manager store the changes and create their share groups.
func (s *Session) store(ctx context.Context, round []change) error {
	if len(round) == 0 {
		return nil
	}

	unanswered := s.client.Unanswered()
	req := &sessionpb.SubscribeRequest{Holder: s.holder}
	for _, c := range round {
		req.Subscriptions = append(req.Subscriptions, s.stored(c.next))
	}
	if err := s.client.UnansweredSince(unanswered); err != nil {
		return err
	}

	res, err := callManager(ctx, s, sessionpb.ManagerClient.Subscribe, req)
	if mustDetach(err) {
		return err
	}

	s.inbox.locate(res.GetInboxTopic(), res.GetInboxRevision())
	for i, c := range round {
		c.out.Err = cmp.Or(err, res.GetErrors()[uint32(i)].Err())
		if c.out.Err == nil && c.next.inbox {
			c.next.number = res.Numbers[i]
		}
	}
	return nil
}

// mustDetach reports whether an error leaves the attachment unusable.
func mustDetach(err error) bool {
	return kernel.UnavailableOrUnknown(err) || kernel.CodeOf(err) == kernel.CodeFenced
}

// join joins the share group of a stored change. If the group refuses, it restores the old
// subscription and sets the change's error.
func (s *Session) join(ctx context.Context, c change) error {
	sub, addr := c.next, s.shareGroup(c.next)
	opt := kernel.ConsumerOptions{AutoSettle: sub.QoS == 0, Session: s.clientID, Tag: sub.Filter}
	var prepare func(context.Context, kernel.Location) error
	if s.durable && sub.QoS == 2 {
		prepare = s.addGroup
	}

	consumer, err := s.consumers.JoinSession(ctx, addr, opt, s.epoch, prepare, c.spec.To)
	for attempt := 1; attempt < joinAttempts && kernel.CodeOf(err) == kernel.CodeNotFound; attempt++ {
		if err = cmp.Or(s.store(ctx, []change{c}), c.out.Err); err == nil {
			consumer, err = s.consumers.JoinSession(ctx, addr, opt, s.epoch, prepare, c.spec.To)
		}
	}

	sub.consumer, c.out.Err = consumer, err
	switch {
	case err == nil || mustDetach(err):
		return err
	case c.old != nil:
		return s.store(ctx, []change{{next: c.old, out: &Subscribed{}}})
	}
	_, err = callManager(ctx, s, sessionpb.ManagerClient.Unsubscribe, &sessionpb.SubscribeRequest{
		Holder:        s.holder,
		Subscriptions: []*sessionpb.Subscription{s.stored(sub)},
	})
	return err
}

// activate replaces the old subscription of a change, without a gap in its deliveries.
func (s *Session) activate(c change) {
	sub, old := c.next, cmp.Or(c.old, &subscription{})
	sub.to = c.spec.To
	if sub.inbox {
		c.out.Number = sub.number
		c.out.routed = old.inbox && old.scope == sub.scope
	} else if !sub.shared() {
		c.out.routed = old.live != nil && old.QoS >= sub.QoS && old.scope == sub.scope
		s.startLive(sub, old, c.spec.Live)
	} else if old.consumer != nil && old.kind == sub.kind {
		old.consumer.Stop()
		sub.retired, old.consumer = old.consumer, nil
	}

	leave(s.stopFeed(old))
	s.put(sub)
	c.out.Existed = c.old != nil
	if sub.consumer != nil {
		c.out.Consumer = sub.consumer
	}
}

func (s *Session) put(sub *subscription) {
	if s.subs.Put(sub.Filter, sub) {
		s.filterBytes += len(sub.Filter)
	}
}

// stopFeed ends a subscription's delivery from memory and returns its consumers, which must
// leave.
func (s *Session) stopFeed(sub *subscription) []*consume.Consumer {
	if sub.live != nil {
		s.service.cfg.Transient.Unsubscribe(sub.live)
	}
	if sub.scoped != nil {
		for _, narrower := range sub.scoped.narrower {
			s.service.cfg.Transient.Unsubscribe(narrower)
		}
	}

	consumers := slices.DeleteFunc([]*consume.Consumer{sub.retired, sub.consumer}, func(c *consume.Consumer) bool {
		return c == nil
	})
	sub.to = nil
	sub.live = nil
	sub.scoped = nil
	sub.consumer = nil
	sub.retired = nil
	return consumers
}

func leave(consumers []*consume.Consumer) {
	_ = forEach(consumers, func(_ int, c *consume.Consumer) error {
		c.Leave()
		return nil
	})
}

// Unsubscribe removes subscriptions with one commit and reports for each filter whether it
// existed. The unacked deliveries of a shared subscription stay with its consumer until Settle or
// Detach. After an error the caller must detach.
func (s *Session) Unsubscribe(ctx context.Context, filters ...string) (existed []bool, err error) {
	if err := s.lock(); err != nil {
		return nil, err
	}
	defer s.mu.Unlock()

	existed = make([]bool, len(filters))
	req := &sessionpb.SubscribeRequest{Holder: s.holder}
	var consumers []*consume.Consumer
	for i, filter := range filters {
		sub := s.subs.Get(filter)
		existed[i] = sub != nil
		if sub == nil {
			continue
		}
		s.subs.Delete(filter)
		s.filterBytes -= len(filter)
		s.forgetOverlap(sub)
		req.Subscriptions = append(req.Subscriptions, &sessionpb.Subscription{Filter: []byte(filter)})
		consumers = append(consumers, s.stopFeed(sub)...)
	}
	s.drain(consumers)

	if len(req.Subscriptions) > 0 {
		_, err = callManager(ctx, s, sessionpb.ManagerClient.Unsubscribe, req)
	}
	return existed, err
}

// maxDraining limits the consumers that a connection keeps for removed shared subscriptions.
// Beyond it the oldest one's unacked deliveries are requeued.
const maxDraining = 256

// drain stops consumers and keeps them until the attachment ends.
func (s *Session) drain(consumers []*consume.Consumer) {
	_ = forEach(consumers, func(_ int, c *consume.Consumer) error {
		c.Drain()
		return nil
	})

	s.draining = append(s.draining, consumers...)
	if excess := len(s.draining) - maxDraining; excess > 0 {
		s.service.limitLog.Warn().Str("client", s.clientID).Int("limit", maxDraining).
			Msg("too many removed shared subscriptions on one connection; any unacknowledged messages of the oldest are requeued")
		leave(s.draining[:excess])
		s.draining = slices.Delete(s.draining, 0, excess)
	}
}

// Revoke applies a change of permissions. It stops delivery on the subscriptions that are no longer permitted, and
// tells their receivers. If such a subscription is in the inbox, the whole inbox stops. The subscriptions resume if the
// client reconnects with the permission restored. Revoke also widens the scopes of the other subscriptions, if the user
// may now read more.
func (s *Session) Revoke() {
	if s.lock() != nil {
		return
	}
	defer s.mu.Unlock()

	for sub := range s.subs.All {
		to := sub.to
		if to == nil {
			continue
		}

		err := s.allow(sub)
		if err == nil {
			s.widen(sub)
			continue
		}

		consumers := s.stopFeed(sub)
		if m := s.inbox.joined(); m != nil && sub.inbox {
			m.Stop()
		}
		to.Ended(err) // first, so that the receiver can return the records that it has not sent
		leave(consumers)
	}
}
