package mqtt

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/session"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// subscribe handles SUBSCRIBE. Deliveries pause meanwhile, so that SUBACK and the retained
// messages precede newer messages.
func (c *conn) subscribe(body []byte) error {
	req, err := wire.ParseSubscribe(c.version, body, c.server.limits.Filters, c.server.limits.UserProperties)
	if err != nil {
		return err
	}
	for i := range req.Filters {
		if err := c.checkFilter(&req.Filters[i]); err != nil {
			return err
		}
	}
	subs, subscribers := make([]kernel.Subscription, len(req.Filters)), make([]*subscriber, len(req.Filters))
	for i, flt := range req.Filters {
		if c.bridge && c.version != wire.V5 && !kernel.IsShare(flt.Name) {
			flt.Options |= wire.OptionNoLocal | wire.OptionRetainAsPublished
		}
		subs[i] = kernel.Subscription{Filter: flt.Name, QoS: flt.QoS, Options: flt.Options, Identifier: req.Identifier}
		subscribers[i] = newSubscriber(c, subs[i])
		subscribers[i].expectRetained(&subs[i])
	}
	c.out.pause()
	results, err := c.subscribeAll(subs, subscribers)
	if err != nil || c.ctx.Err() != nil {
		return c.sessionError("failed to subscribe", err)
	}
	c.sendSuback(req.ID, subs, results)
	for i, r := range results {
		if r.Err != nil {
			continue
		}
		c.addSubscriber(subscribers[i], r.Consumer)
		if wantsRetained(&subs[i], r.Existed) {
			c.startRetained(subscribers[i], "")
		} else {
			subscribers[i].clearSuperseded()
		}
	}
	c.out.unpause()
	c.replenish()
	return nil
}

// subscribeAll creates the subscriptions, waiting for a leader if needed.
func (c *conn) subscribeAll(subs []kernel.Subscription, subscribers []*subscriber) ([]session.Subscribed, error) {
	if !c.awaitLeader() {
		out := make([]session.Subscribed, len(subs))
		for i := range out {
			out[i].Err = errNoLeader
		}
		return out, nil
	}
	specs := make([]session.Spec, len(subs))
	for i, f := range subscribers {
		specs[i] = session.Spec{Subscription: subs[i], To: f, Live: f}
	}
	return c.session.Subscribe(c.ctx, specs)
}

// sessionError returns the error that closes the connection after a change of the session whose
// outcome is unknown. The client then resumes the session.
func (c *conn) sessionError(action string, err error) error {
	switch {
	case c.ctx.Err() != nil:
		return errEnded
	case kernel.CodeOf(err) == kernel.CodeFenced:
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
func (c *conn) addSubscriber(f *subscriber, m consumer) {
	if old := c.subscribers[f.filter]; old != nil {
		c.removeSubscriber(old, true)
	}
	c.subscribers[f.filter] = f
	if m != nil && f.noLocal {
		c.noLocals++
	}
	f.activate(m)
}

func (c *conn) removeSubscriber(f *subscriber, replaced bool) {
	delete(c.subscribers, f.filter)
	if f.consumer != nil && f.noLocal {
		c.noLocals--
	}
	f.deactivate(replaced)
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

// unsubscribe handles UNSUBSCRIBE.
func (c *conn) unsubscribe(body []byte) error {
	req, err := wire.ParseUnsubscribe(c.version, body, c.server.limits.Filters, c.server.limits.UserProperties)
	if err != nil {
		return err
	}
	for _, name := range req.Filters {
		if err := checkFilterName(name); err != nil {
			return err
		}
	}
	hasLeader := c.awaitLeader()
	c.flushSettlement() // settle pending acks before the group is deleted
	codes := make([]wire.Code, 0, len(req.Filters))
	for filters := range slices.Chunk(req.Filters, unsubscribeBatch) {
		var existed []bool
		err := errNoLeader
		if hasLeader {
			existed, err = c.unsubscribeAll(filters)
		}
		if c.ctx.Err() != nil || err != nil && (hasLeader || c.version != wire.V5) { // a 3.1.1 UNSUBACK has no reason code
			return c.sessionError("failed to unsubscribe", err)
		}
		for i := range filters {
			switch {
			case err != nil:
				codes = append(codes, subscribeReason(err))
			case existed[i]:
				codes = append(codes, wire.Success)
			default:
				codes = append(codes, wire.NoSubscriptionExisted)
			}
		}
	}
	c.out.packet(wire.AppendUnsuback(nil, c.version, req.ID, codes))
	c.replenish()
	return nil
}

// unsubscribeBatch is the number of subscriptions that are removed with one commit.
const unsubscribeBatch = 256

// unsubscribeAll removes subscriptions from the session and from the connection.
func (c *conn) unsubscribeAll(filters []string) (existed []bool, err error) {
	copies := c.copyInFlight(filters)
	if existed, err = c.session.Unsubscribe(c.ctx, filters...); err != nil {
		return nil, err
	}
	for _, name := range filters {
		if f := c.subscribers[name]; f != nil {
			c.removeSubscriber(f, false)
			c.out.finishInFlight(f, copies)
		}
	}
	return existed, nil
}

// Deliveries that have begun must be completed after UNSUBSCRIBE (3.10.4-3), if necessary on
// the session's next connection (4.4.0-1). Those of a shared subscription stay with its
// consumer. The group of any other subscription is deleted, so the window keeps copies of its
// unacknowledged messages, which are then resent like retained ones.

// copyInFlight reads the unacknowledged messages that would be deleted with the
// subscriptions to filters, and returns them by packet ID.
func (c *conn) copyInFlight(filters []string) map[uint16]retainedRef {
	deleted := make(map[*subscriber]bool)
	for _, name := range filters {
		if f := c.subscribers[name]; f != nil && f.usesWindow() && !kernel.IsShare(name) {
			deleted[f] = true
		}
	}
	s := &c.out
	var slots []slot
	space, exceeded := c.server.limits.UnsubscribedCopies, false
	s.mu.Lock()
	for _, e := range s.win.slots {
		if e.id != 0 && deleted[e.subscriber] && (e.stage == sent || e.stage == due) {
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
		f := e.subscriber
		_, _ = f.consumer.Read(kernel.RecordID{Partition: e.partition, Offset: e.offset}, func(v *kernel.View) { // without a copy it is not resent
			if v.Size > space {
				exceeded = true
				return
			}
			m.fromView(v, f.topic, true)
			m.retain = m.retain && f.asRetained
			ref := retainedRef{name: string(m.topic), message: string(m.appendCopy(nil))}
			copies[e.id], space = ref, space-len(ref.message)
		})
	}
	if exceeded {
		c.warnLimit(fmt.Sprintf("too many bytes in flight at UNSUBSCRIBE (limit %d, mqtt.max_unsubscribed_bytes)", c.server.limits.UnsubscribedCopies),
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

// resendCopy is resendRecord for a copy.
func (s *sender) resendCopy(d *slot, ref retainedRef) bool {
	s.mu.Lock()
	defer s.unlock()
	e := s.win.get(d.id)
	if s.closed || e == nil {
		return true
	}
	s.msg.fromCopy(ref, s.version == wire.V5)
	return s.resendLocked(d, e, s.msg.retain)
}

// finishInFlight takes over the deliveries of a removed subscription. Those of a shared one that
// were not sent yet go to another consumer.
func (s *sender) finishInFlight(f *subscriber, copies map[uint16]retainedRef) {
	if !f.usesWindow() {
		return
	}
	s.mu.Lock()
	defer s.unlock()
	if kernel.IsShare(f.filter) {
		s.win.dropQueued(f, func(partition int32, offset int64) bool {
			f.consumer.Settle(kernel.Release, partition, offset, offset)
			return true
		})
		return
	}
	var own *subscriber
	for i := range s.win.slots {
		e := &s.win.slots[i]
		if e.id == 0 || e.subscriber != f || e.stage != sent && e.stage != due {
			continue
		}
		if own == nil {
			own = f.withoutConsumer()
		}
		e.subscriber = own
		if ref, ok := copies[e.id]; ok {
			s.win.keep(e.id, ref)
		}
	}
}
