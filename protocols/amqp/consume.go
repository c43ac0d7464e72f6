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
	m      kernelConsumer // nil in a replyConsumer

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
func (k *consumer) stop() {
	if k.started && !k.stopped {
		k.ch.c.consuming--
	}
	k.stopped = true
}

// finish marks the consumer as cancelled and returns shouldLeave. The caller holds
// out.mu.
func (k *consumer) finish() bool {
	k.cancelled = true
	return k.shouldLeave()
}

// shouldLeave reports whether the caller must call Leave: the consumer is cancelled
// and has no unacked deliveries. It returns true at most once. The caller holds
// out.mu.
func (k *consumer) shouldLeave() bool {
	leave := k.cancelled && !k.left && k.held == 0
	k.left = k.left || leave
	return leave
}

// creditWanted returns the credit to grant now, limited by the prefetch and by the
// consumer's share of the connection's buffer. The caller holds out.mu.
func (k *consumer) creditWanted() int {
	if k.stopped {
		return 0
	}
	chunk := k.creditWindow()
	if k.credit > chunk/2 {
		return 0
	}
	room := chunk - k.credit
	switch {
	case k.noAck:
	case k.prefetch > 0:
		room = min(room, k.prefetch-k.held-k.credit)
	default:
		room = min(room, maxUnacked-k.held-k.credit)
	}
	return max(room, 0)
}

// creditWindow returns the maximum outstanding credit. The caller holds out.mu.
func (k *consumer) creditWindow() int {
	c := k.ch.c
	bytes := creditBytes
	if c.out.total.Over() {
		bytes = lowMemoryBuffer
	}
	return min(max(bytes/(k.avgBytes*max(c.consuming, 1)), 1), maxCredit)
}

// excessCredit returns the credit to revoke because messages have become much larger,
// or because memory is low and the client is not reading. The caller holds out.mu.
func (k *consumer) excessCredit() int {
	o := k.ch.c.out
	if o.total.Over() && o.full() {
		return max(k.credit, 0)
	}
	if chunk := k.creditWindow(); k.credit > 2*chunk {
		return k.credit - chunk
	}
	return 0
}

// grant records and returns credit that the caller must pass to the kernel. If the
// buffer is full, it defers the grant to the writer and returns 0. The caller holds
// out.mu.
func (k *consumer) grant() int {
	n := k.creditWanted()
	if n == 0 {
		return 0
	}
	c := k.ch.c
	if c.out.full() || k.waitsForMemory() {
		k.markStarved()
		return 0
	}
	k.credit += n
	return n
}

// waitsForMemory reports whether the consumer's messages are too large for the
// remaining output budget, and makes the writer poll the budget if so. A fast reader
// still gets them one at a time. A consumer that has had no message yet never waits
// here; Admit checks the actual size. The caller holds out.mu.
func (k *consumer) waitsForMemory() bool {
	o := k.ch.c.out
	if k.avgBytes <= assumedBytes || o.total.CanReserve(o.overdraft(k.avgBytes)) {
		return false
	}
	o.pollMemory()
	return true
}

// Admit implements kernel.FlowController. It reserves output budget for a large batch before
// it is encoded. Without budget, the batch stays in the queue.
func (k *consumer) Admit(records, bytes int) bool {
	o := k.ch.c.out
	o.mu.Lock()
	defer o.mu.Unlock()
	if k.pull {
		return k.admitGet(bytes)
	}
	if k.stopped || o.closing || o.ended { // Deliver drops it
		return true
	}
	if o.reserve(bytes) {
		k.reserved = bytes
		return true
	}
	k.avgBytes = max(k.avgBytes, bytes/records, assumedBytes+1)
	n := max(k.credit, records)
	k.credit -= n
	k.m.Credit(-n)
	k.markStarved()
	o.pollMemory()
	return false
}

// markStarved queues the consumer for refillCredit. The caller holds out.mu.
func (k *consumer) markStarved() {
	if !k.starved {
		k.starved = true
		k.ch.c.starved = append(k.ch.c.starved, k)
	}
}

// refillCredit grants credit to starved consumers. The writer calls it after each
// write with out.mu held; refillCredit unlocks it.
func (c *conn) refillCredit() {
	o := c.out
	starved := c.starved
	c.starved = c.starvedSpare[:0]
	c.starvedSpare = nil // starved is in use until the loop ends
	o.memoryWanted = false
	for i, k := range starved {
		k.starved = false
		n := k.grant()
		if n == 0 {
			continue
		}
		m := k.m
		o.mu.Unlock()
		m.Credit(n)
		o.mu.Lock()
		starved[i] = nil
	}
	clear(starved)
	c.starvedSpare = starved[:0]
	o.poll = o.memoryWanted
	o.mu.Unlock()
}

// Deliver implements kernel.Receiver: it encodes into the connection's buffer.
func (k *consumer) Deliver(batch []kernel.Delivery) {
	c := k.ch.c
	o := c.out
	o.mu.Lock()
	before := len(o.buf)
	k.credit -= len(batch)
	o.reserved -= k.reserved // replaced by the encoded bytes
	k.reserved = 0
	if !k.stopped && !o.closing && !o.ended {
		for i := range batch {
			o.grow(&batch[i], c.frameMax)
			o.buf = c.enc.appendDelivery(o.buf, k, k.assignTag(&batch[i]), &batch[i])
		}
		k.observeSize((len(o.buf) - before) / len(batch))
		if n := k.excessCredit(); n > 0 {
			k.credit -= n
			k.m.Credit(-n)
		}
		if k.creditWanted() > 0 {
			k.markStarved()
		}
	}
	settled := k.noAck && k.pooled
	o.done(before)
	if settled {
		// As in RabbitMQ, a no-ack consumer waits while the global prefetch is full but
		// does not fill it.
		k.ch.pool.Put(len(batch))
	}
}

// assignTag assigns the next delivery tag and tracks the delivery as unacked. The
// caller holds out.mu.
func (k *consumer) assignTag(d *kernel.Delivery) uint64 {
	ch := k.ch
	ch.lastTag++
	if !k.noAck {
		k.held++
		ch.unacked.push(unackedEntry{tag: ch.lastTag, consumer: k, partition: d.Partition, offset: d.Offset})
	}
	return ch.lastTag
}

// observeSize updates the message size estimate, which rises at once and decays
// slowly.
func (k *consumer) observeSize(bytes int) {
	k.avgBytes = max(bytes, k.avgBytes-k.avgBytes/4, 1)
}

// Ended implements kernel.Receiver. It sends basic.cancel if the client has the
// consumer_cancel_notify capability. A consumer timeout closes the channel instead.
func (k *consumer) Ended(reason error) {
	if kernel.CodeOf(reason) == kernel.CodeTimeout {
		k.ch.reportAsyncError(exceptionf(wire.PreconditionFailed, "delivery acknowledgement on channel %d timed out: %v", k.ch.id, reason))
		return
	}
	c := k.ch.c
	o := c.out
	o.mu.Lock()
	before := len(o.buf)
	k.ended = true
	if k.started && !k.stopped {
		k.stop()
		delete(k.ch.consumers, k.tag)
		k.ch.appendCancel(k.tag)
	}
	o.done(before)
}

// appendCancel tells a client with the consumer_cancel_notify capability that a consumer
// has ended. The caller holds out.mu.
func (ch *channel) appendCancel(tag string) {
	switch o := ch.c.out; {
	case !ch.c.supportsCancel || o.closing || o.ended:
	case ch.cancelsDeferred:
		ch.deferredCancels = append(ch.deferredCancels, tag)
	default:
		o.buf = wire.AppendMethod(o.buf, ch.id, &wire.BasicCancel{ConsumerTag: tag, NoWait: true})
	}
}

// deferCancels holds back the channel's basic.cancel notifications until sendDeferredCancels.
func (ch *channel) deferCancels() {
	ch.c.out.mu.Lock()
	defer ch.c.out.mu.Unlock()
	ch.cancelsDeferred = true
}

func (ch *channel) sendDeferredCancels() {
	o := ch.c.out
	o.mu.Lock()
	before := len(o.buf)
	ch.cancelsDeferred = false
	for _, tag := range ch.deferredCancels {
		ch.appendCancel(tag)
	}
	ch.deferredCancels = nil
	o.done(before)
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
	o := ch.c.out
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, k := range ch.consumers {
		if k.noAck {
			continue
		}
		k.prefetch = ch.prefetch
		k.m.SetPrefetch(k.prefetch)
		if excess := min(k.credit, k.credit+k.held-k.prefetch); k.prefetch > 0 && excess > 0 {
			k.credit -= excess
			k.m.Credit(-excess)
		} else if n := k.grant(); n > 0 {
			k.m.Credit(n)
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
	o := ch.c.out
	o.mu.Lock()
	var all []*consumer
	for _, k := range ch.consumers {
		all = append(all, k)
	}
	o.mu.Unlock()
	for _, k := range all {
		k.m.SetSharedPrefetch(ch.pool, func() int {
			o.mu.Lock()
			defer o.mu.Unlock()
			k.pooled = true // safe: the reader is blocked in SetSharedPrefetch
			return k.held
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
	k := &consumer{ch: ch, tag: tag, noAck: m.NoAck, prefetch: ch.prefetch, avgBytes: assumedBytes}
	opt := kernel.ConsumerOptions{AutoSettle: m.NoAck, Exclusive: m.Exclusive, Tag: tag, Channel: int(ch.id), Prefetch: ch.prefetch}
	if err := ch.consumerArguments(m.Arguments, name, &opt); err != nil {
		return err
	}
	opt.SharedPrefetch = ch.pool
	k.pooled = ch.pool != nil
	if err := ch.join(k, name, opt); err != nil {
		return err
	}
	k.replay = opt.Replay.Applies(k.m.Type())
	if err := ch.checkReplay(k, opt.Replay, name); err != nil {
		k.m.Leave()
		return err
	}
	ch.respond(m.NoWait, &wire.BasicConsumeOk{ConsumerTag: tag}) // before any delivery: there is no credit yet
	ch.start(k)
	return nil
}

// join adds k to the share group of a queue.
func (ch *channel) join(k *consumer, queue string, opt kernel.ConsumerOptions) error {
	addr, err := ch.c.client.consumers.Address(queue)
	if err != nil {
		return ch.c.kernelException(err)
	}
	opt.Create = createsGroup(queue)
	k.topic = addr.Topic
	k.m, err = ch.c.client.consumers.Join(ch.c.ctx, addr, opt, k)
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
func (ch *channel) start(k *consumer) {
	o := ch.c.out
	o.mu.Lock()
	if k.ended { // the queue was deleted before the consumer started
		before := len(o.buf)
		ch.appendCancel(k.tag)
		o.done(before)
		return
	}
	k.started = true
	ch.c.consuming++
	ch.consumers[k.tag] = k
	n := k.grant()
	o.mu.Unlock()
	if n > 0 {
		k.m.Credit(n)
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
	o := ch.c.out
	o.mu.Lock()
	k := ch.consumers[m.ConsumerTag]
	delete(ch.consumers, m.ConsumerTag)
	o.mu.Unlock()
	if k != nil {
		k.m.Stop() // deliveries made until Stop returns precede cancel-ok
		o.mu.Lock()
		k.stop()
		leave := k.finish()
		o.mu.Unlock()
		if leave {
			k.m.Leave()
		}
	}
	ch.respond(m.NoWait, &wire.BasicCancelOk{ConsumerTag: m.ConsumerTag})
	return nil
}
