package inbox

import (
	"context"
	"maps"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
)

// change calls fn under box.mu with a session that has an inbox. If the session has no inbox, change only commits more,
// the caller's own writes; see Inboxes.
func (ib *Inboxes) change(ctx context.Context, n Name, more []kernel.KV, fn func(*box, *session) error) error {
	b, err := ib.tenantBox(ctx, n.Tenant)
	if err != nil {
		return err
	}

	exists := false
	if b != nil {
		err = b.with(n.ClientID, func(s *session) error {
			exists = s.exists
			if !exists {
				return nil
			}
			return fn(b, s)
		})
	}

	if exists || err != nil || len(more) == 0 {
		return err
	}
	return ib.leader.Put(ctx, more)
}

// with calls fn under mu with a session.
func (b *box) with(clientID string, fn func(*session) error) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	s, err := b.use(clientID)
	if err != nil {
		return err
	}
	defer b.done(s)
	return fn(s)
}

// Attach ends the session's consumer if its epoch is below epoch, refuses such consumers from now on, and returns the
// inbox's state. From now on QoS 0 messages are kept for the session. For a session without an inbox, Attach only
// commits more. It does not wait for the subscriptions of other sessions to load.
func (ib *Inboxes) Attach(ctx context.Context, n Name, epoch uint64, more []kernel.KV) (state State, err error) {
	var replaced *consumer
	err = ib.change(ctx, n, more, func(b *box, s *session) error {
		if err := b.writable(); err != nil {
			return err
		}
		if replaced, err = b.attach(s, epoch); err != nil {
			return err
		}

		state = State{Subscriptions: s.subscriptions(), Deliveries: s.sortedFlows()}
		if len(state.Subscriptions)+len(state.Deliveries) > 0 {
			state.Topic = b.topic
			state.Revision = b.cfg.View.State().Revision()
		}
		return b.commit([]kernel.KV{b.raiseFloorsAndEncode(s)}, more)
	})
	replaced.end(errFenced)
	return state, err
}

// attach starts an attachment unless it is the current one, and returns the consumer to end. The
// caller holds mu, and stores the cursor.
func (b *box) attach(s *session, epoch uint64) (replaced *consumer, err error) {
	if epoch < s.epoch {
		return nil, errFenced
	}
	if epoch > s.epoch || !s.attached {
		replaced = b.endAttachment(s)
		s.epoch = epoch
		s.attached = true
		s.since = b.end()
	}
	b.setOnline(s)
	return replaced, nil
}

// endAttachment ends the current attachment, and returns the consumer to end. The caller holds mu.
func (b *box) endAttachment(s *session) *consumer {
	c := b.removeConsumer(s)
	b.resolveInherited(s)
	s.attached = false
	s.discard(func(d *delivery) bool { return d.qos0 && d.state == released && (d.sent || !b.cfg.QueueQoS0) })
	return c
}

// resolveInherited handles a session that was attached at an earlier leader, when nobody can tell what that leader has
// sent. It marks all that the log had when the box opened as possibly sent. The caller holds mu.
func (b *box) resolveInherited(s *session) {
	if s.inherited {
		s.inherited = false
		s.sentEnd = max(s.sentEnd, b.termStart)
	}
}

func (b *box) setOnline(s *session) {
	if !s.online {
		s.online = true
		for _, sub := range s.subs {
			b.lists.setOnline(sub)
			s.markReady(sub, 0)
		}
	}
}

func (b *box) setOffline(s *session) {
	if s.online {
		s.online = false
		for _, sub := range s.subs {
			b.lists.setOffline(sub)
			s.unmarkReady(sub)
		}
	}
}

// Detach ends the session's consumer, commits its acknowledgements and frees its memory.
func (ib *Inboxes) Detach(ctx context.Context, n Name, more []kernel.KV) error {
	var ended *consumer
	err := ib.change(ctx, n, more, func(b *box, s *session) error {
		ended = b.endAttachment(s)
		b.setOffline(s)
		if err := b.writable(); err != nil {
			b.saveSoon(s)
			return err
		}
		return b.commit([]kernel.KV{b.raiseFloorsAndEncode(s)}, more)
	})
	ended.end(errFenced)
	return err
}

// Subscribe adds subscriptions with distinct filters to an attached session, or replaces those with the same filters. A
// replaced subscription keeps its backlog, even if its Scope changes. If it loses Linked, it loses the messages that
// only a Linked subscription gets. On return every node with a lease routes to the subscriptions. The result lists only
// these subscriptions, in order, and no deliveries.
func (ib *Inboxes) Subscribe(
	ctx context.Context,
	n Name,
	epoch uint64,
	subs []Subscription,
	more []kernel.KV,
) (state State, err error) {
	if len(subs) == 0 {
		return state, ib.change(ctx, n, more, func(b *box, _ *session) error { return b.commit(nil, more) })
	}

	filters := make([]string, len(subs))
	for i := range subs {
		filters[i] = subs[i].route()
	}

	c := ib.coverageOf(n.Tenant)
	c.subscribing.RLock()
	defer c.subscribing.RUnlock()

	if state.Topic, state.Revision, err = c.cover(ctx, filters); err != nil {
		return State{}, err
	}
	b, err := ib.openBox(ctx, state.Topic, state.Revision)
	if err != nil {
		return State{}, err
	}

	var replaced *consumer
	err = b.with(n.ClientID, func(s *session) error {
		find := s.finder(len(subs))
		var unlinked []*subscription
		for _, spec := range subs {
			if sub := find(spec.Filter); sub != nil && sub.Linked && !spec.Linked {
				unlinked = append(unlinked, sub)
			}
		}

		backlogs, err := b.backlogs(ctx, s, unlinked, estimated)
		if err == nil {
			err = b.writable()
		}
		if err != nil {
			return err
		}
		if replaced, err = b.attach(s, epoch); err != nil {
			return err
		}

		for _, backlog := range backlogs {
			b.discard(kernel.DiscardDeleted, backlog.unreadPlain, s.clientID)
		}
		s.exists = true
		writes := make([]kernel.KV, 1, 1+len(subs))
		state.Subscriptions = make([]Subscription, 0, len(subs))

		for _, spec := range subs {
			sub := find(spec.Filter)
			if sub == nil {
				sub = b.addSubscription(s, spec)
			} else {
				sub = b.replaceSubscription(s, sub, spec)
			}
			writes = append(writes, kernel.KV{
				Key:   b.keys.subscription(s.clientID, sub.Number),
				Value: encodeSubscription(s.parts(sub.Number)),
			})
			state.Subscriptions = append(state.Subscriptions, sub.Subscription)
		}

		writes[0] = b.cursorWrite(s) // first, because no subscription is stored without it
		b.staleFloors[s] = cursorProposed
		return b.commit(writes, more)
	})
	replaced.end(errFenced)
	return state, err
}

// addSubscription adds a subscription to an online session. It gets the records that are committed
// from now on, because the indexer matches those under mu, which the caller holds.
func (b *box) addSubscription(s *session, spec Subscription) *subscription {
	s.lastNumber++
	spec.Number = s.lastNumber
	return b.addPart(s, spec, b.end())
}

// addPart adds the current part of a subscription, which begins at the end of the log. The caller holds mu.
func (b *box) addPart(s *session, spec Subscription, start int64) *subscription {
	sub := &subscription{Subscription: spec, start: start, end: never, floor: start, session: s}
	i, _ := s.search(spec.Number)
	s.subs = slices.Insert(s.subs, i, sub)
	b.widest = max(b.widest, len(s.subs))
	b.lists.add(sub)
	b.lists.setOnline(sub)
	return sub
}

// replaceSubscription changes a subscription of an online session, and returns its current part. The caller holds mu.
func (b *box) replaceSubscription(s *session, sub *subscription, spec Subscription) *subscription {
	if sub.Linked && !spec.Linked {
		n := s.discard(func(d *delivery) bool { return d.number == sub.Number && d.plain && d.state != bound })
		b.discard(kernel.DiscardDeleted, n, s.clientID)
		s.consumer.wake()
	}

	for _, part := range s.parts(sub.Number) {
		b.replaceOptions(s, part, spec)
	}
	if spec.Scope == sub.Scope {
		return sub
	}

	spec.Number = sub.Number
	sub.end = b.end()
	return b.addPart(s, spec, sub.end)
}

// replaceOptions gives a part of a subscription the options of spec. The caller holds mu.
func (b *box) replaceOptions(s *session, sub *subscription, spec Subscription) {
	queued := b.lists.queues(sub)
	if !b.lists.queuesAt(sub, sub.floor) { // it did not keep the messages from before this attachment
		sub.start = max(sub.start, s.since)
	}
	b.lists.replace(sub, spec)
	if queued && !b.lists.queues(sub) {
		sub.queuedEnd = b.end()
		if b.indexed >= sub.queuedEnd {
			sub.queuedEnd = sub.filter.end // so that an empty backlog holds nothing back
		}
	}
}

// Unsubscribe removes subscriptions and discards their backlog. Missing ones are ignored.
func (ib *Inboxes) Unsubscribe(ctx context.Context, n Name, filters []string, more []kernel.KV) error {
	return ib.change(ctx, n, more, func(b *box, s *session) error {
		removed := make(map[int32]*subscription)
		find := s.finder(len(filters))
		for _, filter := range filters {
			if sub := find(filter); sub != nil {
				removed[sub.Number] = sub
			}
		}

		subs := slices.Collect(maps.Values(removed))
		backlogs, err := b.backlogs(ctx, s, subs, estimated)
		if err == nil {
			err = b.writable()
		}
		if err != nil {
			return err
		}

		var writes []kernel.KV
		var parts []*subscription
		for _, sub := range subs {
			writes = append(writes, kernel.KV{Key: b.keys.subscription(s.clientID, sub.Number)})
			parts = append(parts, s.parts(sub.Number)...)
		}
		if s.online {
			for _, part := range parts {
				b.lists.setOffline(part)
				s.unmarkReady(part)
			}
		}

		s.subs = slices.DeleteFunc(s.subs, func(sub *subscription) bool { return removed[sub.Number] != nil })
		for _, f := range s.flows {
			if removed[f.Partition] != nil {
				s.receive(f.QoS2ID)
			}
		}

		s.discard(func(d *delivery) bool { return removed[d.number] != nil })
		s.consumer.wake() // another subscription may take over a message
		b.staleFloors[s] = cursorProposed
		if err := b.commit(append(writes, b.cursorWrite(s)), more); err != nil {
			return err
		}

		b.unregister(parts)
		for _, backlog := range backlogs {
			b.discard(kernel.DiscardDeleted, backlog.Ready, s.clientID)
		}
		return nil
	})
}

// unregister removes subscriptions from the lists. It must follow the commit of their removal, so that no message is
// refused for a subscription that survives a leader change. The caller holds mu.
func (b *box) unregister(subs []*subscription) {
	for _, sub := range subs {
		b.lists.remove(sub)
	}
	if len(subs) > 0 {
		b.unsubscribed.Store(true)
	}
}

// Delete removes the inboxes of sessions. It makes one commit for each tenant, or several if the inboxes are large, and
// adds more to the last commit. It counts the sessions' messages as discarded, and returns their number, which is an
// estimate for a long backlog.
func (ib *Inboxes) Delete(ctx context.Context, names []Name, more []kernel.KV) (discarded int64, err error) {
	byBox := make(map[*box][]string)
	for _, n := range names {
		b, err := ib.tenantBox(ctx, n.Tenant)
		if err != nil {
			return 0, err
		}
		if b != nil {
			byBox[b] = append(byBox[b], n.ClientID)
		}
	}

	for b, clientIDs := range byBox {
		delete(byBox, b)
		var last []kernel.KV
		if len(byBox) == 0 {
			last, more = more, nil
		}
		n, err := b.delete(ctx, clientIDs, last)
		discarded += n
		if err != nil {
			return discarded, err
		}
	}
	if len(more) > 0 {
		err = ib.leader.Put(ctx, more)
	}
	return discarded, err
}

func (b *box) delete(ctx context.Context, clientIDs []string, more []kernel.KV) (discarded int64, err error) {
	var sessions []*session
	var ended []*consumer
	b.mu.Lock()
	defer func() {
		for _, s := range sessions {
			b.done(s)
		}
		b.mu.Unlock()
		// Consumers are ended last, because consumer.end must not be called with mu held.
		for _, c := range ended {
			c.end(errFenced)
		}
	}()

	// The backlogs are counted before any session is changed, because counting releases mu and can fail.
	for _, clientID := range clientIDs {
		s, err := b.use(clientID)
		if err != nil {
			return 0, err
		}

		sessions = append(sessions, s)
		backlogs, err := b.backlogs(ctx, s, s.current(), estimated)
		if err != nil {
			return 0, err
		}

		for _, backlog := range backlogs {
			discarded += backlog.Ready + backlog.Unacked
		}
	}

	var writes []kernel.KV
	var subs []*subscription
	if !slices.ContainsFunc(sessions, func(s *session) bool { return s.exists }) && len(more) == 0 {
		return 0, nil
	}
	if err := b.writable(); err != nil {
		return 0, err
	}

	for _, s := range sessions {
		if !s.exists {
			continue
		}

		ended = append(ended, b.removeConsumer(s))
		b.setOffline(s)
		for _, sub := range s.current() {
			writes = append(writes, kernel.KV{Key: b.keys.subscription(s.clientID, sub.Number)})
		}

		writes = append(writes, kernel.KV{Key: b.keys.cursor(s.clientID)})
		subs = append(subs, s.subs...)
		s.exists = false
		s.subs = nil
		delete(b.staleFloors, s)
	}

	// The writes have no values, so they delete their keys.
	if err := b.commit(writes, more); err != nil {
		return 0, err
	}

	for _, s := range sessions {
		delete(b.sessions, s.clientID)
	}
	b.unregister(subs)
	b.discard(kernel.DiscardDeleted, discarded, "")
	return discarded, nil
}

// Subscriptions returns the subscriptions of a session.
func (ib *Inboxes) Subscriptions(n Name) ([]Subscription, error) {
	b, err := ib.tenantBox(ib.leader.Context(), n.Tenant)
	if b == nil {
		return nil, err
	}
	if subs, ok := b.cachedSubscriptions(n.ClientID); ok {
		return subs, nil
	}
	s, err := b.readSession(n.ClientID)
	return s.subscriptions(), err
}

func (b *box) cachedSubscriptions(clientID string) ([]Subscription, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if s := b.sessions[clientID]; s != nil {
		return s.subscriptions(), true
	}
	return nil, false
}
