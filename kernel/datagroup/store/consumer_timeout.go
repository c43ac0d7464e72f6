package store

import (
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

// watchTimeouts makes ticks check a group for consumers that hold a record too long.
func (s *shard) watchTimeouts(sh *shareGroup) {
	if !sh.timed {
		sh.timed = true
		s.timed = append(s.timed, sh)
	}
}

// checkTimeouts removes overdue consumers and requeues their records.
func (s *shard) checkTimeouts() {
	now := s.clock.mono()
	s.timed = slices.DeleteFunc(s.timed, func(sh *shareGroup) bool {
		sh.timed = len(sh.consumers) > 0
		return !sh.timed
	})
	for _, sh := range s.timed {
		for _, id := range sh.group.Overdue(now) {
			s.timeOut(sh.consumers[id], time.Duration(sh.group.Timeout(id)))
		}
	}
}

func (s *shard) timeOut(m *Consumer, timeout time.Duration) {
	address := m.share.Address()
	s.log.Warn().Str("vhost", address.Tenant).Stringer("share_group", address).Str("consumer", m.tag).Stringer("timeout", timeout).
		Msg("consumer did not acknowledge a delivery within consumer-timeout; its messages are requeued")
	// Unlike end, this also reaches a stopped consumer, whose acks would otherwise be
	// ignored without notice.
	m.busy.Lock()
	m.stopped = true
	if m.to != nil {
		m.to.Ended(kernel.Errorf(kernel.CodeTimeout, "", "", "no acknowledgement within %d ms (x-consumer-timeout or the consumer-timeout policy)", timeout.Milliseconds()))
	}
	m.busy.Unlock()
	s.leave(m)
}

// GroupTimeout returns the consumer timeout of the consumer's group, or 0 if it has none.
// It is safe for concurrent use.
func (m *Consumer) GroupTimeout() time.Duration {
	return time.Duration(m.share.stat.consumerTimeout.Load())
}
