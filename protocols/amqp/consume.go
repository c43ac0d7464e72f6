package amqp

import (
	"crypto/rand"
	"encoding/base64"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

const (
	maxUnacked = 1 << 20 // unacked deliveries per consumer without prefetch

	creditBytes  = 1 << 20  // outstanding credit per connection, in estimated bytes
	maxCredit    = 512      // outstanding credit per consumer, in messages
	assumedBytes = 64 << 10 // initial message size estimate
)

// consumer reads a share group, created by basic.consume or basic.get. It
// implements kernel.Receiver.
type consumer struct {
	ch     *channel
	tag    string
	topic  string // name of the topic it reads
	noAck  bool
	replay bool           // reads the log; see stream.go
	handle kernelConsumer // nil in a replyConsumer

	// Owned by the reader: a run of settled offsets not yet passed to the kernel.
	runOutcome   kernel.Outcome
	runPartition int32
	runFirst     int64
	runLast      int64
	hasRun       bool // the run fields are valid
	listed       bool // in conn.settling
	pooled       bool // counts against the channel's global prefetch
	freed        int  // settles not yet returned to the pool

	// guarded by out.mu
	prefetch    int  // 0 = no limit
	credit      int  // granted and not delivered
	held        int  // delivered and not settled
	reserved    int  // output budget reserved for the next delivery
	deniedBytes int  // output budget that basic.get failed to reserve
	pull        bool // serves basic.get
	avgBytes    int  // estimated size of an encoded delivery
	starved     bool // in conn.starved
	started     bool // counted in conn.consuming until stopped
	stopped     bool // nothing more is delivered
	cancelled   bool // leaves the group once held is 0
	left        bool // Leave was called
	ended       bool // the kernel has ended the consumer
}

// stop ends deliveries to the consumer. The caller holds out.mu.
func (c *consumer) stop() {
	if c.started && !c.stopped {
		c.ch.c.consuming--
	}
	c.stopped = true
}

// finish marks the consumer as cancelled and returns shouldLeave. The caller holds
// out.mu.
func (c *consumer) finish() bool {
	c.cancelled = true
	return c.shouldLeave()
}

// shouldLeave reports whether the caller must call Leave: the consumer is cancelled
// and has no unacked deliveries. It returns true at most once. The caller holds
// out.mu.
func (c *consumer) shouldLeave() bool {
	leave := c.cancelled && !c.left && c.held == 0
	c.left = c.left || leave
	return leave
}

// creditWanted returns the credit to grant now, limited by the prefetch and by the
// consumer's share of the connection's buffer. The caller holds out.mu.
func (c *consumer) creditWanted() int {
	if c.stopped {
		return 0
	}

	chunk := c.creditWindow()
	if c.credit > chunk/2 {
		return 0
	}

	room := chunk - c.credit
	switch {
	case c.noAck:
	case c.prefetch > 0:
		room = min(room, c.prefetch-c.held-c.credit)
	default:
		room = min(room, maxUnacked-c.held-c.credit)
	}
	return max(room, 0)
}

// creditWindow returns the maximum outstanding credit. The caller holds out.mu.
func (cons *consumer) creditWindow() int {
	c := cons.ch.c
	bytes := creditBytes
	if c.out.total.Over() {
		bytes = lowMemoryBuffer
	}
	return min(max(bytes/(cons.avgBytes*max(c.consuming, 1)), 1), maxCredit)
}

// excessCredit returns the credit to revoke because messages have become much larger,
// or because memory is low and the client is not reading. The caller holds out.mu.
func (c *consumer) excessCredit() int {
	out := c.ch.c.out
	if out.total.Over() && out.full() {
		return max(c.credit, 0)
	}
	if chunk := c.creditWindow(); c.credit > 2*chunk {
		return c.credit - chunk
	}
	return 0
}

// grant records and returns credit that the caller must pass to the kernel. If the
// buffer is full, it defers the grant to the writer and returns 0. The caller holds
// out.mu.
func (cons *consumer) grant() int {
	n := cons.creditWanted()
	if n == 0 {
		return 0
	}
	c := cons.ch.c
	if c.out.full() || cons.waitsForMemory() {
		cons.markStarved()
		return 0
	}
	cons.credit += n
	return n
}

// waitsForMemory reports whether the consumer's messages are too large for the
// remaining output budget, and makes the writer poll the budget if so. A fast reader
// still gets them one at a time. A consumer that has had no message yet never waits
// here; Admit checks the actual size. The caller holds out.mu.
func (c *consumer) waitsForMemory() bool {
	out := c.ch.c.out
	if c.avgBytes <= assumedBytes || out.total.CanReserve(out.overdraft(c.avgBytes)) {
		return false
	}
	out.pollMemory()
	return true
}

// Admit implements kernel.FlowController. It reserves output budget for a large batch before
// it is encoded. Without budget, the batch stays in the queue.
func (c *consumer) Admit(records, bytes int) bool {
	out := c.ch.c.out
	out.mu.Lock()
	defer out.mu.Unlock()

	if c.pull {
		return c.admitGet(bytes)
	}
	if c.stopped || out.closing || out.ended { // Deliver drops it
		return true
	}
	if out.reserve(bytes) {
		c.reserved = bytes
		return true
	}

	c.avgBytes = max(c.avgBytes, bytes/records, assumedBytes+1)
	n := max(c.credit, records)
	c.credit -= n
	c.handle.Credit(-n)
	c.markStarved()
	out.pollMemory()
	return false
}

// markStarved queues the consumer for unlockAndRefillCredit. The caller holds out.mu.
func (c *consumer) markStarved() {
	if !c.starved {
		c.starved = true
		c.ch.c.starved = append(c.ch.c.starved, c)
	}
}

// unlockAndRefillCredit grants credit to starved consumers. The writer calls it after each
// write with out.mu held; unlockAndRefillCredit unlocks it.
func (c *conn) unlockAndRefillCredit() {
	out := c.out
	starved := c.starved
	c.starved = c.starvedSpare[:0]
	c.starvedSpare = nil // starved is in use until the loop ends
	out.memoryWanted = false

	for i, c := range starved {
		c.starved = false
		n := c.grant()
		if n == 0 {
			continue
		}
		m := c.handle
		out.mu.Unlock()
		m.Credit(n)
		out.mu.Lock()
		starved[i] = nil
	}

	clear(starved)
	c.starvedSpare = starved[:0]
	out.poll = out.memoryWanted
	out.mu.Unlock()
}

// Deliver implements kernel.Receiver: it encodes into the connection's buffer.
func (cons *consumer) Deliver(batch []kernel.Delivery) {
	c := cons.ch.c
	out := c.out
	out.mu.Lock()
	before := len(out.buf)
	cons.credit -= len(batch)
	out.reserved -= cons.reserved // replaced by the encoded bytes
	cons.reserved = 0

	if !cons.stopped && !out.closing && !out.ended {
		for i := range batch {
			out.grow(&batch[i], c.frameMax)
			out.buf = c.enc.appendDelivery(out.buf, cons, cons.assignTag(&batch[i]), &batch[i])
		}

		out.pushed += len(out.buf) - before
		cons.observeSize((len(out.buf) - before) / len(batch))
		if n := cons.excessCredit(); n > 0 {
			cons.credit -= n
			cons.handle.Credit(-n)
		}
		if cons.creditWanted() > 0 {
			cons.markStarved()
		}
	}

	settled := cons.noAck && cons.pooled
	out.unlockAndWake(before)
	if settled {
		// As in RabbitMQ, a no-ack consumer waits while the global prefetch is full but
		// does not fill it.
		cons.ch.pool.Put(len(batch))
	}
}

// assignTag assigns the next delivery tag and tracks the delivery as unacked. The
// caller holds out.mu.
func (c *consumer) assignTag(d *kernel.Delivery) uint64 {
	ch := c.ch
	ch.lastTag++
	if !c.noAck {
		c.held++
		ch.unacked.push(unackedEntry{tag: ch.lastTag, consumer: c, partition: d.Partition, offset: d.Offset})
	}
	return ch.lastTag
}

// observeSize updates the message size estimate, which rises at once and decays
// slowly.
func (c *consumer) observeSize(bytes int) {
	c.avgBytes = max(bytes, c.avgBytes-c.avgBytes/4, 1)
}

// Ended implements kernel.Receiver. It sends basic.cancel if the client has the
// consumer_cancel_notify capability. A consumer timeout closes the channel instead.
func (cons *consumer) Ended(reason error) {
	if kernel.CodeOf(reason) == kernel.CodeTimeout {
		cons.ch.reportAsyncError(exceptionf(wire.PreconditionFailed, "delivery acknowledgement on channel %d timed out: %v", cons.ch.id, reason))
		return
	}

	c := cons.ch.c
	out := c.out
	out.mu.Lock()
	before := len(out.buf)
	cons.ended = true
	if cons.started && !cons.stopped {
		cons.stop()
		delete(cons.ch.consumers, cons.tag)
		cons.ch.appendCancel(cons.tag)
	}
	out.unlockAndWake(before)
}

// appendCancel tells a client with the consumer_cancel_notify capability that a consumer
// has ended. The caller holds out.mu.
func (ch *channel) appendCancel(tag string) {
	switch out := ch.c.out; {
	case !ch.c.supportsCancel || out.closing || out.ended:
	case ch.cancelsDeferred:
		ch.deferredCancels = append(ch.deferredCancels, tag)
	default:
		out.buf = wire.AppendMethod(out.buf, ch.id, &wire.BasicCancel{ConsumerTag: tag, NoWait: true})
	}
}

// deferCancels holds back the channel's basic.cancel notifications until sendDeferredCancels.
func (ch *channel) deferCancels() {
	ch.c.out.mu.Lock()
	defer ch.c.out.mu.Unlock()
	ch.cancelsDeferred = true
}

func (ch *channel) sendDeferredCancels() {
	out := ch.c.out
	out.mu.Lock()
	before := len(out.buf)
	ch.cancelsDeferred = false
	for _, tag := range ch.deferredCancels {
		ch.appendCancel(tag)
	}
	ch.deferredCancels = nil
	out.unlockAndWake(before)
}

func (ch *channel) onQos(m *wire.BasicQos) error {
	if m.PrefetchSize != 0 {
		return exceptionf(wire.NotImplemented, "prefetch_size!=0 (%d)", m.PrefetchSize)
	}
	if m.Global {
		ch.setGlobalPrefetch(int(m.PrefetchCount))
	} else {
		ch.prefetch = int(m.PrefetchCount)
		if ch.c.updatesPrefetch {
			ch.updatePrefetch()
		}
	}
	ch.send(&wire.BasicQosOk{})
	return nil
}

// updatePrefetch applies the channel's per-consumer prefetch to its running consumers.
func (ch *channel) updatePrefetch() {
	out := ch.c.out
	out.mu.Lock()
	defer out.mu.Unlock()

	for _, c := range ch.consumers {
		if c.noAck {
			continue
		}
		c.prefetch = ch.prefetch
		c.handle.SetPrefetch(c.prefetch)
		if excess := min(c.credit, c.credit+c.held-c.prefetch); c.prefetch > 0 && excess > 0 {
			c.credit -= excess
			c.handle.Credit(-excess)
		} else if n := c.grant(); n > 0 {
			c.handle.Credit(n)
		}
	}
}

// setGlobalPrefetch sets the prefetch shared by all current and future consumers of
// the channel. Zero means unlimited.
func (ch *channel) setGlobalPrefetch(limit int) {
	if ch.pool != nil {
		ch.pool.SetLimit(limit)
		return
	}
	if limit == 0 {
		return
	}

	ch.pool = kernel.NewSharedPrefetch(limit)
	out := ch.c.out
	out.mu.Lock()
	var all []*consumer
	for _, c := range ch.consumers {
		all = append(all, c)
	}
	out.mu.Unlock()

	for _, c := range all {
		c.handle.SetSharedPrefetch(ch.pool, func() int {
			out.mu.Lock()
			defer out.mu.Unlock()
			c.pooled = true // safe: the reader is blocked in SetSharedPrefetch
			return c.held
		})
	}
}

func (ch *channel) onConsume(m *wire.BasicConsume) error {
	name, err := ch.queueName(m.Queue)
	if err != nil {
		return err
	}
	if name == replyToQueue {
		return ch.consumeReplyQueue(m)
	}
	if err := ch.checkNotReplyQueue(name); err != nil {
		return err
	}

	tag := m.ConsumerTag
	if tag == "" {
		tag = newTag()
	}
	if err := ch.checkTag(tag); err != nil {
		return err
	}

	c := &consumer{ch: ch, tag: tag, noAck: m.NoAck, prefetch: ch.prefetch, avgBytes: assumedBytes}
	opt := kernel.ConsumerOptions{AutoSettle: m.NoAck, Exclusive: m.Exclusive, Tag: tag, Channel: int(ch.id), Prefetch: ch.prefetch}
	if err := ch.consumerArguments(m.Arguments, name, &opt); err != nil {
		return err
	}

	opt.SharedPrefetch = ch.pool
	c.pooled = ch.pool != nil
	if err := ch.join(c, name, opt); err != nil {
		return err
	}

	c.replay = opt.Replay.Applies(c.handle.Type())
	if err := ch.checkReplay(c, opt.Replay, name); err != nil {
		c.handle.Leave()
		return err
	}

	ch.respond(m.NoWait, &wire.BasicConsumeOk{ConsumerTag: tag}) // before any delivery: there is no credit yet
	ch.start(c)
	return nil
}

// join adds c to the share group of a queue.
func (ch *channel) join(c *consumer, queue string, opt kernel.ConsumerOptions) error {
	addr, err := ch.c.client.consumers.Address(queue)
	if err != nil {
		return ch.c.kernelException(err)
	}
	opt.Create = createsGroup(queue)
	c.topic = addr.Topic
	c.handle, err = ch.c.client.consumers.Join(ch.c.ctx, addr, opt, c)
	if err != nil {
		return ch.c.kernelException(err)
	}
	return nil
}

// createsGroup reports whether queue is a share address that creates its group on
// first use.
func createsGroup(queue string) bool {
	if !kernel.IsShare(queue) {
		return false
	}
	_, create, err := kernel.ParseShare("", queue)
	return err == nil && create
}

// start registers the consumer on the channel and grants its initial credit.
func (ch *channel) start(c *consumer) {
	out := ch.c.out
	out.mu.Lock()
	if c.ended { // the queue was deleted before the consumer started
		before := len(out.buf)
		ch.appendCancel(c.tag)
		out.unlockAndWake(before)
		return
	}

	c.started = true
	ch.c.consuming++
	ch.consumers[c.tag] = c
	n := c.grant()
	out.mu.Unlock()

	if n > 0 {
		c.handle.Credit(n)
	}
}

// checkTag rejects a duplicate consumer tag.
func (ch *channel) checkTag(tag string) error {
	ch.c.out.mu.Lock()
	defer ch.c.out.mu.Unlock()
	if _, used := ch.consumers[tag]; used || ch.isReplyTag(tag) {
		return exceptionf(wire.NotAllowed, "attempt to reuse consumer tag '%s'", tag)
	}
	return nil
}

// newTag generates a unique consumer tag.
func newTag() string {
	var b [16]byte
	rand.Read(b[:])
	return "amq.ctag-" + base64.RawURLEncoding.EncodeToString(b[:])
}

func (ch *channel) onCancel(m *wire.BasicCancel) error {
	if ch.isReplyTag(m.ConsumerTag) {
		ch.cancelReplyConsumer()
	}
	out := ch.c.out

	out.mu.Lock()
	c := ch.consumers[m.ConsumerTag]
	delete(ch.consumers, m.ConsumerTag)
	out.mu.Unlock()

	if c != nil {
		c.handle.Stop() // deliveries made until Stop returns precede cancel-ok
		out.mu.Lock()
		c.stop()
		leave := c.finish()
		out.mu.Unlock()
		if leave {
			c.handle.Leave()
		}
	}
	ch.respond(m.NoWait, &wire.BasicCancelOk{ConsumerTag: m.ConsumerTag})
	return nil
}
