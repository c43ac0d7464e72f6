package mqtt

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/dustin/go-humanize"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/clientevent"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// A resumed session gets its in-flight messages again, with the same packet IDs and in the
// same order, before any new message (4.4.0-1, 4.6.0-1). QoS 2 deliveries are persisted
// with the session and survive a crash. QoS 1 deliveries are saved in the resume state
// when a connection closes; after the loss of its node their share groups redeliver them
// under new packet IDs.

// resumeState encodes the unacknowledged QoS 1 and retained deliveries for the session's next connection. A nil result
// tells the session to keep the state that the previous connection has left.
func (c *conn) resumeState() []byte {
	s := &c.out
	s.mu.Lock()
	if s.win.resuming { // the session still has the state of the previous connection
		s.mu.Unlock()
		return nil
	}

	r := &resumeState{streams: c.streams.unfinished(), last: s.win.last, count: s.win.count}
	for _, e := range s.win.slots {
		if as, ok := s.win.kept[e.id]; ok && e.id != 0 {
			r.retained = append(r.retained, savedRetained{savedSlot{e, e.subscriber.filter}, as, e.subscriber.identifier})
			r.retained[len(r.retained)-1].subscriber = nil
		} else if e.id != 0 && e.qos == 1 && e.subscriber.settles() && !e.subscriber.ended() {
			filter := e.subscriber.filter
			e.subscriber = nil // do not keep the connection reachable
			r.slots = append(r.slots, savedSlot{e, filter})
		}
	}
	s.mu.Unlock()

	state, complete := r.encode(maxResumeState)
	if !complete {
		c.warnLimit(fmt.Sprintf("session resume state is too large (limit %s)", humanize.IBytes(maxResumeState)),
			"the excess queued messages are resent with new packet IDs, and other excess messages are not resent")
	}
	return state
}

// abandon rejects the QoS 2 deliveries without PUBREC of a session that ends with its
// connection. The client may have received them, so no other subscriber may get them
// (4.8.2-5). Persisted deliveries outlive the connection and are rejected when the session
// ends.
func (c *conn) abandon() {
	s := &c.out
	s.mu.Lock()
	var list []slot
	for _, e := range s.win.slots {
		if c.endedBlocked && isQoS2Job(e) {
			continue // see putBackShared
		}
		if e.id != 0 && e.qos == 2 && !e.persisted && e.stage == sent && e.subscriber.consumer != nil {
			list = append(list, e)
		}
	}
	defer s.mu.Unlock()

	s.flushSettlement()
	slices.SortFunc(list, func(a, b slot) int { return cmp.Compare(a.count, b.count) })
	for _, e := range list {
		// Only a shared subscription loses a message here. The other subscriptions end with the session anyway.
		outcome := kernel.Reject
		if kernel.IsShare(e.subscriber.filter) {
			outcome = kernel.Abandon
		}
		e.subscriber.consumer.Settle(outcome, e.partition, e.offset, e.offset)
	}
}

// resume attaches the subscriptions of an existing session and resends its in-flight
// messages. A subscription that cannot be attached (deleted queue, revoked permission) is
// skipped but stays in the session. See inbox.withheld for its messages.
func (c *conn) resume() error {
	c.out.pause() // retained messages may be pending
	r := c.session.Resume()
	specs := make([]session.Spec, len(r.Subscriptions))
	for i, sub := range r.Subscriptions {
		s := newSubscriber(c, sub)
		specs[i] = session.Spec{Subscription: sub, To: s, Live: s}
	}

	results, err := c.session.filters.Resubscribe(c.ctx, specs)
	if err == nil {
		err = c.joinInbox()
	}
	if err != nil {
		return c.sessionError("failed to resume the subscriptions", err)
	}

	for i, res := range results {
		s := specs[i].To.(*subscriber)
		if res.Err != nil {
			c.server.log.Warn().Err(res.Err).Str("client", c.clientID).Str("filter", s.filter).
				Msg("failed to resume MQTT subscription; it receives no messages on this connection")
			c.recordRefusal(clientevent.SubscribeRefused, s.filter, res.Err)
			s.activate(res)
			continue
		}
		c.addSubscriber(s, res)
	}

	slots := c.reacquire(r.State, r.Deliveries)
	for _, p := range r.Deliveries {
		if !slices.ContainsFunc(slots, func(d slot) bool { return d.id == p.PacketID }) {
			slots = append(slots, c.qos2Slot(p))
		}
	}

	slices.SortFunc(slots, func(a, b slot) int { return cmp.Compare(a.count, b.count) })
	s := &c.out
	s.mu.Lock()
	var pubrels []kernel.QoS2ID
	for _, d := range slots {
		if d.stage == released {
			d.oldPubrel = true
			pubrels = append(pubrels, d.qos2ID())
		}
		s.win.reserve(d)
	}

	s.win.resuming = false
	s.win.pauses--
	s.mu.Unlock()

	c.resend()
	s.mu.Lock()
	s.pubrelOrder = append(pubrels, s.pubrelOrder...) // replenish sends them
	s.startFirstWindowTimer()
	s.unlock()
	c.replenish()
	return nil
}

// reacquire restores the previous connection's retained deliveries, and those of its QoS 1
// deliveries that no other consumer has received since.
func (c *conn) reacquire(state []byte, qos2s []session.Delivery) (slots []slot) {
	// The resume state is dispensable. Without it the messages are delivered again, under new packet IDs.
	r, err := decodeResumeState(state)
	if err != nil {
		c.server.log.Warn().Err(err).Str("client", c.clientID).
			Msg("failed to decode MQTT resume state; in-flight messages get new packet IDs")
	}
	if err != nil || r == nil {
		return nil
	}

	c.out.mu.Lock()
	c.out.win.last, c.out.win.count = r.last, r.count
	slots = r.reacquire(c, qos2s)
	c.out.mu.Unlock()

	// The retained messages that were being sent continue after the last topic that was sent.
	for _, st := range r.streams {
		if s := c.subscribers.Get(st.filter); s != nil {
			c.startRetained(s, st.last)
		}
	}

	byConsumer := make(map[consumer][]slot)
	for _, d := range r.slots {
		if s := c.subscribers.Get(d.filter); s != nil && s.settles() {
			d.subscriber, d.stage = s, due
			byConsumer[s.consumer] = append(byConsumer[s.consumer], d.slot)
		}
	}

	// A delivery keeps its packet ID only if the consumer gets its record back.
	for m, list := range byConsumer {
		records := make([]kernel.RecordID, len(list))
		for i, d := range list {
			records[i] = kernel.RecordID{Partition: d.partition, Offset: d.offset}
		}
		for i, held := range m.Reacquire(records) {
			if held {
				slots = append(slots, list[i])
			}
		}
	}
	return slots
}

// qos2Slot returns the slot for a persisted QoS 2 delivery. If the subscription is gone,
// the message cannot be resent and PUBREL ends the flow, whether or not the client
// received it.
func (c *conn) qos2Slot(p session.Delivery) slot {
	d := slot{
		subscriber: c.subscribers.Get(p.Filter),
		id:         p.PacketID,
		count:      p.Count,
		qos:        2,
		persisted:  true,
		partition:  p.Partition,
		offset:     p.Offset,
		stage:      due,
	}
	if p.Received || p.Filter == "" || d.subscriber == nil || d.subscriber.consumer == nil {
		d.stage = released
	}
	if d.subscriber != nil && d.subscriber.consumer == nil {
		d.subscriber = nil
	}
	return d
}

// resend resends in-flight messages as far as the window and the backlog allow. Kernel
// goroutines must not call it. New deliveries wait until it returns, so the caller must then
// grant credit.
func (c *conn) resend() {
	c.resuming.Lock()
	defer c.resuming.Unlock()

	s := &c.out
	defer func() {
		s.mu.Lock()
		s.win.reading = false
		s.mu.Unlock()
	}()

	for {
		s.mu.Lock()
		var d slot
		if !s.closed && s.backlog() < s.capped(lowMark) && s.canResend() {
			d = s.win.nextDue()
			s.win.reading = d.id != 0
		}

		s.unlock()
		if d.id == 0 {
			return
		}
		if d.subscriber.consumer == nil {
			if !c.resendRetained(&d) {
				return
			}
			continue
		}

		wait := false
		ok, err := d.subscriber.consumer.Read(kernel.RecordID{Partition: d.partition, Offset: d.offset}, func(v *kernel.View) {
			wait = !s.resendRecord(&d, v)
		})
		switch {
		case err != nil: // no leader
			s.resendLater(&d)
			return
		case !ok:
			c.skipMissing(&d)
		case wait:
			return
		}
	}
}

// resendLater requeues a delivery for the next poll.
func (s *sender) resendLater(d *slot) {
	s.mu.Lock()
	defer s.unlock()
	if e := s.win.get(d.id); e != nil {
		s.win.requeue(e)
		s.startPolling()
	}
}

// resendRecord resends one delivery with DUP. If the shared budget is exhausted, it
// requeues the delivery and returns false.
func (s *sender) resendRecord(d *slot, v *kernel.View) bool {
	s.mu.Lock()
	defer s.unlock()
	e := s.win.get(d.id)
	if s.closed || e == nil {
		return true
	}
	s.scratch().fromView(v, d.subscriber.topic, s.version == wire.V5)
	return s.resendLocked(d, e, false)
}

// resendLocked resends the message in s.msg with DUP, for delivery d whose window slot is e. If the shared budget is
// exhausted, it requeues the delivery and returns false. The caller holds mu.
func (s *sender) resendLocked(d, e *slot, retain bool) bool {
	m, now := s.scratch(), kernel.Millis()
	if s.withholds(d.subscriber, stringOf(m.topic)) {
		s.skip(d)
		return true
	}

	fr := s.frameOf(d.subscriber, m)
	fr.QoS = d.qos
	fr.ID = d.id
	fr.Dup = true
	fr.Retain = fr.Retain || retain
	if s.tooLarge(fr.Size()) && d.qos == 1 && d.subscriber.isShared() && d.subscriber.settles() { // another client may accept it
		s.win.free(d.id)
		d.subscriber.consumer.Settle(kernel.PutBack, d.partition, d.offset, d.offset)
		return true
	}
	if s.tooLarge(fr.Size()) {
		s.discard(kernel.DiscardTooLarge, string(m.topic))
		s.skip(d)
		return true
	}
	if d.qos == 1 && m.expired(now) { // expiry does not end a QoS 2 flow (4.3.3-7)
		s.win.free(d.id)
		s.expire(d.subscriber, d.partition, d.offset)
		return true
	}

	if !s.reserveBytes(fr.Size()) {
		s.win.requeue(e)
		s.memory.resend = fr.Size()
		s.startPolling()
		return false
	}
	s.append(&fr, m, now)
	return true
}

// skipMissing ends a delivery whose record no longer exists.
func (c *conn) skipMissing(d *slot) {
	s := &c.out
	s.mu.Lock()
	s.skip(d)
	s.unlock()
}

// skip settles a delivery without resending it. For QoS 2 the client may have the message,
// so PUBREL follows to free the packet ID on both sides.
func (s *sender) skip(d *slot) {
	if d.qos == 1 {
		s.win.free(d.id)
		s.settleOnWrite(d.subscriber, d.partition, d.offset)
		s.flushSettlement()
		return
	}
	if d.subscriber.consumer == nil {
		s.win.at(d.id).stage = released
		s.ackLocked(wire.Pubrel, d.id, wire.Success)
		return
	}
	s.holdPubrel(s.win.at(d.id))
	d.subscriber.consumer.AcceptQoS2(d.qos2ID(), d.partition, d.offset)
}

// resumeState is the in-flight state that a connection leaves for the next connection of
// its session. It is serialized because that connection may be on another node.
type resumeState struct {
	slots    []savedSlot
	retained []savedRetained
	streams  []savedStream
	last     uint16
	count    uint64
}

type savedSlot struct {
	slot   // with a nil subscriber
	filter string
}

// resumeStateVersion is the first byte of an encoded resumeState.
const resumeStateVersion = 1

var errResumeState = errors.New("malformed session resume state")

// encode encodes the distinct filters, followed by as many deliveries as fit in limit bytes.
// complete reports whether all did.
func (state *resumeState) encode(limit int) (b []byte, complete bool) {
	b = append(b, resumeStateVersion)
	b = binary.AppendUvarint(b, uint64(state.last))
	b = binary.AppendUvarint(b, state.count)
	// Many deliveries share a filter, so each filter is stored once, and the deliveries refer to it by
	// number.
	index := make(map[string]int)
	var filters []string
	n, size := 0, 0
	fits := func(filter string, more int) bool {
		if _, ok := index[filter]; !ok {
			more += len(filter)
		}
		// size also counts the items that did not fit. So after the first refusal all later items are refused too, and
		// complete is false.
		size += more + maxSlotSize
		return size <= limit
	}

	number := func(filter string) uint64 {
		i, ok := index[filter]
		if !ok {
			i = len(filters)
			index[filter], filters = i, append(filters, filter)
		}
		return uint64(i)
	}

	// The items are encoded into a separate buffer, because the list of filters precedes them and is known only
	// afterwards. Each item begins with its kind: 0 for a record, 1 for a retained message and 2 for a stream.
	var slots []byte
	for i := range state.retained {
		r := &state.retained[i]
		if !fits(r.filter, len(r.as.name)+len(r.as.message)) {
			break
		}
		slots = r.append(append(slots, 1), number(r.filter))
		slots = appendText(slots, r.as.name)
		slots = appendText(binary.AppendUvarint(slots, r.as.version), r.as.message)
		slots = binary.AppendUvarint(slots, uint64(r.identifier))
		n++
	}

	for i := range state.slots {
		s := &state.slots[i]
		if !fits(s.filter, 0) {
			break
		}
		slots = s.append(append(slots, 0), number(s.filter))
		n++
	}

	for _, st := range state.streams {
		if !fits("", len(st.filter)+len(st.last)) {
			break
		}
		slots = appendText(appendText(append(slots, 2), st.filter), st.last)
		n++
	}

	b = binary.AppendUvarint(b, uint64(len(filters)))
	for _, f := range filters {
		b = appendText(b, f)
	}
	return append(binary.AppendUvarint(b, uint64(n)), slots...), size <= limit
}

// maxSlotSize bounds the encoded integer fields of one delivery, in bytes.
const maxSlotSize = 64

// append encodes a delivery. filter is the index of its topic filter.
func (s *savedSlot) append(b []byte, filter uint64) []byte {
	b = binary.AppendUvarint(b, filter)
	b = binary.AppendUvarint(b, uint64(s.id))
	persisted := byte(0)
	if s.persisted {
		persisted = 1
	}
	b = append(b, s.qos, byte(s.stage), persisted)
	b = binary.AppendUvarint(b, s.count)
	b = binary.AppendUvarint(b, uint64(uint32(s.partition)))
	return binary.AppendUvarint(b, uint64(s.offset))
}

func appendText(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// decodeResumeState decodes b without aliasing it. It returns nil for empty input.
func decodeResumeState(b []byte) (*resumeState, error) {
	if len(b) == 0 {
		return nil, nil
	}

	r := stateReader{rest: b}
	if r.byte() != resumeStateVersion {
		return nil, errResumeState
	}

	state := &resumeState{last: uint16(r.number(1<<16 - 1)), count: r.number(1<<64 - 1)}
	filters := make([]string, r.number(uint64(len(r.rest))))
	for i := range filters {
		filters[i] = r.text()
	}

	for n := r.number(uint64(len(r.rest))); n > 0 && r.err == nil; n-- {
		switch r.byte() {
		case 0:
			state.slots = append(state.slots, r.slot(filters))
		case 2:
			state.streams = append(state.streams, savedStream{r.text(), r.text()})
		case 1:
			s, as := r.slot(filters), retainedRef{r.text(), r.number(1<<64 - 1), r.text()}
			state.retained = append(state.retained, savedRetained{s, as, uint32(r.number(1<<32 - 1))})
		default:
			r.err = errResumeState
		}
	}

	if r.err == nil && len(r.rest) > 0 {
		r.err = errResumeState
	}
	return state, r.err
}

// stateReader decodes a resumeState. After an error it returns zero values.
type stateReader struct {
	rest []byte
	err  error
}

func (r *stateReader) fail() { r.rest, r.err = nil, errResumeState }

func (r *stateReader) byte() byte {
	if len(r.rest) == 0 {
		r.fail()
		return 0
	}
	b := r.rest[0]
	r.rest = r.rest[1:]
	return b
}

// number reads a varint and fails if it exceeds limit.
func (r *stateReader) number(limit uint64) uint64 {
	v, n := binary.Uvarint(r.rest)
	if n <= 0 || v > limit {
		r.fail()
		return 0
	}
	r.rest = r.rest[n:]
	return v
}

func (r *stateReader) text() string {
	n := r.number(uint64(len(r.rest)))
	s := string(r.rest[:min(n, uint64(len(r.rest)))])
	r.rest = r.rest[min(n, uint64(len(r.rest))):]
	return s
}

func (r *stateReader) slot(filters []string) (s savedSlot) {
	if i := r.number(1<<64 - 1); i < uint64(len(filters)) {
		s.filter = filters[i]
	} else {
		r.fail()
	}

	s.id = uint16(r.number(1<<16 - 1))
	s.qos, s.stage = r.byte(), stage(r.byte())
	persisted := r.byte()
	s.persisted = persisted == 1
	s.count = r.number(1<<64 - 1)
	s.partition, s.offset = int32(r.number(1<<32-1)), int64(r.number(1<<63-1))
	if s.id == 0 || s.qos < 1 || s.qos > 2 || s.stage > released || persisted > 1 {
		r.fail()
	}
	return s
}
