package broker

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement"
)

// SessionDelivery is an outbound QoS 2 delivery with its subscription.
type SessionPin struct {
	kernel.Pin
	Filter string // empty if unsubscribed, or for a retained message
}

// stores returns the data groups that may hold a session's packet IDs.
func (b *Broker) places() [2]*placement.Group { return [2]*placement.Group{b.durable, b.volatile} }

// QoS2Deliveries returns the session's outbound QoS 2 deliveries in order, after waiting
// for changes by an earlier connection.
func (h *Session) Pins(ctx context.Context) ([]SessionPin, error) {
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
	var list []SessionPin
	for _, g := range b.places() {
		if wait {
			if _, _, err := g.Used(ctx, name); err != nil {
				return nil, err
			}
		}
		for _, p := range g.Pins(name) {
			list = append(list, SessionPin{Pin: p, Filter: filters[p.Group]})
		}
	}
	return list, nil
}

// ReservePacketID durably reserves a packet ID for a retained message, which belongs to
// no share group. done gets the ID as its token. Until CompleteQoS2 it is listed by
// QoS2Deliveries as received.
func (h *Session) PinNumber(id kernel.PinID, done kernel.Completion) error {
	return h.conn.b.durable.PinNumber(kernel.SessionName(h.s.t.name, h.s.id), id, done, uint64(id.Number))
}

// CompleteQoS2 ends a delivery whose subscription is gone. An unsettled record is
// rejected, because the client may have received it.
func (h *Session) Unpin(id kernel.PinID) {
	name := kernel.SessionName(h.s.t.name, h.s.id)
	for _, g := range h.conn.b.places() {
		if err := g.Unpin(name, id); err != nil {
			h.conn.b.log.Debug().Err(err).Str("session", h.s.id).Msg("failed to free a QoS 2 packet ID; it stays in use until the session resumes")
		}
	}
}

// SetResumeState stores b, without copying, for the session's next connection to this
// broker. Call it before Detach.
func (h *Session) Keep(b []byte) {
	h.s.mu.Lock()
	defer h.s.mu.Unlock()
	if !h.over {
		h.s.kept = b
	}
}

// TakeResumeState returns and clears the previous connection's state.
func (h *Session) Kept() []byte {
	h.s.mu.Lock()
	defer h.s.mu.Unlock()
	b := h.s.kept
	if !h.over {
		h.s.kept = nil
	}
	return b
}

// dropPacketIDs deletes the session's QoS 2 state.
func (e *sessionEntry) forgetNumbers(ctx context.Context) error {
	e.kept = nil
	for _, g := range e.t.b.places() {
		if err := g.ForgetSession(ctx, kernel.SessionName(e.t.name, e.id)); err != nil {
			return err
		}
	}
	return nil
}

// BindQoS2 durably binds a delivered record to the session. The receiver must be a
// kernel.QoS2Receiver.
func (m *Member) Pin(id kernel.PinID, partition int32, offset int64) { m.m.Pin(id, partition, offset) }

// AcceptQoS2 acks a bound record on PUBREC.
func (m *Member) Take(id kernel.PinID, partition int32, offset int64) {
	m.counters.Settled.Add(1)
	m.m.Take(id, partition, offset)
}

// RejectQoS2 rejects a bound record.
func (m *Member) Refuse(id kernel.PinID, partition int32, offset int64) {
	m.counters.Settled.Add(1)
	m.m.Refuse(id, partition, offset)
}

// CompleteQoS2 frees the packet ID on PUBCOMP.
func (m *Member) Unpin(id kernel.PinID) { m.m.Unpin(id) }

// Reacquire takes back records that the session held before, unless another consumer has
// them.
func (m *Member) Hold(places []kernel.Place) []bool { return m.m.Hold(places) }

// Read calls fn with one record of the group's topic, and reports whether it was
// there.
func (m *Member) Read(p kernel.Place, fn func(*kernel.View)) bool { return m.m.Read(p, fn) }

// Pinned implements kernel.Pinner.
func (t *tap) Pinned(numbers []uint16, err error) {
	if to, ok := t.Consumer.(kernel.Pinner); ok {
		to.Pinned(numbers, err)
	}
}

// Taken implements kernel.Pinner.
func (t *tap) Taken(numbers []uint16, err error) {
	if to, ok := t.Consumer.(kernel.Pinner); ok {
		to.Taken(numbers, err)
	}
}
