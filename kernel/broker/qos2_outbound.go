package broker

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement"
)

// SessionDelivery is an outbound QoS 2 delivery with its subscription.
type SessionDelivery struct {
	kernel.QoS2Delivery
	Filter string // empty if unsubscribed, or for a retained message
}

// stores returns the data groups that may hold a session's packet IDs.
func (b *Broker) stores() [2]*placement.Group { return [2]*placement.Group{b.durable, b.volatile} }

// QoS2Deliveries returns the session's outbound QoS 2 deliveries in order, after waiting
// for changes by an earlier connection.
func (h *Session) QoS2Deliveries(ctx context.Context) ([]SessionDelivery, error) {
	if err := h.enter(); err != nil {
		return nil, err
	}
	defer h.leave()
	b, name := h.conn.b, kernel.SessionName(h.s.t.name, h.s.id)
	filters := make(map[kernel.GroupAddress]string, len(h.s.subs))
	wait := false
	for filter, sub := range h.s.subs {
		filters[sub.addr] = filter
		wait = wait || sub.QoS > 1
	}
	var list []SessionDelivery
	for _, g := range b.stores() {
		if wait {
			if _, _, err := g.Used(ctx, name); err != nil {
				return nil, err
			}
		}
		for _, p := range g.QoS2Deliveries(name) {
			list = append(list, SessionDelivery{QoS2Delivery: p, Filter: filters[p.Group]})
		}
	}
	return list, nil
}

// ReservePacketID durably reserves a packet ID for a retained message, which belongs to
// no share group. done gets the ID as its token. Until CompleteQoS2 it is listed by
// QoS2Deliveries as received.
func (h *Session) ReservePacketID(id kernel.QoS2ID, done kernel.Completion) error {
	return h.conn.b.durable.ReservePacketID(kernel.SessionName(h.s.t.name, h.s.id), id, done, uint64(id.PacketID))
}

// CompleteQoS2 ends a delivery whose subscription is gone. An unsettled record is
// rejected, because the client may have received it.
func (h *Session) CompleteQoS2(id kernel.QoS2ID) {
	name := kernel.SessionName(h.s.t.name, h.s.id)
	for _, g := range h.conn.b.stores() {
		if err := g.CompleteQoS2(name, id); err != nil {
			h.conn.b.log.Debug().Err(err).Str("session", h.s.id).Msg("failed to free a QoS 2 packet ID; it stays in use until the session resumes")
		}
	}
}

// SetResumeState stores b, without copying, for the session's next connection to this
// broker. Call it before Detach.
func (h *Session) SetResumeState(b []byte) {
	h.s.mu.Lock()
	defer h.s.mu.Unlock()
	if !h.detached {
		h.s.resumeState = b
	}
}

// TakeResumeState returns and clears the previous connection's state.
func (h *Session) TakeResumeState() []byte {
	h.s.mu.Lock()
	defer h.s.mu.Unlock()
	b := h.s.resumeState
	if !h.detached {
		h.s.resumeState = nil
	}
	return b
}

// dropPacketIDs deletes the session's QoS 2 state.
func (e *sessionEntry) dropPacketIDs(ctx context.Context) error {
	e.resumeState = nil
	for _, g := range e.t.b.stores() {
		if err := g.ForgetSession(ctx, kernel.SessionName(e.t.name, e.id)); err != nil {
			return err
		}
	}
	return nil
}

// BindQoS2 durably binds a delivered record to the session. The receiver must be a
// kernel.QoS2Receiver.
func (m *Consumer) BindQoS2(id kernel.QoS2ID, partition int32, offset int64) {
	m.m.BindQoS2(id, partition, offset)
}

// AcceptQoS2 acks a bound record on PUBREC.
func (m *Consumer) AcceptQoS2(id kernel.QoS2ID, partition int32, offset int64) {
	m.counters.Settled.Add(1)
	m.m.AcceptQoS2(id, partition, offset)
}

// RejectQoS2 rejects a bound record.
func (m *Consumer) RejectQoS2(id kernel.QoS2ID, partition int32, offset int64) {
	m.counters.Settled.Add(1)
	m.m.RejectQoS2(id, partition, offset)
}

// CompleteQoS2 frees the packet ID on PUBCOMP.
func (m *Consumer) CompleteQoS2(id kernel.QoS2ID) { m.m.CompleteQoS2(id) }

// Reacquire takes back records that the session held before, unless another consumer has
// them.
func (m *Consumer) Reacquire(places []kernel.RecordID) []bool { return m.m.Reacquire(places) }

// Read calls fn with one record of the group's topic, and reports whether it was
// there.
func (m *Consumer) Read(p kernel.RecordID, fn func(*kernel.View)) bool { return m.m.Read(p, fn) }

// Bound implements kernel.Pinner.
func (t *countingReceiver) Bound(packetIDs []uint16, err error) {
	if to, ok := t.Receiver.(kernel.QoS2Receiver); ok {
		to.Bound(packetIDs, err)
	}
}

// Received implements kernel.Pinner.
func (t *countingReceiver) Received(packetIDs []uint16, err error) {
	if to, ok := t.Receiver.(kernel.QoS2Receiver); ok {
		to.Received(packetIDs, err)
	}
}
