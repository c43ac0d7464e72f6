package mqtt

import (
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/listener"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// pingInterval is how often a connection that waits for a rate quota sends PINGRESP. It is half of
// the shortest keep alive.
const pingInterval = 500 * time.Millisecond

// admitPublish is awaitTurn for a complete PUBLISH, unless that has had its turn.
func (c *conn) admitPublish(first byte, body []byte) error {
	if c.admitted {
		c.admitted = false
		return nil
	}
	if !c.throttle.Limited() {
		return nil
	}
	topic := c.peekTopic(first, body)
	c.throttle.SetRefused(topic == "" || !c.session.publisher.MayPublish(topic))
	return c.awaitTurn(len(body))
}

// peekTopic is topicOf for a PUBLISH that has not been parsed. It defines no alias, and returns ""
// for a packet that is invalid.
func (c *conn) peekTopic(first byte, body []byte) string {
	var m wire.Message
	if m.Parse(c.version, first, body) != nil {
		return ""
	}
	if len(m.Topic) > 0 {
		return c.names.of(m.Topic)
	}
	p := &m.Properties
	p.LimitUsers(c.server.limits.UserProperties)
	for p.Next() {
		if p.ID == wire.PropTopicAlias && int(p.Num) < len(c.aliases) {
			return c.aliases[p.Num]
		}
	}
	return ""
}

// awaitTurn applies the rate quotas to a PUBLISH of size bytes. The connection does not read while
// it waits, which delays the acks and lets TCP slow the client. The keep alive is suspended.
func (c *conn) awaitTurn(size int) error {
	pause := c.throttle.Delay(1, size)
	if pause == 0 {
		return nil
	}
	c.flush()
	for ; pause > 0; pause = c.throttle.Delay(1, size) {
		select {
		case <-time.After(pause):
		case <-c.ctx.Done():
			c.throttle.Cancel()
			return errEnded
		}
		c.answerUnreadPing()
	}
	c.in.now = kernel.Millis()
	c.restartKeepAlive()
	return nil
}

// admitLargePublish is awaitTurn for a PUBLISH that is about to need memory from the node's budget,
// which it must not hold while it waits.
func (c *conn) admitLargePublish() error {
	first, size := c.reader.PendingLarge()
	if size == 0 || first>>4 != wire.Publish || c.admitted {
		return nil
	}
	if c.throttle.Limited() {
		c.throttle.SetRefused(!c.session.publisher.MayPublish(string(c.reader.PendingTopic())))
	}
	err := c.awaitTurn(size)
	c.admitted = true
	return err
}

// answerUnreadPing sends PINGRESP in case the unread input has a PINGREQ. That may be behind
// minutes of publishes, and the client would close the connection without an answer.
func (c *conn) answerUnreadPing() {
	now := time.Now()
	if c.keepAlive == 0 || now.Sub(c.pingedAt) < pingInterval || c.reader.Buffered() == 0 && !listener.HasInput(c.net) {
		return
	}
	if !c.pingedAt.IsZero() { // a short wait needs none
		c.out.packet(pingresp)
	}
	c.pingedAt = now
}
