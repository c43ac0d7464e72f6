package inbox

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
)

// A consumer connects a session's cursor to the connection that receives its messages. The cursor has what
// is held and settled, so a consumer has only its credit and the state of its delivery. DESIGN.md has the context.
//
// A node has a consumer for each connected session, and most have nothing to do. A consumer therefore has no
// goroutine of its own, and is in one of these states:
//
//	idle     It has no credit or no message. An ack, new credit or the indexer wakes it.
//	running  One goroutine delivers to it: the indexer if it has no backlog, and otherwise one that ends
//	         with the backlog or the credit.
//	stalled  The leader has no lease or is paused, or a record cannot be read. A timer of the inbox set wakes it.
//	stopped  It gets no more deliveries, but holds its records and may ack them until it leaves or is replaced.
//
// These invariants hold:
//
//   - Only session.consumer holds deliveries. When it is removed they are released, so the acks and claims of
//     an earlier consumer change nothing.
//   - The QoS 2 calls belong to the attachment and not to the consumer, so they work until the epoch changes.
//   - The receiver gets one batch at a time, and none after Ended or after Stop has returned.
//   - The receiver is never called under inboxSet.mu, so it may call Credit and Settle.

var (
	errFenced  = &kernel.Error{Code: kernel.CodeFenced, Detail: "the session has ended or a newer connection has taken it over"}
	errNotHeld = &kernel.Error{Code: kernel.CodePrecondition, Detail: "the consumer does not hold the message"}
)

// consumer implements datagroup.Consumer for an inbox. The partition of a delivery is the number of its
// subscription.
type consumer struct {
	inboxSet *inboxSet
	session  *session
	to       kernel.Receiver
	epoch    uint64 // of the attachment that it belongs to
	remote   bool   // its client is on another node

	retried atomic.Bool // it has got a redelivery, and has acknowledged nothing since

	busy  sync.Mutex // held during a delivery; acquired before inboxSet.mu
	quiet bool       // the receiver gets no more calls; guarded by busy

	// inboxSet.mu guards these.
	credit  int  // granted and not delivered; negative if granted credit was revoked too late
	running bool // a goroutine delivers to it
	stalled bool // in inboxSet.stalled
	stopped bool
}

// join implements Inboxes.Join. It returns errFenced if the request's attachment has ended.
func (set *inboxSet) join(req *datagroup.JoinRequest, to kernel.Receiver) (*consumer, error) {
	c := &consumer{inboxSet: set, to: to, epoch: req.SessionEpoch, remote: req.Remote, stopped: req.Options.Pull}

	var replaced *consumer
	var lost []kernel.RecordID
	err := set.with(req.Options.Session, func(s *session) error {
		if !s.admits(c) {
			return errFenced
		}

		replaced = set.removeConsumer(s)
		set.setConsumer(s, c, req)
		lost = c.claimAll(req.Held)
		return nil
	})
	if err != nil {
		return nil, err
	}

	replaced.end(errFenced)
	if holder, ok := to.(kernel.Holder); ok && len(lost) > 0 {
		holder.Lost(lost)
	}
	return c, nil
}

// admits reports whether a consumer may become that of the session.
func (s *session) admits(c *consumer) bool {
	if !s.exists || c.epoch != s.epoch {
		return false
	}

	// A consumer that has stopped joins only to send its acks, possibly after Detach. It must not replace a consumer
	// that still gets deliveries.
	if c.stopped {
		return s.consumer == nil || s.consumer.stopped
	}
	return s.attached
}

// setConsumer makes c the consumer of a session that has none. The caller holds mu.
func (set *inboxSet) setConsumer(s *session, c *consumer, req *datagroup.JoinRequest) {
	if req.Rejoin != datagroup.FirstJoin {
		s.inherited = false // its claims say exactly what an earlier leader has delivered
	}
	set.resolveInherited(s)
	if s.attached {
		set.setOnline(s)
	}

	c.session = s
	s.consumer = c
	s.oneCopy = req.Options.OneCopy
}

// removeConsumer releases the deliveries of a session's consumer and returns it, or nil. The caller
// holds mu.
func (set *inboxSet) removeConsumer(s *session) *consumer {
	c := s.consumer
	if c != nil {
		c.stopped = true
		s.consumer = nil
		s.releaseAll()
	}
	return c
}

// claimAll claims records, and returns those that it could not. The caller holds inboxSet.mu.
func (c *consumer) claimAll(records []kernel.RecordID) (lost []kernel.RecordID) {
	for _, r := range records {
		if !c.claim(r) {
			lost = append(lost, r)
		}
	}
	return lost
}

// claim marks a record that the client has already received as held by c. It reports false if the record is settled, is
// bound to a packet ID, or does not belong to the session. The caller holds inboxSet.mu.
func (c *consumer) claim(r kernel.RecordID) bool {
	s := c.session
	isSubscribed := s.versionAt(position{r.Offset, r.Partition}) != nil && r.Offset < c.inboxSet.end()
	if s.consumer != c || !isSubscribed {
		return false
	}

	c.inboxSet.staleFloors[s] = cursorChanged
	return s.claim(position{r.Offset, r.Partition})
}

// runnable reports whether there may be something to deliver. c may be nil. The caller holds inboxSet.mu.
func (c *consumer) runnable() bool {
	if c == nil || c.credit <= 0 || c.stopped || c.stalled {
		return false
	}

	set, s := c.inboxSet, c.session
	hasWork := len(s.ready) > 0 || s.counts[released] > 0
	listsRecovered := set.indexed >= set.termStart
	return hasWork && listsRecovered && set.ctx.Err() == nil
}

// wake starts delivery if it is possible. c may be nil. The caller holds inboxSet.mu.
func (c *consumer) wake() {
	if c.runnable() && !c.running {
		c.running = true
		go c.run()
	}
}

// run delivers batches for as long as that is possible. It takes a slot of Inboxes.readers for each batch, so that a
// consumer with a long backlog takes turns with the other consumers.
func (c *consumer) run() {
	set := c.inboxSet
	for again := true; again; {
		set.inboxes.readers <- struct{}{}
		co := couriers.Get().(*courier)
		co.deliver(c, nil)
		couriers.Put(co)
		<-set.inboxes.readers

		set.mu.Lock()
		again = c.runnable()
		c.running = again
		set.mu.Unlock()
	}
}

// finishRun ends a delivery by the indexer. If the consumer has more to get, it starts run for that backlog.
func (c *consumer) finishRun() {
	c.inboxSet.mu.Lock()
	defer c.inboxSet.mu.Unlock()

	c.running = false
	c.wake()
}

// end tells the receiver that no delivery follows. c may be nil. The caller must not hold inboxSet.mu.
func (c *consumer) end(reason error) {
	if c == nil {
		return
	}
	c.busy.Lock()
	defer c.busy.Unlock()

	if !c.quiet && c.to != nil {
		c.to.Ended(reason)
	}
	c.quiet = true
}

// Credit implements datagroup.Consumer.
func (c *consumer) Credit(n int) {
	c.inboxSet.mu.Lock()
	defer c.inboxSet.mu.Unlock()

	c.credit += n
	c.wake()
}

// SettleAck implements datagroup.Consumer. MQTT has no ack with a due time.
func (c *consumer) SettleAck(a kernel.Ack) { c.Settle(a.Outcome, a.Partition, a.First, a.Last) }

// Settle implements datagroup.Consumer.
func (c *consumer) Settle(o kernel.Outcome, partition int32, first, last int64) {
	c.inboxSet.mu.Lock()
	defer c.inboxSet.mu.Unlock()

	n := c.settle(kernel.Ack{Outcome: o, Partition: partition, First: first, Last: last})
	if n > 0 && o.IsFinal() {
		c.countCompletion()
	}
	if o == kernel.Reject {
		c.inboxSet.discard(kernel.DiscardRejected, n, c.session.clientID)
	}
}

// settle applies an ack and returns the number of its deliveries. The caller holds inboxSet.mu.
func (c *consumer) settle(a kernel.Ack) (n int64) {
	s := c.session
	if s.consumer == c {
		n = s.settle(a)
	}
	if n > 0 {
		c.inboxSet.saveSoon(s)
		c.wake()
	}
	return n
}

// Commit implements datagroup.Consumer. It waits for the cursors of all sessions of the inbox set, which share commits.
func (c *consumer) Commit(ctx context.Context, acks []kernel.Ack) error {
	for _, a := range acks {
		c.Settle(a.Outcome, a.Partition, a.First, a.Last)
	}
	return c.inboxSet.awaitSave(ctx)
}

// Acquire implements datagroup.Consumer.
func (c *consumer) Acquire(int, func([]kernel.Delivery, int64)) error {
	return kernel.NewError(kernel.CodeInvalid, "the consumer of a session cannot pull")
}

// SetCapacity implements datagroup.Consumer. The limits of an inbox do not depend on it.
func (c *consumer) SetCapacity(int) {}

// SetSharedPrefetch implements datagroup.Consumer. Only AMQP channels share a limit.
func (c *consumer) SetSharedPrefetch(*kernel.SharedPrefetch, func() int) {}

// ReplayStart implements datagroup.Consumer.
func (c *consumer) ReplayStart() []int64 { return nil }

// Stop implements datagroup.Consumer.
func (c *consumer) Stop() {
	c.busy.Lock()
	defer c.busy.Unlock()
	c.quiet = true

	c.inboxSet.mu.Lock()
	defer c.inboxSet.mu.Unlock()
	c.stopped = true
}

// Leave implements datagroup.Consumer.
func (c *consumer) Leave() {
	c.Stop()

	set, s := c.inboxSet, c.session
	set.mu.Lock()
	defer set.mu.Unlock()

	if s.consumer == c {
		set.removeConsumer(s)
		set.evict(s)
	}
}

// Reacquire implements datagroup.Consumer.
func (c *consumer) Reacquire(records []kernel.RecordID) []bool {
	c.busy.Lock()
	defer c.busy.Unlock()
	c.inboxSet.mu.Lock()
	defer c.inboxSet.mu.Unlock()

	claimed := make([]bool, len(records))
	for i, r := range records {
		claimed[i] = c.claim(r)
	}
	return claimed
}

// Read implements datagroup.Consumer.
func (c *consumer) Read(r kernel.RecordID, fn func(*kernel.View)) (ok bool, err error) {
	set := c.inboxSet
	if err := set.err(); err != nil {
		return false, err
	}

	v, err := set.readRecord(set.partition.Cursor(r.Offset), r.Offset, c.session.clientID)
	if v != nil {
		c.countRetry(v) // a resumed session reads the messages that it sends again
		fn(v)
	}
	return v != nil, err
}

// BindQoS2 implements datagroup.Consumer.
func (c *consumer) BindQoS2(id kernel.QoS2ID, partition int32, offset int64) {
	c.changeFlow(&qos2Result{packetID: id.PacketID, bind: true}, func(s *session) error {
		switch {
		case s.subscription(partition) == nil:
			// UNSUBSCRIBE has just discarded the delivery. The packet ID stays in use until the client completes it.
			s.putFlow(kernel.QoS2Delivery{QoS2ID: id, Received: true, Partition: partition, Offset: offset})
		case !s.bind(id, position{offset, partition}):
			return errNotHeld
		}
		return nil
	})
}

// AcceptQoS2 implements datagroup.Consumer.
func (c *consumer) AcceptQoS2(id kernel.QoS2ID, _ int32, _ int64) {
	c.changeFlow(&qos2Result{packetID: id.PacketID}, func(s *session) error {
		s.receive(id)
		c.countCompletion()
		return nil
	})
}

// RejectQoS2 implements datagroup.Consumer.
func (c *consumer) RejectQoS2(id kernel.QoS2ID, _ int32, _ int64) { c.CompleteQoS2(id) }

// CompleteQoS2 implements datagroup.Consumer.
func (c *consumer) CompleteQoS2(id kernel.QoS2ID) {
	c.changeFlow(nil, func(s *session) error {
		if s.complete(id) {
			c.inboxSet.discard(kernel.DiscardRejected, 1, s.clientID)
		}
		return nil
	})
}

// changeFlow applies a QoS 2 call, unless the attachment has ended. Its result, if r is not nil,
// is reported after the next commit.
func (c *consumer) changeFlow(r *qos2Result, change func(*session) error) {
	set, s := c.inboxSet, c.session
	set.mu.Lock()
	defer set.mu.Unlock()

	var err error = errFenced
	isAttachment := set.sessions[s.clientID] == s && s.exists && s.epoch == c.epoch
	if isAttachment {
		err = change(s)
		set.saveSoon(s)
	}

	if r != nil {
		r.consumer = c
		r.err = err
		set.reportAfterSave(*r)
	}
}
