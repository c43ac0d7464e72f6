package amqp

import (
	"strings"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
	"github.com/trivium-mq/trivium/protocols/flow"
)

// blockedState holds a connection's state for disk and memory alarms. During an alarm, flow.Gate (the gate) keeps the
// connection's publishes in memory, where they are said to be held. AMQP 0-9-1 adds two rules. A client that has
// published and has the connection.blocked capability is notified once per alarm, and a connection.close waits for the
// held publishes.
//
// The reader goroutine owns all fields except the atomics and notified.
type blockedState struct {
	published      bool // the client has published; the reader's copy of publisher
	closeRequested bool // connection.close was received and is answered once no publish is held
	closeTimer     *time.Timer

	closeOverdue atomic.Bool // blockedCloseTimeout has elapsed
	publisher    atomic.Bool // the client has published
	alarm        atomic.Bool // an alarm is active; set under the lock of out
	notified     bool        // connection.blocked was sent; guarded by the lock of out
}

// heldPublish is a complete publish held during an alarm or for a rate quota. It owns its bytes, and
// implements flow.Publish.
type heldPublish struct {
	ch       *channel
	pub      publisher
	confirms *confirms
	method   wire.BasicPublish
	reply    []byte // replacement for reply_to, or nil
	header   []byte
	body     []byte
	admitted bool // the rate quotas have already let this publish pass
}

// watchAlarms subscribes the connection to alarm changes and long outages.
func (c *conn) watchAlarms() {
	c.client.alarms.WatchAlarms(func() {
		c.notifyBlocked()
		c.gate.AlarmsChanged()
	})

	c.client.alarms.WatchOutage(func(reason error) {
		if !c.gate.MustStayOpen() {
			c.onKernelClose(reason)
		}
	})
}

// raiseAfterOutage returns the connection exception e, unless that would discard publishes that wait for a majority. It
// then returns nil, and e closes the connection after the outage.
func (c *conn) raiseAfterOutage(e *exception) error {
	if !c.gate.DefersClose() {
		return e
	}
	c.gate.AfterOutage(func() { c.force(e) })
	return nil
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
	return c.gate.Holding() || b.alarm.Load()
}

// notifyBlocked records the alarm state and sends connection.blocked or
// connection.unblocked if it changed. Safe to call from any goroutine.
func (c *conn) notifyBlocked() {
	b := &c.blocked
	out := c.out
	out.Lock()
	before := len(out.Buf)
	alarms := c.gate.Alarms() // read under the mutex, so that notifications stay in order
	on := alarms.Any()
	b.alarm.Store(on)

	if on != b.notified && c.supportsBlocked && b.publisher.Load() && out.Open() {
		b.notified = on
		if on {
			out.Buf = wire.AppendMethod(out.Buf, 0, &wire.ConnectionBlocked{Reason: "low on " + alarms.Resources()})
		} else {
			out.Buf = wire.AppendMethod(out.Buf, 0, &wire.ConnectionUnblocked{})
		}
	}
	out.UnlockAndWake(before)
}

// holdsDeliveries reports whether the client has consumers or unacked deliveries.
func (c *conn) holdsDeliveries() bool {
	c.out.Lock()
	defer c.out.Unlock()
	if c.out.Consuming() {
		return true
	}
	for _, ch := range c.channels {
		if ch.unacked.len() > 0 || (ch.tx != nil && len(ch.tx.open.acks) > 0) {
			return true
		}
	}
	return false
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
	for _, h := range c.gate.Held() {
		if !h.Confirmed() {
			return
		}
	}
	b.closeTimer = time.AfterFunc(blockedCloseTimeout, func() {
		b.closeOverdue.Store(true)
		c.in.Interrupt()
	})
}

// releaseConsumers makes the consumers of a client that is leaving release their deliveries, so that others need not wait
// for its held publishes.
func (c *conn) releaseConsumers() {
	c.flush()
	var leaving []flow.Leaver
	for _, ch := range c.channels {
		if !ch.tx.isCommitting() { // a commit needs the consumers for its acks
			leaving = append(leaving, ch.removeConsumers()...)
		}
	}
	flow.LeaveAll(leaving)
}

// nackHeld nacks and drops all held publishes. All must be on confirm channels.
func (c *conn) nackHeld() {
	for _, h := range c.gate.Held() {
		cf := h.(*heldPublish).confirms
		cf.resolve(cf.begin(), nacked)
	}
	c.gate.Discard()
}

// Size implements flow.Publish.
func (h *heldPublish) Size() int { return len(h.header) + len(h.body) }

// Confirmed implements flow.Publish.
func (h *heldPublish) Confirmed() bool { return h.confirms != nil }

// Try implements flow.Publish. A channel exception closes the channel here.
func (h *heldPublish) Try() (pause time.Duration, err error) {
	ch, c := h.ch, h.ch.c
	var p wire.Properties
	_, _, _ = wire.ParseHeader(h.header, &p) // validated on arrival
	if !h.admitted {
		if pause := c.throttle.Delay(describePublish(&h.method, &p, h.Size())); pause > 0 {
			return pause, nil
		}
		h.admitted = true
	}

	if h.reply != nil {
		p.ReplyTo = h.reply
	}
	err = ch.publish(h.pub, h.confirms, &h.method, &p, h.body, nil)
	c.rec.Trim()
	if err == access.ErrUnanswered {
		return flow.UnansweredPause, nil
	}
	if err == nil || err == flow.ErrBlocked {
		return 0, err
	}

	e := asException(err)
	e.id = wire.IDBasicPublish
	if e.code.Hard() {
		return 0, e
	}
	if c.channels[ch.id] == ch && !ch.closing {
		ch.fail(e)
	}
	return 0, nil
}

// discardHeld drops the held publishes when the connection ends.
func (c *conn) discardHeld() {
	if c.blocked.closeTimer != nil {
		c.blocked.closeTimer.Stop()
	}

	c.throttle.Cancel()
	if n := c.gate.Discard(); n > 0 {
		c.counters.Discards.Add(kernel.DiscardPublishFailed, int64(n), kernel.DiscardSource{Tenant: c.vhost})
		c.log.Warn().Int("messages", n).Stringer("peer", c.nc.RemoteAddr()).Str("user", c.user).
			Msg("AMQP connection ended during an alarm or over its rate quota; its unconfirmed blocked publishes are discarded")
	}
}

// copyPublish copies the current publish out of the read buffer.
func (ct *content) copyPublish(body []byte) *heldPublish {
	h := &heldPublish{ch: ct.ch, pub: ct.ch.pub, confirms: ct.ch.confirms, method: ct.method, admitted: ct.admitted}
	h.method.Exchange, h.method.RoutingKey = strings.Clone(ct.method.Exchange), strings.Clone(ct.method.RoutingKey)
	h.header = append([]byte(nil), ct.rawHeader...)
	h.body = append(make([]byte, 0, len(body)), body...)
	return h
}

// handleInterrupt runs on the reader after flow.Input.Interrupt. It finishes waiting methods, raises asynchronous
// publish errors, retries held publishes and answers a deferred connection.close.
func (c *conn) handleInterrupt() error {
	if err := c.finishReadyMethods(); err != nil {
		return err
	}
	if err := c.raiseAsyncErrors(); err != nil {
		return err
	}
	if err := c.gate.Retry(); err != nil {
		return err
	}

	b := &c.blocked
	if b.closeRequested && b.closeOverdue.Load() {
		c.nackHeld()
	}
	c.flush()
	if b.closeRequested && !c.gate.Holding() {
		return c.closeGracefully()
	}
	return nil
}
