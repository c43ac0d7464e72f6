package mqtt

import (
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/protocols/listener"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// pingInterval is how often a connection that waits for a rate quota or for memory sends PINGRESP. It is half of
// the shortest keep alive.
const pingInterval = 500 * time.Millisecond

// admitPublish waits until the rate quotas allow a complete PUBLISH. It does not wait if admitLargePublish has already
// done so for this packet.
func (c *conn) admitPublish(topic string, size int) error {
	c.examined = false
	if c.admitted {
		c.admitted = false
		return nil
	}
	if !c.throttle.Limited() {
		return nil
	}
	return c.awaitTurn(topic, size)
}

// awaitTurn applies the rate quotas to a PUBLISH of size bytes. The connection does not read while
// it waits, which delays the acks and lets TCP slow the client. The keep alive is suspended.
func (c *conn) awaitTurn(topic string, size int) error {
	p := quota.Publish{To: quota.ToMQTT(topic), Messages: 1, Bytes: size}
	pause := c.throttle.Delay(p)
	if pause == 0 {
		return nil
	}

	c.flush()
	for ; pause > 0; pause = c.throttle.Delay(p) {
		c.delayedAt.Store(time.Now().UnixMilli())
		c.returnDeliveries()
		if !wakeup.Sleep(c.ctx, pause) {
			c.throttle.Cancel()
			return errEnded
		}
		c.answerUnreadPing()
	}

	c.in.now = kernel.Millis()
	c.restartKeepAlive()
	return nil
}

// hasBacklog reports whether publishes have recently waited for a rate quota, so that more may be unread. It may be
// called from any goroutine.
func (c *conn) hasBacklog() bool { return time.Since(time.UnixMilli(c.delayedAt.Load())) < lastWrite }

// endAfterBacklog ends the connection of a client that has left, in case the reader does not get to the end of its input.
// Under a rate quota that takes long, and the reader is given the time. It may be called from any goroutine.
func (c *conn) endAfterBacklog(err error) {
	time.AfterFunc(lastWrite, func() {
		if c.hasBacklog() && !c.ended.Load() {
			c.endAfterBacklog(err)
			return
		}
		c.end(wire.Success, "", err)
	})
}

// returnDeliveries gives the jobs of a client that has left back to their queues, so that they do not wait until its
// publishes are stored. It does nothing while the client can be written to.
func (c *conn) returnDeliveries() {
	s := &c.out
	s.mu.Lock()
	isDue := s.dead && !c.returned
	if isDue {
		s.cancelUnsent((*subscriber).isShared)
	}
	s.mu.Unlock()
	if !isDue {
		return
	}

	c.returned = true
	for sub := range c.subscribers.All {
		if sub.isShared() && sub.settles() {
			sub.consumer.Stop()
		}
	}
	s.putBackShared()
}

// countCutOff counts the publishes with QoS 0 that have arrived behind a rate quota, when the connection must end before
// their turn. A DISCONNECT behind them still discards the will.
func (c *conn) countCutOff() {
	for read := 0; read < takeoverBytes; {
		first, body, ok, err := c.takePacket()
		var m wire.Message
		switch {
		case err != nil:
			return
		case !ok:
			_ = c.net.SetReadDeadline(time.Now().Add(partialInputWait)) // the read reports a closed connection
			n, err := c.reader.Fill()
			if err != nil {
				return
			}
			read += n
		case first>>4 == wire.Disconnect:
			_ = c.disconnect(body) // the connection has ended already
			return
		case first>>4 == wire.Publish && m.Parse(c.version, first, body) == nil && m.QoS == 0:
			c.discardPublish(string(m.Topic), quota.ErrCutOff)
		}
	}
}

// admitLargePublish applies the rate quotas to an incomplete PUBLISH that is about to need memory from the node's
// budget, so that the packet does not hold that memory while it waits. If the buffered bytes do not name the topic, the
// permission for the packet is unknown, and admitPublish applies the quotas once the packet is complete.
func (c *conn) admitLargePublish() error {
	first, size := c.reader.PendingLarge()
	if size == 0 || first>>4 != wire.Publish || c.examined {
		return nil
	}

	c.examined = true
	if !c.throttle.Limited() {
		return nil
	}

	name, alias := c.reader.PendingTopic(c.version)
	topic := string(name)
	if alias > 0 && alias < len(c.aliases) {
		topic = c.aliases[alias]
	}
	if topic == "" {
		return nil
	}
	topic, _, _ = kernel.CutDelay(topic, false) // publish reports the error
	c.admitted = true
	return c.awaitTurn(topic, size)
}

// answerUnreadPing sends PINGRESP in case the unread input has a PINGREQ. The PINGREQ may be behind minutes of
// publishes, and the client would close the connection if it got no answer.
func (c *conn) answerUnreadPing() {
	now := time.Now()
	if c.keepAlive == 0 || now.Sub(c.pingedAt) < pingInterval || (c.reader.Buffered() == 0 && !listener.HasInput(c.net)) {
		return
	}
	if !c.pingedAt.IsZero() { // skip the first call: a short wait needs no PINGRESP
		c.out.pingresp()
	}
	c.pingedAt = now
}
