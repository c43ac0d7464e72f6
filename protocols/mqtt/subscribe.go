package mqtt

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/clientevent"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// pipelinedFilters limits a batch of SUBSCRIBE or UNSUBSCRIBE packets that share one commit. No packet is added once
// the batch has this many filters.
const pipelinedFilters = 1024

// getsOneCopy reports whether overlapping subscriptions share one copy of a message (3.3.4-2).
func (c *conn) getsOneCopy() bool { return c.version != wire.V5 && !c.server.allowDuplicates }

// takeNext returns the body of the next packet if it has been received and has type pt.
func (c *conn) takeNext(pt byte) (body []byte, ok bool) {
	const flags = 2 // of SUBSCRIBE and UNSUBSCRIBE
	if first, ok := c.reader.First(); !ok || first != pt<<4|flags {
		return nil, false
	}
	_, body, ok, _ = c.reader.Take() // the read loop gets the same error
	return body, ok
}

// subscribeRequest is a SUBSCRIBE packet.
type subscribeRequest struct {
	id   uint16
	subs []kernel.Subscription
}

// subscribe handles a SUBSCRIBE together with the SUBSCRIBE packets that directly follow it in the input.
func (c *conn) subscribe(body []byte) error {
	var batch []subscribeRequest
	filters := make(map[string]bool)
	for more := true; more; {
		req, err := c.parseSubscribe(body)
		if err != nil {
			return cmp.Or(c.subscribeBatch(batch), err)
		}

		// A repeated filter ends the batch, because a subscription must start its retained messages before it is
		// replaced.
		if slices.ContainsFunc(req.subs, func(s kernel.Subscription) bool { return filters[s.Filter] }) {
			if err := c.subscribeBatch(batch); err != nil {
				return err
			}
			batch = nil
			clear(filters)
		}

		batch = append(batch, req)
		for i := range req.subs {
			filters[req.subs[i].Filter] = true
		}

		if len(filters) >= pipelinedFilters {
			break
		}
		body, more = c.takeNext(wire.Subscribe)
	}

	return c.subscribeBatch(batch)
}

func (c *conn) parseSubscribe(body []byte) (subscribeRequest, error) {
	req, err := wire.ParseSubscribe(c.version, body, c.server.limits.Filters, c.server.limits.UserProperties)
	if err != nil {
		return subscribeRequest{}, err
	}

	subs := make([]kernel.Subscription, len(req.Filters))
	for i, flt := range req.Filters {
		if err := c.checkFilter(&flt); err != nil {
			return subscribeRequest{}, err
		}
		if c.bridge && c.version != wire.V5 && !kernel.IsShare(flt.Name) {
			flt.Options |= wire.OptionNoLocal | wire.OptionRetainAsPublished
		}
		subs[i] = kernel.Subscription{Filter: flt.Name, QoS: flt.QoS, Options: flt.Options, Identifier: req.Identifier}
	}
	return subscribeRequest{req.ID, subs}, nil
}

// subscribeBatch makes the subscriptions of several packets and answers the packets in order. Deliveries pause
// meanwhile, so that SUBACK and the retained messages precede newer messages.
func (c *conn) subscribeBatch(batch []subscribeRequest) error {
	var specs []session.Spec
	for _, req := range batch {
		specs = slices.Grow(specs, len(req.subs))
		for _, sub := range req.subs {
			s := newSubscriber(c, sub)
			// expectRetained must be called before subscribing. Otherwise a message that arrives meanwhile would not
			// supersede the older retained message.
			s.expectRetained(&sub)
			specs = append(specs, session.Spec{Subscription: sub, To: s, Live: s, SkipsRetained: !s.awaitsRetained})
		}
	}
	if len(specs) == 0 {
		return nil
	}

	c.out.beginSubscribe()
	results, err := c.subscribeAll(specs)
	if err != nil || c.ctx.Err() != nil {
		return c.sessionError("failed to subscribe", err)
	}

	// results has the subscriptions of all packets in one list, in the order of the batch.
	rest := results
	for _, req := range batch {
		c.sendSuback(req.id, req.subs, rest[:len(req.subs)])
		rest = rest[len(req.subs):]
	}

	for i, r := range results {
		if r.Err != nil {
			continue
		}
		s := specs[i].To.(*subscriber)
		c.addSubscriber(s, r)
		if !r.NoRetained && wantsRetained(&specs[i].Subscription, r.Existed) {
			c.startRetained(s, "")
		} else {
			s.clearSuperseded()
		}
	}

	c.out.endSubscribe()
	c.replenish()
	return nil
}

func (s *sender) beginSubscribe() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.conn.streams.list) == 0 {
		s.conn.streams.superseded = nil
	}
	s.win.pauses++
	s.win.subscribing = true
}

// endSubscribe ends the pause of beginSubscribe and handles the inbox's deferred deliveries. It must be followed by
// conn.replenish.
func (s *sender) endSubscribe() {
	s.mu.Lock()
	defer s.unlock()
	s.win.pauses--
	s.win.subscribing = false
	s.firstWindow.subscribeAnswered()
	s.inbox.deliverDeferred()
}

// subscribeAll creates the subscriptions, waiting for a leader if needed.
func (c *conn) subscribeAll(specs []session.Spec) ([]session.Subscribed, error) {
	if !c.awaitLeader() {
		return nil, errNoLeader
	}
	out, err := c.session.filters.Subscribe(c.ctx, specs)
	if err != nil {
		return nil, err
	}
	return out, c.joinInbox()
}

// sessionError returns the error that closes the connection after a change of the session whose
// outcome is unknown. The client then resumes the session.
func (c *conn) sessionError(action string, err error) error {
	switch {
	case c.ctx.Err() != nil:
		return errEnded
	case c.taken.Load():
		return newError(wire.SessionTakenOver, "session taken over")
	}
	return newError(wire.ServerBusy, action+": "+reasonString(err))
}

// sendSuback sends SUBACK with the reason string of the first failure.
func (c *conn) sendSuback(id uint16, subs []kernel.Subscription, results []session.Subscribed) {
	codes := make([]wire.Code, len(results))
	reason := ""
	for i, r := range results {
		if r.Err == nil {
			codes[i] = wire.Code(subs[i].QoS)
			continue
		}
		codes[i] = subscribeReason(r.Err)
		c.warnIfLimit(r.Err, "the subscription is refused")
		c.recordRefusal(clientevent.SubscribeRefused, subs[i].Filter, r.Err)
		if reason == "" && c.reasonStrings {
			reason = reasonString(r.Err)
		}
	}

	p := wire.AppendSuback(nil, c.version, id, codes, reason)
	if c.out.tooLarge(len(p)) {
		p = wire.AppendSuback(nil, c.version, id, codes, "")
	}
	c.out.packet(p)
}

// addSubscriber activates a subscriber, replacing any earlier one with the same filter.
func (c *conn) addSubscriber(s *subscriber, r session.Subscribed) {
	if old := c.subscribers.Get(s.filter); old != nil {
		c.removeSubscriber(old, true)
	}
	c.subscribers.Put(s.filter, s)
	s.activate(r)
	if s.consumer != nil && s.noLocal {
		c.noLocals++
	}
}

func (c *conn) removeSubscriber(s *subscriber, replaced bool) {
	c.subscribers.Delete(s.filter)
	if s.consumer != nil && s.noLocal {
		c.noLocals--
	}
	s.deactivate(replaced)
}

// checkFilter validates a topic filter and its options. An error closes the connection
// (4.7.1, 3.8.3.1, 4.8.2).
func (c *conn) checkFilter(f *wire.Filter) error {
	share := kernel.IsShare(f.Name)
	if share && f.Options&wire.OptionNoLocal != 0 {
		return newError(wire.ProtocolError, "No Local on a shared subscription")
	}
	return checkFilterName(f.Name)
}

func checkFilterName(name string) error {
	filter := name
	if kernel.IsShare(name) {
		addr, create, err := kernel.ParseShare("", name)
		if err != nil {
			return newError(wire.TopicFilterInvalid, reasonString(err))
		}
		if !create {
			return nil // the name in $queue/name is not a filter
		}
		filter = addr.Topic
	}

	if err := kernel.CheckFilter(filter); err != nil {
		return newError(wire.TopicFilterInvalid, reasonString(err))
	}
	return nil
}

// unsubscribeRequest is an UNSUBSCRIBE packet with its number of filters.
type unsubscribeRequest struct {
	id      uint16
	filters int
}

// unsubscribe handles an UNSUBSCRIBE together with the UNSUBSCRIBE packets that directly follow it in the input.
func (c *conn) unsubscribe(body []byte) error {
	var batch []unsubscribeRequest
	var filters []string
	for more := true; more; {
		req, err := wire.ParseUnsubscribe(c.version, body, c.server.limits.Filters, c.server.limits.UserProperties)
		for i := 0; err == nil && i < len(req.Filters); i++ {
			err = checkFilterName(req.Filters[i])
		}
		if err != nil {
			return cmp.Or(c.unsubscribeBatch(batch, filters), err)
		}

		batch = append(batch, unsubscribeRequest{req.ID, len(req.Filters)})
		filters = append(filters, req.Filters...)
		if len(filters) >= pipelinedFilters {
			break
		}
		body, more = c.takeNext(wire.Unsubscribe)
	}

	return c.unsubscribeBatch(batch, filters)
}

// unsubscribeBatch removes all filters of several packets and answers the packets in order.
func (c *conn) unsubscribeBatch(batch []unsubscribeRequest, all []string) error {
	if len(batch) == 0 {
		return nil
	}

	if !c.awaitLeader() {
		return c.sessionError("failed to unsubscribe", errNoLeader)
	}

	c.flushSettlement() // settle pending acks before the backlog is discarded
	codes := make([]wire.Code, 0, len(all))
	for filters := range slices.Chunk(all, pipelinedFilters) {
		existed, err := c.unsubscribeAll(filters)
		if c.ctx.Err() != nil || err != nil {
			return c.sessionError("failed to unsubscribe", err)
		}

		for i := range filters {
			if existed[i] {
				codes = append(codes, wire.Success)
			} else {
				codes = append(codes, wire.NoSubscriptionExisted)
			}
		}
	}

	for _, req := range batch {
		c.out.packet(wire.AppendUnsuback(nil, c.version, req.id, codes[:req.filters]))
		codes = codes[req.filters:]
	}
	c.replenish()
	return nil
}

// unsubscribeAll removes subscriptions from the session and from the connection.
func (c *conn) unsubscribeAll(filters []string) (existed []bool, err error) {
	for _, name := range filters {
		if s := c.subscribers.Get(name); s != nil && s.isShared() {
			c.endShared(s)
		}
	}

	copies := c.copyInFlight(filters)
	if existed, err = c.session.filters.Unsubscribe(c.ctx, filters...); err != nil {
		return nil, err
	}
	for _, name := range filters {
		if s := c.subscribers.Get(name); s != nil {
			// The queue may hold the only copy of a message that another subscription matches.
			c.removeSubscriber(s, c.getsOneCopy() && s.consumer == nil && c.subscribers.Len() > 1)
			c.out.finishInFlight(s, copies)
		}
	}
	return existed, nil
}

// endShared removes a shared subscription from the connection, and requeues the messages that it has not sent. That must
// precede the stop of its consumer, at which the standby of a single active consumer gets later messages.
func (c *conn) endShared(sub *subscriber) {
	c.removeSubscriber(sub, false)

	c.out.mu.Lock()
	defer c.out.unlock()
	c.out.cancelUnsent(func(s *subscriber) bool { return s.filter == sub.filter })
}

// Deliveries that have begun must be completed after UNSUBSCRIBE (3.10.4-3), if necessary on the session's next
// connection (4.4.0-1). The deliveries of a shared subscription stay with its consumer. The backlog of any other
// subscription is discarded, so the window keeps copies of its unacknowledged messages, which are then resent like
// retained messages.

// copyInFlight reads the unacknowledged messages that would be deleted with the
// subscriptions to filters, and returns them by packet ID.
func (c *conn) copyInFlight(filters []string) map[uint16]retainedRef {
	deleted := make(map[string]bool)
	for _, name := range filters {
		if s := c.subscribers.Get(name); s != nil && s.settles() {
			deleted[name] = true
		}
	}

	s := &c.out
	var slots []slot
	space, exceeded := maxUnsubscribedCopies, false

	s.mu.Lock()
	for _, e := range s.win.slots {
		if e.awaitsAck() && deleted[e.subscriber.filter] {
			slots = append(slots, e)
		}
	}

	for _, ref := range s.win.kept {
		space -= len(ref.message)
	}
	s.mu.Unlock()

	copies := make(map[uint16]retainedRef, len(slots))
	var m message
	for _, e := range slots {
		s := e.subscriber
		_, _ = s.consumer.Read(kernel.RecordID{Partition: e.partition, Offset: e.offset}, func(v *kernel.View) {
			// A message that is not copied here is not resent.
			if v.Size > space {
				exceeded = true
				return
			}
			m.fromView(v, s.topic, true)
			m.retain = m.retain && s.asRetained
			ref := retainedRef{name: string(m.topic), message: string(m.appendCopy(nil))}
			copies[e.id], space = ref, space-len(ref.message)
		})
	}
	if exceeded {
		c.warnLimit(fmt.Sprintf("too many bytes in flight at UNSUBSCRIBE (limit %d)", maxUnsubscribedCopies),
			"the excess messages are not resent after a reconnect")
	}
	return copies
}

// appendCopy encodes a message that was decoded for MQTT 5, without its topic and QoS.
func (m *message) appendCopy(b []byte) []byte {
	retain := byte(0)
	if m.retain {
		retain = 1
	}
	b = binary.AppendUvarint(append(b, retain), uint64(m.expires))
	b = binary.AppendUvarint(b, uint64(m.expiryAt+1))
	return append(appendText(b, stringOf(m.props)), m.payload...)
}

// fromCopy decodes the output of appendCopy.
func (m *message) fromCopy(ref retainedRef, v5 bool) {
	m.reset(v5)
	r := stateReader{rest: bytesOf(ref.message)}
	m.retain, m.expires = r.byte() == 1, int64(r.number(1<<63-1))
	expiryAt, props := int(r.number(1<<31-1))-1, r.text()
	if v5 {
		m.expiryAt, m.props = expiryAt, append(m.props, props...)
	}
	m.topic, m.payload = bytesOf(ref.name), r.rest
}

// resendCopy resends a delivery from the copy that copyInFlight has made. It returns false if the delivery must wait
// for memory.
func (s *sender) resendCopy(d *slot, ref retainedRef) bool {
	s.mu.Lock()
	defer s.unlock()
	e := s.win.get(d.id)
	if s.closed || e == nil {
		return true
	}
	s.scratch().fromCopy(ref, s.version == wire.V5)
	return s.resendLocked(d, e, s.msg.retain)
}

// awaitsAck reports whether the slot holds a record that needs the client's PUBACK or PUBREC.
func (s *slot) awaitsAck() bool {
	return s.id != 0 && (s.stage == sent || s.stage == due) && s.subscriber.consumer != nil
}

// finishInFlight handles the deliveries of a removed subscription that is not shared. Queued deliveries are discarded.
// Those in flight stay in the window, with their copies and without a consumer.
func (s *sender) finishInFlight(sub *subscriber, copies map[uint16]retainedRef) {
	if !sub.settles() {
		return
	}

	s.mu.Lock()
	defer s.unlock()

	s.win.dropQueued(func(p *queued) bool {
		if p.subscriber != sub && (!sub.inInbox() || p.subscriber.number != sub.number) {
			return false
		}
		sub.consumer.Settle(kernel.Reject, p.partition, p.offset, p.offset)
		return true
	})

	for i := range s.win.slots {
		e := &s.win.slots[i]
		if !e.awaitsAck() || e.subscriber.filter != sub.filter {
			continue
		}
		if sub.inInbox() && !e.persisted {
			sub.consumer.Settle(kernel.Accept, e.partition, e.offset, e.offset) // the consumer no longer claims it
		}
		e.subscriber = e.subscriber.withoutConsumer()
		if ref, ok := copies[e.id]; ok {
			s.win.keep(e.id, ref)
		}
	}
}
