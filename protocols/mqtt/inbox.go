package mqtt

import (
	"cmp"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
)

// The subscriptions of a persistent session that are not shared have one consumer in the kernel, the inbox, so that
// their messages arrive in publish order. This file decides how much credit that consumer gets, and what happens to a
// delivery whose subscription changes while the delivery is in flight.
//
// Credit is normally the free part of the connection's window, which is the number of QoS 1 and 2 messages that the
// client allows in flight. A QoS 0 message needs no slot in the window, but it can be stuck in the inbox behind a
// message that waits for a slot. When that is likely, the connection reads ahead: it takes more messages than the
// window allows, sends those with QoS 0, and keeps the others in its queue.
//
// A delivery is handled in one of these ways:
//
//	delivered  Its subscriber sends or queues it.
//	deferred   A SUBSCRIBE is in progress. It waits for the SUBACK, and then takes another way.
//	withheld   The user may no longer read its subscription. The connection holds it without sending it.
//	canceled   The connection has ended, or the withheld subscription is made again. The kernel delivers it again.
//	rejected   Its subscription was removed, or too many are withheld. The kernel counts it as discarded.
//
// These invariants hold:
//
//   - inbox.credit is what the consumer was granted, less the deliveries that have arrived. Only setCredit
//     grants and revokes it.
//   - window.durableBytes includes the deferred deliveries.
//   - A delivery with datagroup.NoOffset is in no log, so the connection itself counts it if it is not sent.

// lookAhead and lookAheadBytes limit the deliveries that a connection takes from its inbox beyond
// the window, so that the QoS 0 messages among them need not wait for an acknowledgement.
const (
	lookAhead      = 256
	lookAheadBytes = 256 << 10
)

// stallTime is how long the window must be exhausted before a connection that has had no QoS 0 message reads ahead. The
// delay avoids copying messages into the queue for a client that keeps up.
const stallTime = 20 * time.Millisecond

// maxWithheld limits inbox.withheld, because the session's cursor lists each of them.
const maxWithheld = 1000

// inbox receives the messages of all subscriptions of a persistent session that are not shared,
// from one consumer and in publish order. It implements kernel.Receiver. sender.mu guards it.
type inbox struct {
	conn        *conn
	consumer    consumer
	subscribers []*subscriber // by ascending number

	credit    int  // granted, not delivered
	reserved  int  // see subscriber.reserved
	throttled bool // Admit has refused a batch, and the sender has not had room since

	// These decide about reading ahead.
	hasQoS0   bool   // the inbox has delivered a QoS 0 message
	watching  bool   // a timer checks for a stall
	stalledAt uint64 // window.count at the last stall

	// deferred holds the deliveries that arrived during a SUBSCRIBE, which may be adding or
	// replacing their subscriptions.
	deferred []kernel.Delivery

	// withheld holds the deliveries of subscriptions that are no longer permitted. They are neither
	// sent nor settled, so that the client gets them once the permission is restored.
	withheld []kernel.RecordID
}

var (
	_ kernel.FlowController = (*inbox)(nil)
	_ kernel.Holder         = (*inbox)(nil)
	_ kernel.QoS2Receiver   = (*inbox)(nil)
)

// joinInbox joins the session's inbox if it has one and the connection has not joined it yet.
func (c *conn) joinInbox() error {
	if c.out.inbox != nil {
		return nil
	}

	in := &inbox{conn: c}
	joined, err := c.session.filters.JoinInbox(c.ctx, in)
	if joined == nil {
		return err
	}

	c.out.mu.Lock()
	defer c.out.mu.Unlock()

	in.consumer = joined
	c.out.inbox = in
	return nil
}

// search returns the index that the subscriber with a number has or would get.
func (in *inbox) search(number int32) (int, bool) {
	return slices.BinarySearchFunc(in.subscribers, number, func(s *subscriber, n int32) int { return cmp.Compare(s.number, n) })
}

// put adds a subscriber, or replaces the one with its number.
func (in *inbox) put(s *subscriber) {
	if i, ok := in.search(s.number); ok {
		in.subscribers[i] = s
		in.returnWithheld(func(number int32) bool { return number == s.number })
	} else {
		in.subscribers = slices.Insert(in.subscribers, i, s)
	}
}

// returnWithheld cancels the withheld deliveries of the selected subscriptions.
func (in *inbox) returnWithheld(selected func(number int32) bool) {
	in.withheld = slices.DeleteFunc(in.withheld, func(r kernel.RecordID) bool {
		if !selected(r.Partition) {
			return false
		}
		in.consumer.Settle(kernel.Cancel, r.Partition, r.Offset, r.Offset)
		return true
	})
}

func (in *inbox) remove(s *subscriber) {
	if i, ok := in.search(s.number); ok {
		in.subscribers = slices.Delete(in.subscribers, i, i+1)
	}
}

// find returns the subscriber with a number, or nil.
func (in *inbox) find(number int32) *subscriber {
	if i, ok := in.search(number); ok {
		return in.subscribers[i]
	}
	return nil
}

// Deliver implements kernel.Receiver.
func (in *inbox) Deliver(batch []kernel.Delivery) {
	now := kernel.Millis()
	s := &in.conn.out
	s.mu.Lock()
	defer s.unlock()

	s.memory.reserved -= in.reserved // the batch replaces the reservation
	in.reserved = 0
	in.credit -= len(batch)

	s.noteSource(batch)
	wasOpen := s.win.open()
	for i := range batch {
		s.win.observe(batch[i].Record.Size)
		in.deliver(&batch[i], now)
	}

	// The batch may have used places in the window for which other subscriptions have credit.
	if wasOpen && !s.closed {
		for _, r := range s.win.recallIfFull() {
			r.to.Credit(r.n)
		}
	}
	in.adjustCredit()
}

// deliver sends, defers, withholds, cancels or rejects one delivery, as listed at the top of this file.
func (in *inbox) deliver(d *kernel.Delivery, now int64) {
	s := &in.conn.out
	sub := in.find(d.Partition)
	unknown := sub == nil // removed, or being added
	denied := sub != nil && sub.gone

	switch {
	case s.closed:
		in.cancel(d.Partition, d.Offset)
	case s.win.subscribing && !denied:
		in.postpone(d)
	case !unknown && !denied:
		s.deliver(sub, d, now)
	case d.Offset == datagroup.NoOffset:
		s.discard(kernel.DiscardRejected, "")
	case denied && len(in.withheld) < maxWithheld:
		in.withheld = append(in.withheld, kernel.RecordID{Partition: d.Partition, Offset: d.Offset})
	default:
		in.consumer.Settle(kernel.Reject, d.Partition, d.Offset, d.Offset)
	}
}

// postpone adds a copy of a delivery to deferred, because its record is valid only during Deliver.
func (in *inbox) postpone(d *kernel.Delivery) {
	later := *d
	later.Record = d.Record.Clone()
	in.deferred = append(in.deferred, later)
	in.conn.out.win.durableBytes += d.Record.Size
}

// deliverDeferred handles the deliveries that arrived during a SUBSCRIBE. in may be nil.
func (in *inbox) deliverDeferred() {
	if in == nil {
		return
	}

	now := kernel.Millis()
	deferred := in.deferred
	in.deferred = nil
	for i := range deferred {
		in.conn.out.win.durableBytes -= deferred[i].Record.Size
		in.deliver(&deferred[i], now)
	}
}

// cancel returns a delivery that was not sent, so that the next connection gets it without DUP.
func (in *inbox) cancel(partition int32, offset int64) {
	if offset == datagroup.NoOffset { // the inbox does not have it
		in.conn.out.discard(kernel.DiscardDeleted, "")
	}

	in.setCredit(0) // or the kernel would deliver it again at once
	in.consumer.Settle(kernel.Cancel, partition, offset, offset)
}

// returnUnsent cancels the inbox's waiting deliveries when the connection has ended.
func (s *sender) returnUnsent() {
	s.mu.Lock()
	defer s.mu.Unlock()

	in := s.inbox
	if in == nil {
		return
	}

	in.setCredit(0)
	in.returnWithheld(func(int32) bool { return true })
	s.win.dropQueued(func(p *queued) bool {
		if p.subscriber.inInbox() {
			in.cancel(p.partition, p.offset)
		}
		return p.subscriber.inInbox()
	})
	in.deliverDeferred()
}

// setCredit grants or revokes the difference to n.
func (in *inbox) setCredit(n int) {
	if n != in.credit {
		in.consumer.Credit(n - in.credit)
		in.credit = n
	}
}

// adjustCredit grants credit for the free part of the window and the look-ahead. It revokes credit that is too high for
// the recent message size or the output budget. in may be nil.
func (in *inbox) adjustCredit() {
	if in == nil {
		return
	}

	s := &in.conn.out
	w := &s.win
	congested := s.backlog() >= s.capped(lowMark)
	mustStop := s.closed || (congested && s.total.Over())
	mustWait := congested || in.throttled || w.subscribing || w.resending()
	bySize := w.creditBySize()

	switch {
	case mustStop:
		in.setCredit(min(in.credit, 0))
	case in.credit > 2*bySize:
		in.setCredit(bySize)
	case !mustWait:
		in.watchStall()
		in.topUp(min(in.room(), bySize))
	}
}

// topUp raises the credit to target once it has fallen to half of target, so that one grant covers many deliveries.
func (in *inbox) topUp(target int) {
	if target > 0 && 2*in.credit <= target {
		in.setCredit(target)
	}
}

// readsAhead reports whether the connection may take more than the window has room for.
func (in *inbox) readsAhead() bool {
	w := &in.conn.out.win
	stalled := w.exhausted() && in.stalledAt == w.count
	return in.hasQoS0 || stalled
}

// watchStall starts the look-ahead after stallTime, unless the window moves meanwhile.
func (in *inbox) watchStall() {
	s := &in.conn.out
	if in.watching || !s.win.exhausted() || in.readsAhead() {
		return
	}

	in.watching = true
	count := s.win.count
	time.AfterFunc(stallTime, func() {
		s.mu.Lock()
		defer s.mu.Unlock()

		in.watching = false
		in.stalledAt = count
		in.adjustCredit()
	})
}

// room returns how many more deliveries the connection can take. It may be negative.
func (in *inbox) room() int {
	s := &in.conn.out
	w := &s.win
	n := -w.queuedInbox

	hasMemory := !s.total.Over() && w.durableBytes < lookAheadBytes
	if in.readsAhead() && hasMemory {
		n += min(lookAhead, lookAheadBytes/w.sizeHint)
	}
	if w.pauses != 0 {
		return n
	}

	n += max(0, w.quota-w.inFlight)
	onlyOthersWait := w.queuedInbox == 0 && w.queued.len() > 0
	if onlyOthersWait {
		n = max(n, 1) // other subscriptions must not keep the inbox from the window
	}
	return n
}

// Admit implements kernel.FlowController, like subscriber.Admit.
func (in *inbox) Admit(records, bytes int) bool {
	s := &in.conn.out
	s.mu.Lock()
	defer s.unlock()

	if s.closed { // Deliver cancels the batch
		return true
	}
	if s.admit(records, bytes) {
		in.reserved = bytes
		return true
	}

	// The kernel returns the credit of a refused batch to the consumer, so that credit is revoked too.
	in.setCredit(min(0, in.credit-records))
	in.throttled = true
	return false
}

// Ended implements kernel.Receiver.
func (in *inbox) Ended(reason error) { in.conn.endSubscription("the subscriptions ended", reason) }

// Lost implements kernel.Holder. The next leader may deliver these records again, so their unsent copies are dropped.
func (in *inbox) Lost(records []kernel.RecordID) {
	lost := recordSet(records)
	s := &in.conn.out
	s.mu.Lock()
	defer s.unlock()

	in.deferred = slices.DeleteFunc(in.deferred, func(d kernel.Delivery) bool {
		drop := lost[kernel.RecordID{Partition: d.Partition, Offset: d.Offset}]
		if drop {
			s.win.durableBytes -= d.Record.Size
		}
		return drop
	})

	s.dropUnsent((*subscriber).inInbox, lost)
	in.adjustCredit()
}

// Bound implements kernel.QoS2Receiver.
func (in *inbox) Bound(ids []uint16, err error) { in.conn.bound((*subscriber).inInbox, ids, err) }

// Received implements kernel.QoS2Receiver.
func (in *inbox) Received(ids []uint16, err error) { in.conn.received(ids, err) }
