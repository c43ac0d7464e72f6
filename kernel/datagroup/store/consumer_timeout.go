package store

import (
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

// checkTimeouts handles the consumers that have held a record for too long. It repeats while the group has consumers.
func (s *shard) checkTimeouts(sg *shareGroup) {
	if len(sg.consumers) == 0 {
		return
	}

	s.atNextTick(sg, checkTimeouts)
	now := s.clock.mono()
	for _, id := range sg.group.Overdue(now) {
		c, timeout := sg.consumers[id], time.Duration(sg.group.Timeout(id))
		if c.returnsOverdue {
			s.reportOverdue(c, timeout, now)
		} else {
			s.timeOut(c, timeout)
		}
	}
}

func (s *shard) logTimeout(c *Consumer, timeout time.Duration) {
	address := c.share.Address()
	s.log.Warn().Str("vhost", address.Tenant).Stringer("share_group", address).
		Str("consumer", c.tag).Stringer("timeout", timeout).
		Msg("consumer did not acknowledge a delivery within consumer-timeout; its messages are requeued")
}

// maxOverdue is the most records that a consumer is told of in one tick.
const maxOverdue = 1 << 16

// reportOverdue asks a consumer to requeue its overdue records. A suspended consumer is asked once it has resumed.
func (s *shard) reportOverdue(c *Consumer, timeout time.Duration, now int64) {
	if c.suspended {
		return
	}

	isRepeated := c.overdueTick > 0 && c.overdueTick+1 >= s.ticks
	if !isRepeated {
		s.logTimeout(c, timeout)
	}
	c.overdueTick = s.ticks

	var records []kernel.RecordID
	for partition, offset := range c.group.OverdueRecords(c.id, now) {
		records = append(records, kernel.RecordID{Partition: partition, Offset: offset})
		if len(records) == maxOverdue {
			break
		}
	}
	c.group.Demote(c.id)

	c.busy.Lock()
	defer c.busy.Unlock()
	kernel.ReportOverdue(c.to, records)
}

// timeOut ends a consumer and requeues all its records.
func (s *shard) timeOut(c *Consumer, timeout time.Duration) {
	s.logTimeout(c, timeout)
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
