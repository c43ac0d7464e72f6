package datagroup

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
)

var errQoS2Unknown = kernel.Errorf(kernel.CodeUnknown, "", "", "the outcome is unknown: the leader of the data group has changed")

// qos2Call is a call of one of Consumer's QoS 2 methods.
type qos2Call struct {
	kind   datagrouppb.QoS2Call_Kind
	id     kernel.QoS2ID
	record kernel.RecordID
}

// qos2Methods implements Consumer's QoS 2 methods with one function.
type qos2Methods struct{ caller interface{ qos2(qos2Call) } }

// BindQoS2 implements Consumer.
func (q qos2Methods) BindQoS2(id kernel.QoS2ID, partition int32, offset int64) {
	q.caller.qos2(qos2Call{datagrouppb.QoS2Call_BIND, id, kernel.RecordID{Partition: partition, Offset: offset}})
}

// AcceptQoS2 implements Consumer.
func (q qos2Methods) AcceptQoS2(id kernel.QoS2ID, partition int32, offset int64) {
	q.caller.qos2(qos2Call{datagrouppb.QoS2Call_ACCEPT, id, kernel.RecordID{Partition: partition, Offset: offset}})
}

// RejectQoS2 implements Consumer.
func (q qos2Methods) RejectQoS2(id kernel.QoS2ID, partition int32, offset int64) {
	q.caller.qos2(qos2Call{datagrouppb.QoS2Call_REJECT, id, kernel.RecordID{Partition: partition, Offset: offset}})
}

// CompleteQoS2 implements Consumer.
func (q qos2Methods) CompleteQoS2(id kernel.QoS2ID) {
	q.caller.qos2(qos2Call{kind: datagrouppb.QoS2Call_COMPLETE, id: id})
}

// qos2State tracks a consumer's QoS 2 calls. consumer.mu guards it.
type qos2State struct {
	queued []qos2Call // wait for a leader that is not paused
	// pending holds the packet IDs that await Bound and Received from the current leader.
	pending [datagrouppb.QoS2Call_ACCEPT + 1]map[uint16]struct{}
	bound   int // binds without an accept or reject
}

// unfinished reports whether calls or outcomes may follow. q may be nil.
func (q *qos2State) unfinished() bool {
	return q != nil && q.bound+len(q.queued)+len(q.pending[0])+len(q.pending[1]) > 0
}

func (m *consumer) qos2(c qos2Call) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.calls == nil {
		m.calls = &qos2State{}
	}
	switch q := m.calls; c.kind {
	case datagrouppb.QoS2Call_BIND:
		q.bound++
	case datagrouppb.QoS2Call_ACCEPT, datagrouppb.QoS2Call_REJECT:
		q.bound = max(q.bound-1, 0)
	}
	m.calls.queued = append(m.calls.queued, c)
	m.flush()
}

// flushQoS2 passes the queued calls to the leader, or fails them if there is none. The caller holds mu.
func (m *consumer) flushQoS2() {
	q, a := m.calls, m.at
	if q == nil {
		return
	}
	if a != nil && a.acksOnly {
		a = nil
	}
	for _, c := range q.queued {
		if c.kind == datagrouppb.QoS2Call_BIND { // the session holds the record from here on
			m.ledger.held.remove(c.record)
		}
		if c.kind <= datagrouppb.QoS2Call_ACCEPT {
			if q.pending[c.kind] == nil {
				q.pending[c.kind] = make(map[uint16]struct{})
			}
			q.pending[c.kind][c.id.PacketID] = struct{}{}
		}
		if a != nil {
			callQoS2(a.inner, c)
		}
	}
	q.queued = q.queued[:0]
	if a == nil {
		m.failQoS2()
	}
}

// failQoS2 reports that the pending calls will get no outcome. The caller holds mu, and may be
// the Receiver.
func (m *consumer) failQoS2() {
	if m.calls == nil {
		return
	}
	for kind, pending := range m.calls.pending {
		var ids []uint16
		for id := range pending {
			ids = append(ids, id)
		}
		clear(pending)
		if len(ids) > 0 {
			go reportQoS2(m.to, datagrouppb.QoS2Call_Kind(kind), ids, errQoS2Unknown)
		}
	}
}

// dropBinds forgets the queued binds of records that the consumer has lost. The caller holds mu.
func (m *consumer) dropBinds(lost []kernel.RecordID) {
	if q := m.calls; q != nil {
		before := len(q.queued)
		q.queued = slices.DeleteFunc(q.queued, func(c qos2Call) bool {
			return c.kind == datagrouppb.QoS2Call_BIND && slices.Contains(lost, c.record)
		})
		q.bound = max(q.bound-(before-len(q.queued)), 0)
	}
}

// Bound implements kernel.QoS2Receiver.
func (a *attachment) Bound(ids []uint16, err error) { a.outcome(datagrouppb.QoS2Call_BIND, ids, err) }

// Received implements kernel.QoS2Receiver.
func (a *attachment) Received(ids []uint16, err error) {
	a.outcome(datagrouppb.QoS2Call_ACCEPT, ids, err)
}

func (a *attachment) outcome(kind datagrouppb.QoS2Call_Kind, ids []uint16, err error) {
	m := a.consumer
	m.mu.Lock()
	current := m.at == a && m.calls != nil // otherwise the calls have failed already
	if current {
		for _, id := range ids {
			delete(m.calls.pending[kind], id)
		}
	}
	m.mu.Unlock()
	if current {
		reportQoS2(m.to, kind, ids, err)
	}
}

func reportQoS2(to kernel.Receiver, kind datagrouppb.QoS2Call_Kind, ids []uint16, err error) {
	switch to, ok := to.(kernel.QoS2Receiver); {
	case !ok:
	case kind == datagrouppb.QoS2Call_BIND:
		to.Bound(ids, err)
	default:
		to.Received(ids, err)
	}
}
