package store

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/sharegroup"
)

// A suspended consumer has lost the stream to its node. It stays in its share group without credit. So it keeps its
// records and its role as the exclusive or the single active consumer, and its locks and its consumer timeout run.
// Its successor gets the same place in the share group.

// Suspend withdraws the consumer's credit for good. It waits for the shard.
func (c *Consumer) Suspend() {
	s, sg := c.shard, c.share
	s.call(func() {
		if sg.gone || sg.consumers[c.id] != c {
			return
		}
		s.processRequests(c, s.clock.mono())
		s.leavePrefetch(c)
		c.suspended = true
		sg.group.Grant(c.id, -sg.group.Credit(c.id)) //nolint:errcheck // the consumer is known to the group
		s.queue(sg)
	})
}

// Resume replaces a suspended consumer with a new consumer that has no credit. The new consumer takes over the held
// records that are in claims. The other held records are requeued, and count no failure. The error says why the consumer
// has ended meanwhile.
func (c *Consumer) Resume(opt kernel.ConsumerOptions, claims []kernel.RecordID, to kernel.Receiver) (next *Consumer, err error) {
	claimed := make(map[kernel.RecordID]bool, len(claims))
	for _, at := range claims {
		claimed[at] = true
	}

	err = errStopped
	c.shard.call(func() { next, err = c.shard.succeed(c, opt, claimed, to) })
	return next, err
}

func (s *shard) succeed(
	old *Consumer,
	opt kernel.ConsumerOptions,
	claimed map[kernel.RecordID]bool,
	to kernel.Receiver,
) (*Consumer, error) {
	sg, now := old.share, s.clock.mono()
	switch {
	case old.timedOut != nil:
		return nil, old.timedOut
	case sg.gone || sg.consumers[old.id] != old:
		return nil, errNotLeading
	}

	s.processRequests(old, now)
	delete(sg.stale, old.id) // as at a new leader, because acks are repeated
	for _, w := range sg.windows {
		for _, offset := range w.HeldBy(nil, old.id) {
			if !claimed[kernel.RecordID{Partition: w.part.Index, Offset: offset}] {
				unclaimed := sharegroup.Ack{Consumer: old.id, First: offset, Last: offset, Outcome: sharegroup.Release}
				sg.group.Settle(w.part.Index, unclaimed, now) //nolint:errcheck // it holds the record
			}
		}
	}

	stopped := opt.Pull && !old.pull
	if stopped {
		sg.group.Stop(old.id) //nolint:errcheck // the consumer is known to the group
	}
	s.markChanged(sg)
	return s.addConsumer(sg, old.id, opt, to), nil
}
