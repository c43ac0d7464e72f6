package broker

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/route"
	"github.com/trivium-mq/trivium/kernel/session"
)

// Session is a client id's attached session. Its methods are safe for
// concurrent use.
type Session struct {
	s     *sessionEntry
	conn  *Conn
	taken func()
	once  sync.Once // guards taken

	epoch    uint64        // see Epoch
	released chan struct{} // closed by Detach
	inbound  *inboundQoS2  // shared with the entry

	detached bool                         // guarded, like feeds, by the entry's mu
	feeds    map[string]*subscriptionFeed // by filter
	// draining holds the consumers of removed shared subscriptions, oldest first. They get
	// no new deliveries, but the client can still settle theirs (MQTT 5.0, 3.10.4-3).
	draining []*Consumer
	reason   string // see SetDisconnectReason
}

// subscriptionFeed is the message source of one attached subscription.
type subscriptionFeed struct {
	member *Consumer
	// retired is the consumer of the replaced subscription. It gets no new deliveries but
	// keeps its unacked ones.
	retired *Consumer
	live    *route.Subscription
	to      kernel.Receiver // notified if the broker ends the feed
}

// AttachRequest holds the parameters of AttachSession.
type AttachRequest struct {
	ClientID string
	Clean    bool          // discard existing state
	Expiry   time.Duration // session lifetime after Detach
	// Epoch is zero for a new connection. Otherwise it resumes a suspended attachment,
	// which fails with CodeFenced if the session was since taken over or ended, or its
	// will was published.
	Epoch uint64
	// PacketIDs returns the inbound QoS 2 IDs that got PUBREC but no PUBREL. It is used on
	// resume, because only the previous leader knew those of in-memory publishes. It may
	// be nil.
	PacketIDs func() []uint16
}

// AttachSession attaches c to a client ID's session, creating one if it is missing or
// Clean is set. A current holder is notified through its taken callback and gets a few
// seconds to Detach. Errors: CodeLocked (another user's session), CodeFenced (stale
// Epoch).
func (c *Conn) AttachSession(ctx context.Context, a AttachRequest, taken func()) (s *Session, present bool, err error) {
	if err := c.begin(); err != nil {
		return nil, false, err
	}
	defer c.end()
	if err := kernel.CheckClientID(a.ClientID); err != nil {
		return nil, false, err
	}
	e, err := c.acquireEntry(ctx, &a)
	if err != nil {
		return nil, false, err
	}
	defer e.mu.Unlock()
	present = !a.Clean && e.isPresent(a.Epoch)
	if !present && c.b.ended(&a) {
		if e.fresh {
			e.forget()
		}
		return nil, false, kernel.Errorf(kernel.CodeFenced, "session", e.id, "the session ended while the client's node was unreachable")
	}
	cctx, cancel := c.b.changeContext()
	defer cancel()
	owner := e.owner.get()
	epoch := a.Epoch
	if epoch == 0 {
		epoch = c.b.nextEpoch()
	}
	if err := e.begin(cctx, &a, epoch, present, c.identity.User); err != nil {
		e.owner.set(owner)
		if e.fresh {
			e.forget()
		}
		return nil, false, err
	}
	e.epoch = epoch
	c.b.attachments.note(epoch)
	h := &Session{
		s: e, conn: c, taken: taken, epoch: e.epoch, released: make(chan struct{}),
		feeds: make(map[string]*subscriptionFeed), inbound: e.inbound,
	}
	e.holder = h
	e.inbound.hold(h)
	if !c.about.Request {
		e.reportConnect(c, a.Epoch != 0)
	}
	c.mu.Lock()
	c.attach.Add(h)
	c.mu.Unlock()
	return h, present, nil
}

// acquireEntry returns a client ID's entry, locked and unattached.
func (c *Conn) acquireEntry(ctx context.Context, a *AttachRequest) (*sessionEntry, error) {
	for waited := false; ; {
		e, err := c.tenant.entry(a.ClientID)
		if err != nil {
			return nil, err
		}
		e.mu.Lock()
		if e.gone {
			e.mu.Unlock()
			continue
		}
		if err := c.mayAttach(e, a); err != nil {
			e.mu.Unlock()
			return nil, err
		}
		h := e.holder
		if h != nil && h.epoch == a.Epoch { // left over from the previous link
			h.suspend()
			h = nil
		}
		if h == nil {
			return e, nil
		}
		e.mu.Unlock()
		if !waited {
			if err := c.throttleTakeover(ctx, e); err != nil {
				return nil, err
			}
			waited = true
			continue // it may have been given back meanwhile
		}
		if err := c.takeOver(ctx, h); err != nil {
			return nil, err
		}
	}
}

// takeOver makes another connection give up its session.
func (c *Conn) takeOver(ctx context.Context, h *Session) error {
	h.once.Do(func() {
		if h.taken != nil {
			h.taken()
		}
	})
	limit := time.NewTimer(takeoverWait)
	defer limit.Stop()
	select {
	case <-h.released:
	case <-limit.C:
		h.SetDisconnectReason(ReasonTakenOver)
		h.detachDefault()
	case <-ctx.Done():
		return ctx.Err()
	case <-c.stop:
		return kernel.Errorf(kernel.CodeUnavailable, "", "", "the connection is closed")
	}
	return nil
}

// State returns the session's subscriptions and settings.
func (h *Session) State() kernel.SessionState {
	h.s.mu.Lock()
	defer h.s.mu.Unlock()
	return h.s.state()
}

// Attach feeds a subscription that the session already has (after a
// reconnect). Parameters as for Subscribe. CodeNotFound if it has not.
func (h *Session) Attach(ctx context.Context, sub kernel.Subscription, handle uint64, to kernel.Receiver, live kernel.TransientSubscriber) (*Attachment, error) {
	if err := h.enter(); err != nil {
		return nil, err
	}
	defer h.leave()
	have := h.s.subs[sub.Filter]
	if have == nil {
		return nil, kernel.Errorf(kernel.CodeNotFound, "subscription", sub.Filter, "no such subscription in the session")
	}
	if h.conn.allowSubscription(have) != nil {
		// A user who has only lost access to the plain topic keeps the MQTT topic.
		var out [1]Subscribed
		h.subscribe([]SubscribeSpec{{have.Subscription.Subscription, handle, to, live}}, out[:])
		return out[0].Attachment, out[0].Err
	}
	if _, ok := h.conn.tenant.find(have.addr); have.reads() && !ok {
		// The group was deleted with its topic.
		have.held = nil
		if err := h.conn.ensure(have); err != nil {
			return nil, err
		}
	}
	return h.attach(have, handle, to, live)
}

// Unsubscribe removes subscriptions with one commit and reports for each filter whether it
// existed. The unacked deliveries of a shared subscription stay with its consumer until
// Settle or Detach.
func (h *Session) Unsubscribe(ctx context.Context, filters ...string) (existed []bool, err error) {
	if err := h.enter(); err != nil {
		return nil, err
	}
	defer h.leave()
	existed = make([]bool, len(filters))
	subs := make(map[string]*subscription)
	for i, filter := range filters {
		if sub := h.s.subs[filter]; sub != nil && subs[filter] == nil {
			subs[filter], existed[i] = sub, true
		}
	}
	cctx, cancel := h.conn.b.changeContext()
	defer cancel()
	if err := h.s.erase(cctx, slices.Collect(maps.Values(subs))...); err != nil {
		return nil, err
	}
	for filter, sub := range subs {
		if f := h.feeds[filter]; f != nil && sub.share {
			h.drain(f.retired)
			h.drain(f.member)
			f.member, f.retired = nil, nil
		}
		h.stopFeeding(filter)
		h.s.removeSubscription(filter)
	}
	h.s.releaseAll(cctx, subs)
	return existed, nil
}

// drain stops a consumer, which may be nil, and keeps it until the attachment ends.
func (h *Session) drain(m *Consumer) {
	if m == nil {
		return
	}
	m.counter.close() // the deletion of its group no longer concerns the client
	m.Stop()
	b := h.conn.b
	if h.draining = append(h.draining, m); len(h.draining) > b.limits.Draining {
		b.limitLog.Warn().Str("client", h.s.id).Int("limit", b.limits.Draining).
			Msg("too many removed shared subscriptions on one connection (mqtt.max_unsubscribed_shares); any unacknowledged messages of the oldest are requeued")
		h.draining[0].Leave()
		h.draining = slices.Delete(h.draining, 0, 1)
	}
}

// mayAttach returns why a connection may not attach to a session. It is locked.
func (c *Conn) mayAttach(e *sessionEntry, a *AttachRequest) error {
	switch {
	case e.holder != nil && e.holder.conn == c:
		return kernel.Errorf(kernel.CodeNotAllowed, "session", e.id, "the session is already attached to this connection")
	case a.Epoch != 0 && e.epoch > a.Epoch:
		return kernel.Errorf(kernel.CodeFenced, "session", e.id, "the session was taken over by another connection")
	}
	return c.allowSession(e)
}

// Epoch identifies the attachment. Later attachments have higher epochs, and a resumed
// one keeps its epoch.
func (h *Session) Epoch() uint64 { return h.epoch }

// Detach gives the session back; expiry replaces the one given at AttachSession.
// Members leave, live feeds end, an expiry of 0 discards it. Idempotent.
func (h *Session) Detach(expiry time.Duration) {
	h.s.mu.Lock()
	defer h.s.mu.Unlock()
	h.detach(expiry)
}

// detachDefault is Detach with the expiry given at AttachSession.
func (h *Session) detachDefault() {
	h.s.mu.Lock()
	defer h.s.mu.Unlock()
	h.detach(h.s.expiry)
}

func (h *Session) detach(expiry time.Duration) {
	if h.endAttachment() {
		h.s.reportDisconnect(cmp.Or(h.reason, ReasonConnectionLost))
		h.s.leaveWill(h.conn, expiry)
		close(h.released)
		h.s.detached(expiry)
	}
}

// endAttachment reports false if the attachment had already ended. The session must be
// locked.
func (h *Session) endAttachment() bool {
	if h.detached {
		return false
	}
	h.detached = true
	for filter := range h.feeds {
		h.stopFeeding(filter)
	}
	for _, m := range h.draining {
		m.Leave()
	}
	h.draining = nil
	h.conn.mu.Lock()
	h.conn.attach.Remove(h)
	h.conn.mu.Unlock()
	h.s.holder = nil
	h.inbound.hold(nil)
	return true
}

// enter locks the session for a call of its holder; leave unlocks it.
func (h *Session) enter() error {
	if err := h.conn.begin(); err != nil {
		return err
	}
	h.s.mu.Lock()
	if h.detached {
		h.leave()
		return kernel.Errorf(kernel.CodeFenced, "session", h.s.id, "the session was taken over by another connection")
	}
	return nil
}

func (h *Session) leave() {
	h.s.mu.Unlock()
	h.conn.end()
}

// attach starts a subscription's feed, replacing any existing one.
func (h *Session) attach(sub *subscription, handle uint64, to kernel.Receiver, live kernel.TransientSubscriber) (*Attachment, error) {
	a := &Attachment{Subscription: sub.Subscription.Subscription, Handle: handle}
	filter, old := sub.Filter, h.feeds[sub.Filter]
	if !sub.reads() {
		h.attachLive(sub, handle, live, old)
		h.feeds[filter].to = to
		return a, nil
	}
	opt := kernel.ConsumerOptions{AutoSettle: sub.QoS == 0, Session: h.s.id, Tag: filter}
	m, err := h.conn.join(sub.addr, opt, false, to)
	if err != nil {
		return nil, err
	}
	next := &subscriptionFeed{member: m, to: to}
	if old != nil && old.member != nil && old.member.settles {
		old.member.Stop()
		next.retired, old.member = old.member, nil
	}
	h.stopFeeding(filter)
	h.feeds[filter] = next
	a.Consumer = m
	return a, nil
}

// attachLive feeds a subscription from memory, in place of old.
func (h *Session) attachLive(sub *subscription, handle uint64, live kernel.TransientSubscriber, old *subscriptionFeed) {
	n := h.conn.counters
	feed := &route.Feed{
		To: live, Out: &n.Out, OutBytes: &n.OutBytes,
		Discards: h.conn.b.node.Discards, Tenant: h.conn.tenant.name, Client: h.conn.about.ClientID,
	}
	t := h.conn.tenant
	t.mu.Lock()
	t.lives++
	l := &route.Subscription{ID: t.lives, Filter: sub.Filter, QoS: sub.QoS, Handle: handle, Feed: feed, MayRead: h.conn.mayReadPlain}
	t.change(func(tab *route.Table) *route.Table {
		if old != nil && old.live != nil {
			tab = tab.DropSubscription(old.live)
			old.live = nil
		}
		return tab.PutSubscription(l)
	})
	t.mu.Unlock()
	h.stopFeeding(sub.Filter)
	h.feeds[sub.Filter] = &subscriptionFeed{live: l}
}

// stopFeeding stops a filter's feed, if any.
func (h *Session) stopFeeding(filter string) {
	f := h.feeds[filter]
	if f == nil {
		return
	}
	delete(h.feeds, filter)
	for _, m := range []*Consumer{f.member, f.retired} {
		if m != nil {
			m.Leave()
		}
	}
	if f.live != nil {
		t := h.conn.tenant
		t.mu.Lock()
		t.change(func(tab *route.Table) *route.Table { return tab.DropSubscription(f.live) })
		t.mu.Unlock()
	}
}

// subscription is one subscription of a session.
type subscription struct {
	session.Subscription
	addr   kernel.GroupAddress // the share group, if any
	create bool                // the group may be made
	share  bool
	fresh  bool   // not saved yet, so its kind may still change
	held   *group // the share group that counts this subscription
}

// setKind sets the kind of topic that it reads.
func (s *subscription) setKind(kind kernel.TopicKind) { s.Kind, s.addr.Kind = kind, kind }

// reads reports whether it reads a group, not a live feed.
func (s *subscription) reads() bool { return s.share || s.Grouped }
