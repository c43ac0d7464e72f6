package store

import (
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

// checkTimeouts removes overdue consumers and requeues their records. It repeats while the group has consumers.
func (s *shard) checkTimeouts(sg *shareGroup) {
	if len(sg.consumers) == 0 {
		return
	}

	s.atNextTick(sg, checkTimeouts)
	for _, id := range sg.group.Overdue(s.clock.mono()) {
		s.timeOut(sg.consumers[id], time.Duration(sg.group.Timeout(id)))
	}
}

func (s *shard) timeOut(c *Consumer, timeout time.Duration) {
	address := c.share.Address()
	s.log.Warn().Str("vhost", address.Tenant).Stringer("share_group", address).
		Str("consumer", c.tag).Stringer("timeout", timeout).
		Msg("consumer did not acknowledge a delivery within consumer-timeout; its messages are requeued")
	c.timedOut = kernel.NewError(kernel.CodeTimeout,
		"no acknowledgement within %d ms (x-consumer-timeout or the consumer-timeout policy)", timeout.Milliseconds())

	// Unlike Consumer.End, this also reaches a stopped consumer, whose acks would otherwise be ignored without notice.
	c.busy.Lock()
	c.stopped = true
	if c.to != nil {
		c.to.Ended(c.timedOut)
	}
	c.busy.Unlock()
	s.leave(c)
}

// GroupTimeout returns the consumer timeout of the consumer's group, or 0 if it has none.
// It is safe for concurrent use.
func (c *Consumer) GroupTimeout() time.Duration {
	return time.Duration(c.share.stat.consumerTimeout.Load())
}
