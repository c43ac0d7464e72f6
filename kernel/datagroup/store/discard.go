package store

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/sharegroup"
)

// countDiscarded counts n records that a share group will never deliver. Only the leader counts, so that followers and
// log replay do not count them again.
func (s *shard) countDiscarded(sg *shareGroup, reason kernel.DiscardReason, n int64) {
	if s.term != 0 && n > 0 {
		from := sg.Address().DiscardSource()
		from.Unattended = reason == kernel.DiscardRetention && len(sg.consumers) == 0
		s.discards.Add(reason, n, from)
	}
}

// countDead counts n records as discarded, unless the share group has a dead-letter exchange and so dead-letters them.
func (s *shard) countDead(sg *shareGroup, reason kernel.DiscardReason, n int64) {
	if !sg.policy.DeadLetter {
		s.countDiscarded(sg, reason, n)
	}
}

// countFailed counts a record whose delivery failed for good. Records that expire
// or overflow are counted in bulk where that happens.
func (s *shard) countFailed(sg *shareGroup, d sharegroup.Dead) {
	switch d.Reason {
	case sharegroup.OverLimit:
		s.countDead(sg, kernel.DiscardDeliveryLimit, 1)
	case sharegroup.Abandoned:
		s.countDead(sg, kernel.DiscardAbandoned, 1)
	case sharegroup.Rejected:
		s.countDead(sg, kernel.DiscardRejected, 1)
	}
}

// countDeleted counts the ready and in-flight records of a share group that is being deleted.
func (s *shard) countDeleted(sg *shareGroup) {
	sg.publish()
	st := &sg.stat
	appended := max(0, sg.topic.stableEnds()-st.seen.Load())
	s.countDiscarded(sg, kernel.DiscardDeleted, st.ready.Load()+st.held.Load()+appended)
}
