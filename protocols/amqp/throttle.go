package amqp

import (
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/kernel/rules/amqpmessage"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

// A publish that exceeds a rate quota waits for its turn. The connection stops reading meanwhile,
// before the message's body, so TCP slows the client and the node holds no memory for it. The
// heartbeat timeout is suspended, and deliveries and confirms go on.
//
// A connection with deliveries keeps reading instead, so that its acks are not stuck behind its
// publishes. Those are held as during an alarm, until the list is full.

// admitPublish applies the rates to a publish whose header has arrived. It reports false if the
// publish has not had its turn and must be held.
func (c *conn) admitPublish(ch *channel, m *wire.BasicPublish, props *wire.Properties, size int) (admitted bool, err error) {
	if !c.throttle.Limited() {
		return true, nil
	}
	if ch.tx == nil && len(c.blocked.list) > 0 {
		return false, nil
	}
	if err := c.awaitHeld(0); err != nil { // a transaction follows the held publishes
		return false, err
	}

	p := describePublish(m, props, size)
	if !c.awaitTurn(ch, p) || ch.closing {
		return false, nil
	}

	refusal := c.throttle.Refusal(p.To) // it cannot wait for the body or for tx.commit
	if refusal == nil {
		return true, nil
	}

	if ch.confirms == nil && ch.tx == nil {
		source := kernel.DiscardSource{Tenant: c.vhost, Exchange: strings.Clone(m.Exchange), Topic: strings.Clone(m.RoutingKey), Err: refusal}
		c.counters.Discards.Add(kernel.DiscardPublishFailed, 1, source)
	}
	return false, ch.content.abort(asException(c.kernelException(refusal)))
}

func describePublish(m *wire.BasicPublish, props *wire.Properties, size int) quota.Publish {
	to := topology.ExchangePublish{Exchange: m.Exchange, Key: m.RoutingKey}
	to.MoreKeys, to.Retain = amqpmessage.Routing(m.Exchange, props)
	return quota.Publish{To: quota.ToExchange(to), Messages: 1, Bytes: size}
}

// awaitTurn waits until a publish may proceed. It reports false if the publish must be held instead.
func (c *conn) awaitTurn(ch *channel, p quota.Publish) bool {
	for {
		pause := c.throttle.Delay(p)
		if pause == 0 {
			return true
		}
		if (ch.tx == nil && c.holdsDeliveries()) || !c.sleep(pause) {
			return false
		}
	}
}

// sleep stops reading for at most d. It reports false if the connection is ending.
func (c *conn) sleep(d time.Duration) bool {
	c.flush()
	select {
	case <-time.After(d):
	case <-c.blocked.wake:
	}
	c.rec.Now = kernel.Millis()
	return !c.closing.Load() && !c.writeFailed.Load()
}

// admitHeld reports whether it is the turn of the first held publish. If not, the reader is
// interrupted when it may be.
func (c *conn) admitHeld(h *heldPublish) bool {
	b := &c.blocked
	if !h.admitted {
		var props wire.Properties
		_, _, _ = wire.ParseHeader(h.header, &props) // validated on arrival
		b.pause = c.throttle.Delay(describePublish(&h.method, &props, len(h.header)+len(h.body)))
		h.admitted = b.pause == 0
	}

	switch {
	case h.admitted:
	case b.turnTimer == nil:
		b.turnTimer = time.AfterFunc(b.pause, c.interruptReader)
	default:
		b.turnTimer.Reset(b.pause)
	}
	return h.admitted
}

// awaitHeld publishes held messages at their rate until at most keep bytes of them are left, an
// alarm is on or the connection ends. An error closes the connection.
func (c *conn) awaitHeld(keep int) error {
	b := &c.blocked
	for b.bytes > keep && !b.client.alarms.Alarms().Any() {
		if err := c.publishHeld(); err != nil {
			return err
		}
		if b.bytes > keep && !c.sleep(b.pause) {
			break
		}
	}
	return nil
}

// holdForTurn keeps a publish while no alarm is on. It stops reading while the list is full. Half
// of the node's input budget is left to other clients.
func (c *conn) holdForTurn(h heldPublish, size int) error {
	b := &c.blocked
	keep := c.srv.cfg.BlockedBuffer
	if !c.in.Reserve(size, -c.in.Limit()/2) {
		c.in.Add(size) // already in memory
		keep = 0
	}

	b.bytes += size
	b.list = append(b.list, h)
	b.holding.Store(true)
	if len(b.list) == 1 { // otherwise the first one has set the timer
		if err := c.publishHeld(); err != nil {
			return err
		}
	}
	return c.awaitHeld(keep)
}
