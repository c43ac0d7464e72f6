package datagroup

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
)

// termEndWait is how long the failure is withheld when a leader could not commit a QoS 2 call. If the leader's term ends
// in that time, the call is repeated at the next leader. Otherwise the failure is reported.
const termEndWait = 5 * time.Second

var errQoS2Unknown = kernel.NewError(kernel.CodeUnknown, "the outcome is unknown: the leader of the data group has changed")

// qos2Call is a call of one of Consumer's QoS 2 methods.
type qos2Call struct {
	kind   datagrouppb.QoS2Call_Kind
	id     kernel.QoS2ID
	record kernel.RecordID
}

// pendingCall is a BindQoS2 or AcceptQoS2 call that has no outcome yet.
type pendingCall struct {
	qos2Call
	number uint64 // orders the calls of a consumer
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
	// repeats is the number of calls at the start of queued that were passed to an earlier leader, which may have
	// committed them.
	repeats int
	// pending holds the calls that await Bound and Received from the current leader, by packet ID.
	pending [datagrouppb.QoS2Call_ACCEPT + 1]map[uint16]pendingCall
	sent    uint64 // calls so far
	bound   int    // binds without an accept or reject
}

// unfinished reports whether calls or outcomes may follow. q may be nil.
func (q *qos2State) unfinished() bool {
	return q != nil && q.bound+len(q.queued)+len(q.pending[0])+len(q.pending[1]) > 0
}

func (cons *consumer) qos2(c qos2Call) {
	cons.mu.Lock()
	defer cons.mu.Unlock()
	if cons.calls == nil {
		cons.calls = &qos2State{}
	}
	switch q := cons.calls; c.kind {
	case datagrouppb.QoS2Call_BIND:
		q.bound++
	case datagrouppb.QoS2Call_ACCEPT, datagrouppb.QoS2Call_REJECT:
		q.bound = max(q.bound-1, 0)
	}
	cons.calls.queued = append(cons.calls.queued, c)
	cons.flush()
}

// flushQoS2 passes the queued calls to the leader, or fails them if there is none. The caller holds mu.
func (cons *consumer) flushQoS2() {
	q, a := cons.calls, cons.attachment
	if q == nil {
		return
	}

	if a != nil && a.acksOnly {
		a = nil
	}
	for _, c := range q.queued {
		if c.kind == datagrouppb.QoS2Call_BIND { // the session holds the record from here on
			cons.ledger.held.remove(c.record)
		}
		if c.kind <= datagrouppb.QoS2Call_ACCEPT {
			if q.pending[c.kind] == nil {
				q.pending[c.kind] = make(map[uint16]pendingCall)
			}
			q.sent++
			q.pending[c.kind][c.id.PacketID] = pendingCall{c, q.sent}
		}

		if a != nil {
			callQoS2(a.inner, c)
		}
	}

	q.queued = q.queued[:0]
	q.repeats = 0
	if a == nil {
		cons.failQoS2()
	}
}

// repeatQoS2 queues the pending calls for the next leader, which accepts a call that was committed
// before. If the consumer does not join again, they fail. The caller holds mu.
func (c *consumer) repeatQoS2() {
	q := c.calls
	if q == nil || c.left || c.reason != nil {
		c.failQoS2()
		return
	}

	var pending []pendingCall
	for _, calls := range q.pending {
		pending = slices.AppendSeq(pending, maps.Values(calls))
		clear(calls)
	}

	slices.SortFunc(pending, func(a, b pendingCall) int { return cmp.Compare(a.number, b.number) })
	calls := make([]qos2Call, len(pending), len(pending)+len(q.queued))
	for i, c := range pending {
		calls[i] = c.qos2Call
	}
	q.queued = append(calls, q.queued...)
	q.repeats += len(pending)
}

// repeatedBinds returns the records of the binds that are being repeated. The consumer still holds such a record unless
// an earlier leader has committed the bind. q may be nil.
func (q *qos2State) repeatedBinds() (records []kernel.RecordID) {
	if q == nil {
		return nil
	}
	for _, c := range q.queued[:q.repeats] {
		if c.kind == datagrouppb.QoS2Call_BIND {
			records = append(records, c.record)
		}
	}
	return records
}

// failQoS2 reports that the pending calls will get no outcome. The caller holds mu, and may be
// the Receiver.
func (c *consumer) failQoS2() {
	if c.calls == nil {
		return
	}
	for kind, pending := range c.calls.pending {
		var ids []uint16
		for id := range pending {
			ids = append(ids, id)
		}
		clear(pending)
		if len(ids) > 0 {
			go reportQoS2(c.to, datagrouppb.QoS2Call_Kind(kind), ids, errQoS2Unknown)
		}
	}
}

// dropBinds forgets the queued binds of records that the consumer has lost. The caller holds mu.
func (c *consumer) dropBinds(lost []kernel.RecordID) {
	if q := c.calls; q != nil {
		before := len(q.queued)
		kept := slices.DeleteFunc(q.queued[q.repeats:], func(c qos2Call) bool {
			return c.kind == datagrouppb.QoS2Call_BIND && slices.Contains(lost, c.record)
		})
		q.queued = q.queued[:q.repeats+len(kept)]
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
	if err != nil && kernel.UnavailableOrUnknown(err) {
		ids := slices.Clone(ids)
		time.AfterFunc(termEndWait, func() { a.report(kind, ids, err) })
		return
	}
	a.report(kind, ids, err)
}

func (a *attachment) report(kind datagrouppb.QoS2Call_Kind, ids []uint16, err error) {
	c := a.consumer
	c.mu.Lock()
	current := c.attachment == a && c.calls != nil // otherwise the calls have failed or are repeated
	if current {
		for _, id := range ids {
			delete(c.calls.pending[kind], id)
		}
	}
	c.mu.Unlock()
	if current {
		reportQoS2(c.to, kind, ids, err)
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
