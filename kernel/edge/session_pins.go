package edge

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
)

// flows are what a session has pinned, or is about to, by number. The next host's pins
// tell which of it has happened. The session's mutex guards them.
type flows map[uint16]*flow

// flow is one use of a number.
type flow struct {
	id    kernel.QoS2ID
	m     *sessionMember // whose record it is; nil: of an earlier connection, or none
	place kernel.RecordID
	stage flowStage
	void  bool // no host has it any more: nothing is left to be settled
}

type flowStage uint8

const (
	pinning flowStage = iota // Pinned is to come
	pinned
	taking // Taken is to come
	took
)

// of returns the flow of a member with that number and stage, or nil.
func (f flows) of(m *sessionMember, number uint16, stage flowStage) *flow {
	if w := f[number]; w != nil && w.m == m && w.stage == stage {
		return w
	}
	return nil
}

// BindQoS2 is broker.Member.Pin.
func (m *sessionMember) BindQoS2(id kernel.QoS2ID, partition int32, offset int64) {
	s := m.s
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.flows == nil {
		s.flows = make(flows)
	}
	s.flows[id.PacketID] = &flow{id: id, m: m, place: kernel.RecordID{Partition: partition, Offset: offset}}
	if m.inner != nil {
		m.inner.BindQoS2(id, partition, offset)
	}
}

// AcceptQoS2 is broker.Member.Take.
func (m *sessionMember) AcceptQoS2(id kernel.QoS2ID, partition int32, offset int64) {
	s := m.s
	s.mu.Lock()
	defer s.mu.Unlock()
	if f := s.flows[id.PacketID]; f != nil && f.id == id {
		f.m, f.stage, f.place = m, taking, kernel.RecordID{Partition: partition, Offset: offset}
		if f.void || m.inner == nil && s.inner != nil { // its subscription has gone
			f.stage = took
			s.c.e.spawn(func() { m.tellTaken([]uint16{id.PacketID}, nil) })
			return
		}
	}
	if m.inner != nil {
		m.inner.AcceptQoS2(id, partition, offset)
	}
}

// RejectQoS2 is broker.Member.Refuse.
func (m *sessionMember) RejectQoS2(id kernel.QoS2ID, partition int32, offset int64) {
	s := m.s
	s.mu.Lock()
	defer s.mu.Unlock()
	s.free(id)
	if m.inner != nil {
		m.inner.RejectQoS2(id, partition, offset)
	} else if s.inner != nil {
		s.inner.CompleteQoS2(id)
	}
}

// CompleteQoS2 is broker.Member.Unpin.
func (m *sessionMember) CompleteQoS2(id kernel.QoS2ID) {
	s := m.s
	s.mu.Lock()
	defer s.mu.Unlock()
	s.free(id)
	if m.inner != nil {
		m.inner.CompleteQoS2(id)
	} else if s.inner != nil {
		s.inner.CompleteQoS2(id)
	}
}

// CompleteQoS2 is broker.Session.Unpin.
func (s *session) CompleteQoS2(id kernel.QoS2ID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.free(id)
	if s.inner != nil {
		s.inner.CompleteQoS2(id)
	}
}

// free forgets a flow: if the host does not learn of it, its pin is one of nobody at the
// next one. s.mu is held.
func (s *session) free(id kernel.QoS2ID) {
	if f := s.flows[id.PacketID]; f != nil && f.id == id {
		delete(s.flows, id.PacketID)
	}
}

// Bound implements kernel.Pinner. What a host that stops has not done is done again.
func (t sessionTap) Bound(numbers []uint16, err error) {
	if kernel.Unserved(err) {
		return
	}
	s := t.m.s
	s.mu.Lock()
	for _, n := range numbers {
		if f := s.flows.of(t.m, n, pinning); f != nil {
			if f.stage = pinned; err != nil {
				delete(s.flows, n)
			}
		}
	}
	s.mu.Unlock()
	t.m.tellPinned(numbers, err)
}

// Received implements kernel.Pinner.
func (t sessionTap) Received(numbers []uint16, err error) {
	if kernel.Unserved(err) {
		return
	}
	s := t.m.s
	s.mu.Lock()
	for _, n := range numbers {
		if f := s.flows.of(t.m, n, taking); f != nil {
			f.stage = took
		}
	}
	s.mu.Unlock()
	t.m.tellTaken(numbers, err)
}

// tellPinned and tellTaken tell the front-end, if it pins. No mutex is held.
func (m *sessionMember) tellPinned(numbers []uint16, err error) {
	if to, ok := m.spec.To.(kernel.QoS2Receiver); ok {
		to.Bound(numbers, err)
	}
}

func (m *sessionMember) tellTaken(numbers []uint16, err error) {
	if to, ok := m.spec.To.(kernel.QoS2Receiver); ok {
		to.Received(numbers, err)
	}
}

// QoS2Deliveries is broker.Session.Pins.
func (s *session) QoS2Deliveries(ctx context.Context) (list []broker.SessionDelivery, err error) {
	err = s.do(ctx, func(l *link, in Session) (err error) {
		if list, err = in.QoS2Deliveries(ctx); err != nil {
			return err
		}
		return s.note(l, func() {
			s.listed = true
			if s.flows == nil && len(list) > 0 {
				s.flows = make(flows)
			}
			for _, p := range list {
				f := &flow{id: p.QoS2ID, stage: pinned, place: kernel.RecordID{Partition: p.Partition, Offset: p.Offset}}
				if p.Received {
					f.stage = took
				}
				s.flows[p.PacketID] = f
			}
		})
	})
	return list, err
}

// numbered is a ReservePacketID on its way.
type numbered struct {
	s    *session
	id   kernel.QoS2ID
	done kernel.Completion
}

// ReservePacketID is broker.Session.ReservePacketID. If a host stops before it is done it is done at
// the next one.
func (s *session) ReservePacketID(id kernel.QoS2ID, done kernel.Completion) error {
	n := &numbered{s, id, done}
	s.mu.Lock()
	if s.numbers == nil {
		s.numbers = make(map[uint16]*numbered)
	}
	s.numbers[id.PacketID] = n
	if s.flows == nil {
		s.flows = make(flows)
	}
	s.flows[id.PacketID] = &flow{id: id, stage: took}
	in := s.inner
	s.mu.Unlock()
	if in == nil {
		return nil
	}
	err := in.ReservePacketID(id, n)
	if kernel.Unserved(err) || kernel.CodeOf(err) == kernel.CodeFenced && kernel.Unserved(s.passed(in)) {
		return nil
	}
	if err != nil {
		n.drop()
	}
	return err
}

// drop ends it; false if it has ended.
func (n *numbered) drop() bool {
	n.s.mu.Lock()
	defer n.s.mu.Unlock()
	if n.s.numbers[n.id.PacketID] != n {
		return false
	}
	delete(n.s.numbers, n.id.PacketID)
	return true
}

// Completed implements kernel.Completion.
func (n *numbered) Completed(token uint64, res kernel.Result) {
	if !kernel.Unserved(res.Err) && n.drop() {
		n.done.Completed(token, res)
	}
}

// Flush implements kernel.Completion.
func (n *numbered) Flush() { n.done.Flush() }
