package datagroup

import (
	"cmp"
	"context"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
)

// allUnits makes repay free every lent unit. A unit is the right to one unacked delivery under a kernel.SharedPrefetch.
const allUnits = 1 << 30

// errReplayDeferred ends the attachment of a replaying consumer that cannot take a delivery. Such a consumer has no way
// to return records, so it joins again at its position.
var errReplayDeferred = kernel.NewError(kernel.CodeUnavailable, "the consumer deferred a delivery")

// remoteConsumer implements Consumer on a consumer stream.
//
// Deliveries that were under way when the consumer withdrew its credit, and those that it does not admit, are returned
// to the leader rather than buffered. The leader gets credit again only after all of them have been returned, which
// keeps the order.
type remoteConsumer struct {
	qos2Methods
	stream      *consumerStream
	id          uint64
	to          kernel.Receiver
	replayStart []int64
	topic       kernel.TopicID
	isInbox     bool
	slowReads   int // in a row; see noteRead. Only the goroutine of deferred uses it.

	// Stop, Leave and Abandon, which consumer never calls concurrently, use these.
	stopped, left bool

	// borrowing serializes the consumer's use of pool.
	borrowing sync.Mutex

	// stream.mu guards these.
	credit    int                    // granted and not delivered
	pushed    bool                   // it has had credit
	returning bool                   // the leader has no credit, and deliveries are returned
	closed    bool                   // the Receiver gets no more deliveries and no Ended
	pool      *kernel.SharedPrefetch // nil = none
	wanted    int                    // units that the leader waits for
	lent      int                    // units that the leader has
	deferred  deferredEvents
}

// Credit implements Consumer.
func (c *remoteConsumer) Credit(n int) {
	s := c.stream
	s.mu.Lock()
	defer s.mu.Unlock()
	c.credit += n
	if n != 0 && !c.returning && !c.closed {
		c.pushed = true
		s.request(c.id).Credit += int64(n)
	}
}

// SetCapacity implements Consumer.
func (c *remoteConsumer) SetCapacity(n int) {
	s := c.stream
	s.mu.Lock()
	defer s.mu.Unlock()
	if !c.closed {
		s.request(c.id).Capacity = new(uint32(n))
	}
}

// Settle implements Consumer.
func (c *remoteConsumer) Settle(o kernel.Outcome, partition int32, first, last int64) {
	c.SettleAck(kernel.Ack{Outcome: o, Partition: partition, First: first, Last: last})
}

// SettleAck implements Consumer.
func (c *remoteConsumer) SettleAck(a kernel.Ack) {
	c.stream.mu.Lock()
	defer c.stream.mu.Unlock()
	c.settle(a)
}

// settle is SettleAck with stream.mu held.
func (c *remoteConsumer) settle(a kernel.Ack) {
	if a.First > a.Last {
		return
	}
	c.stream.acked++
	r := c.stream.request(c.id)
	if n := len(r.Acks); n > 0 {
		if previous := decodeAck(r.Acks[n-1]); previous.IsContinuedBy(&a) {
			r.Acks[n-1].Last = a.Last
			return
		}
	}
	r.Acks = append(r.Acks, encodeAck(a))
}

func encodeAck(a kernel.Ack) *datagrouppb.ConsumerAck {
	return &datagrouppb.ConsumerAck{Outcome: uint32(a.Outcome), Partition: a.Partition, First: a.First, Last: a.Last, Due: a.Due}
}

func decodeAck(a *datagrouppb.ConsumerAck) kernel.Ack {
	return kernel.Ack{Outcome: kernel.Outcome(a.Outcome), Partition: a.Partition, First: a.First, Last: a.Last, Due: a.Due}
}

// cancel returns the records of batch to the leader, unless the consumer replays. The caller holds stream.mu.
func (c *remoteConsumer) cancel(batch []kernel.Delivery) {
	for i := 0; i < len(batch) && c.replayStart == nil; i++ {
		c.settle(kernel.Ack{Outcome: kernel.Cancel, Partition: batch[i].Partition, First: batch[i].Offset, Last: batch[i].Offset})
	}
}

func (c *remoteConsumer) admits(batch []kernel.Delivery) bool {
	bytes := 0
	for i := range batch {
		bytes += batch[i].Record.Size
	}
	to, ok := c.to.(kernel.FlowController)
	return bytes < kernel.LargeDelivery || !ok || to.Admit(len(batch), bytes)
}

// deliver passes as much of batch to the Receiver as its credit and flow control allow, and gives the rest back to the
// leader. It returns the number of records that it has passed.
func (c *remoteConsumer) deliver(batch []kernel.Delivery) int {
	n := c.room(len(batch))
	if n > 0 && !c.admits(batch[:n]) {
		n = 0
	}

	for i := range batch[:n] {
		batch[i].Remote = true
	}
	c.deliverFirst(batch, n)
	return n
}

// room returns how many of n records the consumer has credit for.
func (c *remoteConsumer) room(n int) int {
	c.stream.mu.Lock()
	defer c.stream.mu.Unlock()
	if c.returning || c.closed {
		return 0
	}
	return min(n, max(c.credit, 0))
}

// deliverFirst passes n deliveries of batch to the Receiver, and gives the rest back to the leader. It does not read the
// records of the rest.
func (c *remoteConsumer) deliverFirst(batch []kernel.Delivery, n int) {
	s := c.stream
	s.mu.Lock()
	c.credit -= n
	if c.pool != nil {
		c.lent -= n
	}
	rest := batch[n:]
	first := len(rest) > 0 && !c.returning && !c.closed
	if first && c.replayStart == nil {
		c.returning = true
		s.start(c.recall(), c.recalled)
	}
	c.cancel(rest)
	s.mu.Unlock()

	if n > 0 {
		c.to.Deliver(batch[:n])
	}
	c.repay(len(rest))
	if first && c.replayStart != nil {
		c.end(errReplayDeferred)
	}
}

// recall returns the request that takes all credit from the consumer. No delivery follows its reply.
func (c *remoteConsumer) recall() *datagrouppb.ConsumerRequest {
	return &datagrouppb.ConsumerRequest{
		Consumer: c.id,
		Call:     &datagrouppb.ConsumerRequest_Recall{Recall: &kernelpb.Empty{}},
	}
}

// recalled gives the leader credit again once no returned delivery can follow.
func (c *remoteConsumer) recalled(*datagrouppb.ConsumerReply) {
	s := c.stream
	s.mu.Lock()
	defer s.mu.Unlock()
	c.returning = false
	if !c.closed {
		s.request(c.id).Credit += int64(c.credit)
	}
}

func (c *remoteConsumer) end(reason error) {
	if reportsEnd(c.close(), reason) && c.to != nil {
		c.to.Ended(reason)
	}
}

// close ends the calls of the Receiver, except for one in progress, and reports whether this was
// the first call.
func (c *remoteConsumer) close() bool {
	c.borrowing.Lock()
	defer c.borrowing.Unlock()
	c.stream.mu.Lock()
	first, pool := !c.closed, c.pool
	c.closed = true
	c.deferred.hurryUp()
	c.stream.mu.Unlock()
	if pool != nil {
		pool.Forget(c)
	}
	return first
}

// Wake implements kernel.PrefetchWaiter.
func (c *remoteConsumer) Wake() { go c.borrow() }

// borrow lends the leader the units of the shared prefetch that it waits for, if any are free.
func (c *remoteConsumer) borrow() {
	c.borrowing.Lock()
	defer c.borrowing.Unlock()

	s := c.stream
	s.mu.Lock()
	pool := c.pool
	wanted := c.wanted
	closed := c.closed
	s.mu.Unlock()

	if pool == nil || closed {
		return
	}
	n := pool.Take(c, wanted)
	pool.Return(c, 0, false)
	if n > 0 {
		s.mu.Lock()
		defer s.mu.Unlock()
		c.wanted, c.lent = 0, c.lent+n
		s.request(c.id).Prefetch += uint32(n)
	}
}

// repay frees up to n units that were lent to the leader and did not become deliveries.
func (c *remoteConsumer) repay(n int) {
	if n == 0 {
		return
	}
	c.stream.mu.Lock()
	n, pool := min(n, c.lent), c.pool
	c.lent -= n
	c.stream.mu.Unlock()
	if n > 0 {
		pool.Put(n)
	}
}

// do runs an action and waits until it is done or the stream has ended.
func (c *remoteConsumer) do(a datagrouppb.ConsumerAction) {
	_ = c.stream.call(context.Background(), action(c.id, a), nil) // the end of the stream has the same effect
}

// SetSharedPrefetch implements Consumer.
func (c *remoteConsumer) SetSharedPrefetch(pool *kernel.SharedPrefetch, held func() int) {
	// held counts the deliveries that arrive before the reply. Those after the reply use lent units. If no reply
	// arrives, the caller counts the deliveries.
	_ = c.stream.call(context.Background(), action(c.id, datagrouppb.ConsumerAction_CONSUMER_ACTION_SHARE_PREFETCH),
		func(*datagrouppb.ConsumerReply) error {
			pool.Add(held())
			c.stream.mu.Lock()
			defer c.stream.mu.Unlock()
			c.pool = cmp.Or(c.pool, pool)
			return nil
		})
}

// Commit implements Consumer.
func (c *remoteConsumer) Commit(ctx context.Context, acks []kernel.Ack) error {
	msg := &datagrouppb.ConsumerAcks{}
	for _, a := range acks {
		msg.Acks = append(msg.Acks, encodeAck(a))
	}
	return c.stream.call(ctx, &datagrouppb.ConsumerRequest{
		Consumer: c.id,
		Call:     &datagrouppb.ConsumerRequest_Commit{Commit: msg},
	}, nil)
}

// Acquire implements Consumer.
func (c *remoteConsumer) Acquire(max int, fn func(batch []kernel.Delivery, ready int64)) error {
	s := c.stream
	call := &datagrouppb.ConsumerRequest{Consumer: c.id, Call: &datagrouppb.ConsumerRequest_Acquire{Acquire: uint32(max)}}
	return s.call(context.Background(), call, func(reply *datagrouppb.ConsumerReply) error {
		batch, err := new(decodedDeliveries).decode(reply.Deliveries)
		if err != nil {
			return err
		}

		if c.admits(batch) {
			fn(batch, reply.Ready)
			return nil
		}

		s.mu.Lock()
		defer s.mu.Unlock()
		c.cancel(batch)
		return nil
	})
}

// Reacquire implements Consumer.
func (c *remoteConsumer) Reacquire(records []kernel.RecordID) []bool {
	held := make([]bool, len(records))
	call := &datagrouppb.ConsumerRequest{
		Consumer: c.id,
		Call:     &datagrouppb.ConsumerRequest_Reacquire{Reacquire: encodeIDs(records)},
	}
	_ = c.stream.call(context.Background(), call, func(reply *datagrouppb.ConsumerReply) error { // after an error none is held
		copy(held, reply.Held)
		return nil
	})
	return held
}

// Read implements Consumer.
func (c *remoteConsumer) Read(r kernel.RecordID, fn func(*kernel.View)) (ok bool, err error) {
	call := &datagrouppb.ConsumerRequest{
		Consumer: c.id,
		Call:     &datagrouppb.ConsumerRequest_Read{Read: encodeIDs([]kernel.RecordID{r})},
	}
	err = c.stream.call(context.Background(), call, func(reply *datagrouppb.ConsumerReply) error {
		batch, err := new(decodedDeliveries).decode(reply.Deliveries)
		ok = len(batch) > 0
		if ok {
			fn(batch[0].Record)
		}
		return err
	})
	return ok, err
}

// ReplayStart implements Consumer.
func (c *remoteConsumer) ReplayStart() []int64 { return c.replayStart }

func (remote *remoteConsumer) qos2(c qos2Call) {
	s := remote.stream
	s.mu.Lock()
	defer s.mu.Unlock()
	s.acked++
	r := s.request(remote.id)
	r.Qos2 = append(r.Qos2, &datagrouppb.QoS2Call{
		Kind:      c.kind,
		PacketId:  uint32(c.id.PacketID),
		Count:     c.id.Count,
		Partition: c.record.Partition,
		Offset:    c.record.Offset,
	})
}

// endDeliveries ends the calls of the Receiver, and returns the deliveries that are under way. They would otherwise count
// as failed, or the standby of a single active consumer would get later records before them.
func (c *remoteConsumer) endDeliveries() {
	c.close()
	c.stream.mu.Lock()
	pushed := c.pushed
	c.stream.mu.Unlock()

	if pushed && !c.stopped && c.replayStart == nil {
		_ = c.stream.call(context.Background(), c.recall(), nil) // the end of the stream has the same effect
	}
}

// Stop implements Consumer.
func (c *remoteConsumer) Stop() {
	c.endDeliveries()
	if !c.stopped {
		c.stopped = true
		c.do(datagrouppb.ConsumerAction_CONSUMER_ACTION_STOP)
		c.repay(allUnits)
	}
}

// Suspend implements Suspender.
func (c *remoteConsumer) Suspend() { c.do(datagrouppb.ConsumerAction_CONSUMER_ACTION_SUSPEND) }

// Leave implements Consumer.
func (c *remoteConsumer) Leave() {
	c.endDeliveries()
	if !c.left {
		c.stopped, c.left = true, true
		c.do(datagrouppb.ConsumerAction_CONSUMER_ACTION_LEAVE)
		c.repay(allUnits)
	}
}

// Abandon implements Abandoner. It also frees a consumer that has left.
func (c *remoteConsumer) Abandon() {
	s := c.stream
	c.close()
	if !c.left {
		c.do(datagrouppb.ConsumerAction_CONSUMER_ACTION_FORGET)
	}
	c.repay(allUnits)
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.consumers, c.id)
	if c.left {
		s.start(action(c.id, datagrouppb.ConsumerAction_CONSUMER_ACTION_FORGET), nil)
	}
}
