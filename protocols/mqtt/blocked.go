package mqtt

import (
	"context"
	"errors"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/packettrace"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/protocols/listener"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// MQTT cannot tell a client to publish later. Closing its connection would publish its will and repeat its jobs at every
// reconnect. So during a disk or memory alarm a publish with QoS 1 or 2 is blocked: the reader keeps it.
//
// The client may also be the subscriber whose backlog has raised the alarm, so its acknowledgements must still count. The
// reader therefore handles the packets up to the client's next publish, which stays in the buffer to keep the order. From
// behind that publish it takes only pings and PUBREC. A PUBACK or PUBCOMP there waits, because it would get a worker
// another job whose result cannot be stored. A bridge is no worker, and it publishes all the time, so its acknowledgements
// count there too. The wait has two states:
//
//   - While the read buffer has room, the reader reads. It handles those packets, and the keep alive applies.
//   - Once the buffer is full, pings cannot be seen. The reader sends PINGRESP unasked, and only a failed write reveals
//     a dead client.
//
// The buffer of a bridge grows within the blockedBudget, because its acknowledgements follow all the publishes that it
// has in flight. At its limit, the publishes with QoS 0 are discarded, as they are in an alarm without a blocked publish.
//
// The wait ends with the alarm or with the connection. In the second case the publish is not answered, and no later
// publish of the connection is stored, so the client can repeat them in order.

const (
	// blockedBytes is the estimated memory of a blocked connection's stack, reader state and publisher.
	blockedBytes = 16 << 10
	// blockedPingInterval is the longest time between unasked PINGRESP packets. Some clients wait only 3 s for one,
	// whatever their keep alive.
	blockedPingInterval = 2500 * time.Millisecond
	// blockedShare is the most that a tenant may hold of a blockedBudget, as a multiple of what is free.
	blockedShare = 4
	// maxBridgePackets is how many packets of a bridge may wait in its buffer, which is searched after each read.
	maxBridgePackets = 8192
)

var (
	errBehindBlocked  = kernel.NewError(kernel.CodePressure, "an alarm has blocked an earlier publish")
	errTooManyBlocked = newError(wire.ServerBusy, "too many publishes wait for the end of an alarm (an eighth of memory.limit)")
)

// blockedBudget limits the memory of a node's blocked connections. It is no account.Pool, whose budgets shrink to almost
// nothing in a memory alarm, and are then needed by the consumers that can end it. It is safe for concurrent use.
type blockedBudget struct {
	mu   sync.Mutex
	free int
	held map[string]int // bytes by tenant

	waiting *atomic.Int64 // alarm.Monitor.Waiting; may be nil
}

// add changes what a tenant holds by n bytes. The caller holds mu.
func (b *blockedBudget) add(tenant string, n int) {
	b.free -= n
	b.held[tenant] += n
	if b.waiting != nil {
		b.waiting.Add(int64(n))
	}
}

// reserve takes n bytes for a tenant, and reports whether it could.
func (b *blockedBudget) reserve(tenant string, n int) bool { return b.reserveLeaving(tenant, n, 0) }

// reserveLeaving is like reserve, but fails unless spare bytes stay free.
func (b *blockedBudget) reserveLeaving(tenant string, n, spare int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()

	if n+spare > b.free || b.held[tenant] > blockedShare*(b.free-n) {
		return false
	}
	b.add(tenant, n)
	return true
}

// charge takes n bytes for a tenant, even if they are not free.
func (b *blockedBudget) charge(tenant string, n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.add(tenant, n)
}

func (b *blockedBudget) release(tenant string, n int) {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.add(tenant, -n)
	if b.held[tenant] == 0 {
		delete(b.held, tenant)
	}
}

// resourceAlarm reports whether a lack of disk space or memory blocks publishes.
func (c *conn) resourceAlarm() bool {
	s := c.client.Alarms()
	return s.Disk.On || s.Memory.On || s.Replicas.On
}

// awaitAlarmEnd blocks a publish of size bytes until the alarm ends. It returns false if the connection has ended instead.
//
// A large publish stays in the node's memory for input, through the charge held. Further ones therefore wait in their
// sockets, and do not use up the blockedBudget.
func (c *conn) awaitAlarmEnd(size int, held *account.Charge) bool {
	memory := blockedBytes
	switch {
	case size > account.SmallMessage:
		held.Set(size)
		memory += account.LargeMessage // the largest read buffer that is not sized for one packet
	case c.reader.Oversized():
		memory += c.reader.Size()
	default:
		memory += c.reader.Size() + size // send has copied the publish
	}

	budget := &c.server.blocked
	reserved := budget.reserve(c.identity.Tenant, memory)
	if !reserved && c.out.holdsQoS2Jobs() {
		budget = &c.server.blockedWorkers
		reserved = budget.reserve(c.identity.Tenant, memory)
	}
	if !reserved {
		c.warnLimit(errTooManyBlocked.Error(), "the connection is closed")
		c.endBlocked(errTooManyBlocked)
		return false
	}
	defer budget.release(c.identity.Tenant, memory)

	if c.reader.Oversized() { // the next read releases the buffer
		c.in.clone()
		c.msg = wire.Message{QoS: c.msg.QoS, Retain: c.msg.Retain, ID: c.msg.ID}
	}

	hadNoLocals := c.noLocals > 0
	err := c.block()
	switch {
	case c.stopped.Load():
		err = newError(wire.ServerShuttingDown, "server shutting down")
	case c.taken.Load():
		err = errTakenOver
	case c.ended.Load():
		err = errEnded
	}
	if err != nil {
		c.endBlocked(err)
		return false
	}

	if c.noLocals > 0 && !hadNoLocals { // a SUBSCRIBE has overtaken the publish
		c.in.add(kernel.HeaderOrigin, bytesOf(c.clientID))
	}
	c.in.now = kernel.Millis()
	return true
}

// block keeps the connection alive until wakeBlocked is called or the connection ends.
func (c *conn) block() error {
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	c.setUnblock(cancel)
	defer c.setUnblock(nil)
	if !c.resourceAlarm() || c.taken.Load() { // wakeBlocked came too early
		return nil
	}

	buffer := bridgeBuffer{conn: c}
	defer buffer.release()
	if err := c.readWhileBlocked(ctx, &buffer); err != nil {
		return err
	}

	if c.keepAlive == 0 {
		<-ctx.Done()
		return nil
	}
	for wakeup.Sleep(ctx, min(c.keepAlive/2, blockedPingInterval)) {
		c.out.pingresp()
	}
	return nil
}

// readWhileBlocked reads and handles packets until ctx ends or no more can be read.
func (c *conn) readWhileBlocked(ctx context.Context, buffer *bridgeBuffer) error {
	for {
		if err := c.handleBehindBlocked(); err != nil {
			c.reader.Pull(func(byte, []byte) bool { return true }) // nothing counts after a DISCONNECT or a protocol error
			return err
		}

		c.lastInput = time.Now()
		if err := c.net.SetReadDeadline(c.keepAliveDeadline(0)); err != nil {
			return err
		}
		// ctx is checked after the deadline is set; see checkOpen.
		if ctx.Err() != nil {
			return nil
		}
		if hasRoom := c.mayReadAhead() || (c.isBridge() && c.discardBufferedQoS0() && c.mayReadAhead()); !hasRoom {
			return nil
		}

		received := listener.Received(c.net)
		_, err := c.reader.Fill()
		switch {
		case err == nil:
		case errors.Is(err, wire.ErrBufferFull):
			if hasRoom := c.isBridge() && (buffer.grow() || c.discardBufferedQoS0()); !hasRoom {
				return nil
			}
		case !errors.Is(err, os.ErrDeadlineExceeded):
			return err
		case ctx.Err() == nil && listener.Received(c.net) == received: // a part of a TLS record counts as input
			return newError(wire.KeepAliveTimeout, "keep alive timeout")
		}
	}
}

// mayReadAhead reports whether more packets may wait behind the blocked publish.
func (c *conn) mayReadAhead() bool {
	if !c.isBridge() {
		return c.reader.Buffered() < maxReadAhead
	}

	packets := 0
	c.reader.Pull(func(byte, []byte) bool {
		packets++
		return false
	})
	return packets < maxBridgePackets
}

// discardBufferedQoS0 discards the publishes with QoS 0 behind a blocked publish, and reports whether there were any.
func (c *conn) discardBufferedQoS0() bool {
	discarded := c.reader.Pull(func(first byte, body []byte) bool {
		var m wire.Message
		if first>>4 != wire.Publish || m.Parse(c.version, first, body) != nil || !c.isDispensable(&m) {
			return false
		}

		c.discardPublish(string(m.Topic), errBehindBlocked)
		return true
	})
	return discarded > 0
}

// isDispensable reports whether a publish has QoS 0, cannot be the client's status, and defines no topic alias.
func (c *conn) isDispensable(m *wire.Message) bool {
	hasName := len(m.Topic) > 0
	mayBeStatus := m.Retain && (!hasName || string(m.Topic) == c.retainedWill)
	if m.QoS > 0 || mayBeStatus {
		return false
	}

	for m.Properties.Next() {
		if hasName && m.Properties.ID == wire.PropTopicAlias {
			return false
		}
	}
	return true
}

// bridgeBuffer accounts for the growth of a bridge's read buffer while one publish is blocked.
type bridgeBuffer struct {
	conn     *conn
	reserved int // bytes
}

// grow doubles the buffer, and reports whether it could. It leaves half of the budget to other connections, which would
// be closed without it.
func (b *bridgeBuffer) grow() bool {
	c := b.conn
	size := c.reader.Size()
	if !c.server.blocked.reserveLeaving(c.identity.Tenant, size, c.server.limits.BlockedTotal/2) {
		return false
	}

	b.reserved += size
	c.reader.Extend(2 * size)
	return true
}

func (b *bridgeBuffer) release() { b.conn.server.blocked.release(b.conn.identity.Tenant, b.reserved) }

// handleBehindBlocked handles the buffered packets that need not wait for the blocked publish.
func (c *conn) handleBehindBlocked() error {
	defer c.flush()

	for {
		first, body, ok, err := c.reader.Peek()
		if err != nil {
			return err
		}
		if !ok || c.followsBlocked(first, body) {
			break
		}

		_, _, _, _ = c.takePacket() // it returns the same packet
		if err := c.handle(first, body); err != nil {
			return err
		}
	}

	c.answerBufferedPings()
	c.reader.Pull(c.takeAck)
	return c.checkControl()
}

// followsBlocked reports whether a packet must be handled after the blocked publish: another publish, or a PUBREL that the
// client has sent without waiting for the PUBREC of the blocked one.
func (c *conn) followsBlocked(first byte, body []byte) bool {
	if first>>4 == wire.Pubrel {
		id, _, err := wire.ParseAck(wire.Pubrel, c.version, body)
		return err == nil && id == c.msg.ID
	}
	return first>>4 == wire.Publish
}

// takeAck handles a packet if it is a valid acknowledgement that counts behind a second publish, and reports whether it is.
func (c *conn) takeAck(first byte, body []byte) (taken bool) {
	switch first {
	case wire.Pubrec << 4:
		taken = c.pubrec(body) == nil
	case wire.Puback << 4:
		taken = c.acksBridged(wire.Puback, body) && c.puback(body) == nil
	case wire.Pubcomp << 4:
		taken = c.acksBridged(wire.Pubcomp, body) && c.pubcomp(body) == nil
	}

	if taken && c.tap.On() {
		c.trace(packettrace.In, c.version, first, body)
	}
	return taken
}

// isBridge reports whether the client has a subscription with No Local. A bridge sets that option in MQTT 5 (3.8.3.1),
// and gets it with try_private in MQTT 3.
func (c *conn) isBridge() bool { return c.noLocals > 0 }

// acksBridged reports whether an acknowledgement is that of a bridge for a message of its session.
func (c *conn) acksBridged(packetType byte, body []byte) bool {
	id, _, err := wire.ParseAck(packetType, c.version, body)
	if err != nil || !c.isBridge() {
		return false
	}

	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	e := c.out.win.get(id)
	return e != nil && (e.subscriber == nil || !e.subscriber.isShared())
}

func (c *conn) setUnblock(cancel context.CancelFunc) {
	c.alarms.Lock()
	defer c.alarms.Unlock()
	c.unblock = cancel
}

// wakeBlocked ends the wait of a blocked publish or a held status. It may be called from any goroutine.
func (c *conn) wakeBlocked() {
	c.alarms.Lock()
	defer c.alarms.Unlock()
	if c.unblock != nil {
		c.unblock()
	}
	if c.unblock != nil || c.status.Load() != nil {
		_ = c.net.SetReadDeadline(past) // fails only if it is closed already
	}
}

// endBlocked closes a connection whose publish is blocked. The reader still handles the buffered packets, which may be
// acknowledgements, or a DISCONNECT that discards the will.
func (c *conn) endBlocked(reason error) {
	c.endedBlocked = true
	if e, ok := errors.AsType[*wire.Error](reason); ok {
		c.end(e.Code, e.Text, e)
		return
	}
	c.end(wire.Success, "", reason)
}

// awaitsAcks reports whether the client has deliveries that it has not acknowledged.
func (s *sender) awaitsAcks() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.win.slots, func(e slot) bool { return e.id != 0 })
}

// holdsQoS2Jobs reports whether closing the connection could repeat QoS 2 deliveries; see putBackShared.
func (s *sender) holdsQoS2Jobs() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.win.slots, isQoS2Job)
}

// isQoS2Job reports whether e is a delivery of a shared subscription that awaits PUBREC and ends with the connection.
func isQoS2Job(e slot) bool {
	return e.id != 0 && e.qos == 2 && !e.persisted && e.stage == sent && e.subscriber.usesWindow()
}

// putBackShared requeues the deliveries of shared subscriptions without counting them as failed, because their
// acknowledgements may lie behind a waiting publish. Those that a persistent session got with QoS 2 stay with it.
//
// For other QoS 2 deliveries this departs from 4.8.2-5. Most clients hand a message to the application at PUBREL, which
// was not sent, so a worker that reconnects during an alarm would otherwise discard its whole queue.
func (s *sender) putBackShared() {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, e := range s.win.slots {
		if isQoS2Job(e) || (e.id != 0 && e.qos == 1 && e.subscriber.usesWindow()) {
			e.subscriber.consumer.Settle(kernel.PutBack, e.partition, e.offset, e.offset)
		}
	}
}
