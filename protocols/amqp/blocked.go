package amqp

import (
	"strings"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

// blockedState implements publisher backpressure during a disk or memory alarm. A
// client that has published and has the connection.blocked capability is notified once
// per alarm. Further publishes are held, unconfirmed, in a bounded list, so that the
// client's acks can still be read. When the list is full, the server stops reading
// from a client that only publishes, and closes a client that also consumes.
//
// The reader goroutine owns all fields except the atomics and notified.
type blockedState struct {
	client         *client // set before the first publish and not changed
	published      bool    // the client has published; the reader's copy of publisher
	list           []heldPublish
	bytes          int  // size of list, charged to the server's input budget
	closeRequested bool // connection.close was received and is answered once list is empty
	closeTimer     *time.Timer
	pause          time.Duration // until the first held publish may have its turn; see admitHeld
	turnTimer      *time.Timer

	closeOverdue atomic.Bool   // blockedCloseTimeout has elapsed
	publisher    atomic.Bool   // the client has published
	alarm        atomic.Bool   // an alarm is active; set under out.mu
	holding      atomic.Bool   // the list is not empty
	interrupted  atomic.Bool   // the reader must call handleInterrupt
	wake         chan struct{} // wakes a parked reader; capacity 1
	notified     bool          // connection.blocked was sent; guarded by out.mu
}

// heldPublish is a complete publish held during an alarm or for a rate quota. It owns its bytes.
type heldPublish struct {
	ch       *channel
	pub      publisher
	confirms *confirms
	method   wire.BasicPublish
	reply    []byte // replacement for reply_to, or nil
	header   []byte
	body     []byte
	admitted bool // it has had its turn under the rate quotas
}

// errBlocked means that an alarm prevented a publish. The publish had no effect and
// can be retried.
var errBlocked = &kernel.Error{Code: kernel.CodePressure, Detail: "publishing is blocked by an alarm"}

// watchAlarms subscribes the connection to alarm changes.
func (c *conn) watchAlarms() {
	c.blocked.client = c.client // release clears c.client
	c.client.alarms.WatchAlarms(func() {
		c.notifyBlocked()
		if c.blocked.holding.Load() && !c.blocked.client.alarms.Alarms().Any() {
			c.interruptReader()
		}
	})
}

// mustHoldPublish reports whether a publish must be held. The first call marks the
// client as a publisher, which enables connection.blocked.
func (c *conn) mustHoldPublish() bool {
	b := &c.blocked
	if !b.published {
		b.published = true
		b.publisher.Store(true)
		c.notifyBlocked()
	}
	return len(b.list) > 0 || b.alarm.Load()
}

// notifyBlocked records the alarm state and sends connection.blocked or
// connection.unblocked if it changed. Safe to call from any goroutine.
func (c *conn) notifyBlocked() {
	b := &c.blocked
	out := c.out
	out.mu.Lock()
	before := len(out.buf)
	alarms := b.client.alarms.Alarms() // read under the mutex, so that notifications stay in order
	on := alarms.Any()
	b.alarm.Store(on)

	if on != b.notified && c.supportsBlocked && b.publisher.Load() && !out.closing && !out.ended {
		b.notified = on
		if on {
			out.buf = wire.AppendMethod(out.buf, 0, &wire.ConnectionBlocked{Reason: "low on " + alarms.Resources()})
		} else {
			out.buf = wire.AppendMethod(out.buf, 0, &wire.ConnectionUnblocked{})
		}
	}
	out.unlockAndWake(before)
}

// interruptReader wakes the reader goroutine so that it runs handleInterrupt. Safe to
// call from any goroutine.
func (c *conn) interruptReader() {
	c.out.mu.Lock()
	c.blocked.interrupted.Store(true)
	if !c.closing.Load() {
		c.nc.SetReadDeadline(time.Unix(1, 0))
	}
	c.out.mu.Unlock()
	c.unpark()
}

// unpark wakes a reader that is waiting in park.
func (c *conn) unpark() {
	select {
	case c.blocked.wake <- struct{}{}:
	default:
	}
}

// hold keeps a publish until the alarms clear. If the list is full, it stops reading.
// A client that consumes is closed instead: its acks, which would free memory and
// disk, are queued behind its publishes.
func (c *conn) hold(h heldPublish) error {
	b := &c.blocked
	size := len(h.body) + len(h.header) + heldOverhead
	if !b.client.alarms.Alarms().Any() {
		return c.holdForTurn(h, size)
	}

	fits := len(b.list) == 0 || b.bytes+size <= c.srv.cfg.BlockedBuffer
	fits = fits && c.in.TryAdd(size)
	if !fits {
		if c.acksMayClearAlarm() {
			return c.blockedBufferFull()
		}
		c.in.Add(size) // already in memory; nothing more is read
	}

	b.bytes += size
	b.list = append(b.list, h)
	b.holding.Store(true)

	switch {
	case !b.client.alarms.Alarms().Any(): // the alarm cleared before holding was set
		return c.publishHeld()
	case !fits:
		return c.park()
	}
	return nil
}

// acksMayClearAlarm reports whether an alarm is on that the client's acks could help to clear. Without a
// leader they would free nothing.
func (c *conn) acksMayClearAlarm() bool {
	alarms := c.blocked.client.alarms.Alarms()
	return alarms.Any() && !alarms.Leader.On && c.holdsDeliveries()
}

// blockedBufferFull returns the exception for a client whose acks are stuck behind its publishes.
func (c *conn) blockedBufferFull() error {
	return exceptionf(wire.ResourceError, "the node is low on %s and the buffer for blocked publishes is full (limit %d bytes, amqp.blocked_buffer)",
		c.blocked.client.alarms.Alarms().Resources(), c.srv.cfg.BlockedBuffer)
}

// heldOverhead is the estimated memory of a held publish beyond its header and body,
// in bytes.
const heldOverhead = 512

// park stops reading until the alarms clear or the connection ends. TCP backpressure
// blocks the client, and the heartbeat timeout is suspended.
func (c *conn) park() error {
	c.flush()
	for !c.closing.Load() && !c.writeFailed.Load() {
		if !c.blocked.client.alarms.Alarms().Any() {
			return c.publishHeld()
		}
		<-c.blocked.wake
	}
	return nil
}

// holdsDeliveries reports whether the client has consumers or unacked deliveries.
func (c *conn) holdsDeliveries() bool {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	if c.consuming > 0 {
		return true
	}
	for _, ch := range c.channels {
		if ch.unacked.len() > 0 || (ch.tx != nil && len(ch.tx.open.acks) > 0) {
			return true
		}
	}
	return false
}

// publishHeld publishes the held messages until the list is empty, an alarm is
// raised again or a rate is reached. An error closes the connection.
func (c *conn) publishHeld() error {
	b := &c.blocked
	c.rec.Now = kernel.Millis()
	for len(b.list) > 0 && !c.closing.Load() {
		if c.blocked.client.alarms.Alarms().Any() {
			break
		}

		h := &b.list[0]
		if !c.admitHeld(h) {
			break
		}

		err := h.publish()
		if err == error(errBlocked) {
			continue // check the alarms again
		}

		size := len(h.body) + len(h.header) + heldOverhead
		b.bytes -= size
		c.in.Add(-size)
		ch := h.ch
		b.list[0] = heldPublish{}
		b.list = b.list[1:]
		if err == nil {
			continue
		}

		e := asException(err)
		e.id = wire.IDBasicPublish
		if e.code.Hard() {
			return e
		}

		if c.channels[ch.id] == ch && !ch.closing {
			ch.fail(e)
		}
	}

	if b.closeRequested && b.closeOverdue.Load() {
		c.nackHeld()
	}
	if len(b.list) == 0 {
		b.list = nil
		b.holding.Store(false)
	}

	c.flush()
	if b.closeRequested && len(b.list) == 0 {
		return c.closeGracefully()
	}
	return nil
}

// blockedCloseTimeout is how long connection.close waits for an alarm to clear before
// the held publishes are nacked.
const blockedCloseTimeout = 2 * time.Second

// deferClose handles connection.close while publishes are held. If all of them are on
// confirm channels, they are nacked after blockedCloseTimeout. Otherwise the loss
// could not be reported, because only close-ok may answer connection.close, so the
// close waits until the alarm clears.
func (c *conn) deferClose() {
	b := &c.blocked
	b.closeRequested = true
	for i := range b.list {
		if b.list[i].confirms == nil {
			return
		}
	}
	b.closeTimer = time.AfterFunc(blockedCloseTimeout, func() {
		b.closeOverdue.Store(true)
		c.interruptReader()
	})
}

// nackHeld nacks and drops all held publishes. All must be on confirm channels.
func (c *conn) nackHeld() {
	b := &c.blocked
	for i := range b.list {
		cf := b.list[i].confirms
		cf.resolve(cf.begin(), nacked)
	}
	c.in.Add(-b.bytes)
	b.list, b.bytes = nil, 0
}

func (h *heldPublish) publish() error {
	var p wire.Properties
	if _, _, err := wire.ParseHeader(h.header, &p); err != nil {
		return err // unreachable: validated on arrival
	}
	if h.reply != nil {
		p.ReplyTo = h.reply
	}
	return h.ch.publish(h.pub, h.confirms, &h.method, &p, h.body)
}

// discardHeld drops the held publishes when the connection ends.
func (c *conn) discardHeld() {
	b := &c.blocked
	if b.closeTimer != nil {
		b.closeTimer.Stop()
	}
	if b.turnTimer != nil {
		b.turnTimer.Stop()
	}

	c.throttle.Cancel()
	if n := len(b.list); n > 0 {
		c.counters.Discards.Add(kernel.DiscardPublishFailed, int64(n), kernel.DiscardSource{Tenant: c.vhost})
		c.log.Warn().Int("messages", n).Stringer("peer", c.nc.RemoteAddr()).Str("user", c.user).
			Msg("AMQP connection ended during an alarm or over its rate quota; its unconfirmed blocked publishes are discarded")
	}
	c.in.Add(-b.bytes)
	b.list, b.bytes = nil, 0
	b.holding.Store(false)
}

// copyPublish copies the current publish out of the read buffer.
func (ct *content) copyPublish(body []byte) heldPublish {
	h := heldPublish{ch: ct.ch, pub: ct.ch.pub, confirms: ct.ch.confirms, method: ct.method, admitted: ct.admitted}
	h.method.Exchange, h.method.RoutingKey = strings.Clone(ct.method.Exchange), strings.Clone(ct.method.RoutingKey)
	h.header = append([]byte(nil), ct.rawHeader...)
	h.body = append(make([]byte, 0, len(body)), body...)
	return h
}

// handleInterrupt runs on the reader after interruptReader. It raises asynchronous
// publish errors, retries held publishes and restores the read deadline.
func (c *conn) handleInterrupt() error {
	c.blocked.interrupted.Store(false)
	err := c.raiseAsyncErrors()
	if err == nil {
		err = c.publishHeld()
	}

	c.out.mu.Lock()
	if !c.closing.Load() && !c.blocked.interrupted.Load() {
		var at time.Time
		if c.readTimeout > 0 {
			at = time.Now().Add(c.readTimeout + c.readTimeout/8)
		}
		c.nc.SetReadDeadline(at)
	}
	c.out.mu.Unlock()
	c.deadlineSetAt = time.Now()
	return err
}
