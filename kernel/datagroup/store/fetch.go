package store

import (
	"context"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/sharegroup"
)

// A fetching consumer has credit only while a fetch is pending, and the shard itself
// withdraws it when the fetch ends. It therefore competes in the same round-robin as all
// other consumers, and no record is acquired for a request that was already answered.

// pendingFetch is the shard's state of a kernel.Fetch.
type pendingFetch struct {
	*kernel.Fetch
	left  int  // records it may still take
	taken bool // it has taken a record
	// partial means that it excludes some partitions. Credit would apply to all partitions, so such a fetch has no
	// credit and acquires from each partition after the other consumers.
	partial bool
}

// StartFetch starts a fetch without blocking. The previous one must have ended.
func (c *Consumer) StartFetch(f *kernel.Fetch) {
	if !c.shard.ask(func() { c.shard.startFetch(c, f) }) {
		f.Done(errStopped)
	}
}

// StopFetch ends the pending fetch, if any, without blocking. The caller must still wait
// for Fetch.Done.
func (c *Consumer) StopFetch() {
	c.shard.ask(func() { c.shard.endFetch(c, nil) }) // a stopping shard ends all fetches
}

func (s *shard) startFetch(c *Consumer, f *kernel.Fetch) {
	if err := s.checkConsumer(c); err != nil {
		f.Done(err)
		return
	}

	sg := c.share
	p := &pendingFetch{Fetch: f, left: max(0, min(f.MaxRecords, f.MaxHeld-sg.group.Held(c.id)))}
	p.partial = slices.ContainsFunc(sg.windows, func(w *window) bool { return !p.reads(w) })
	c.fetching = p
	sg.fetchers = append(sg.fetchers, c)
	sg.group.SetLock(c.id, int64(f.Lock))
	sg.group.BeginFetch(c.id)
	sg.group.SetCapacity(c.id, sg.group.Held(c.id)+p.left)
	if !p.partial {
		sg.group.Grant(c.id, p.left) //nolint:errcheck // the consumer is known to the group
	}

	// Deliver now, because the StopFetch of a fetch without a wait is the next event.
	if !sg.readFailed && s.hasLease() {
		s.pump(sg, s.clock.mono())
	} else {
		s.queue(sg)
	}
}

func (p *pendingFetch) reads(w *window) bool {
	_, ok := slices.BinarySearch(p.Partitions, w.part.Index)
	return ok
}

// endFetch completes the consumer's pending fetch, if it has one.
func (s *shard) endFetch(c *Consumer, err error) {
	p, sg := c.fetching, c.share
	if p == nil {
		return
	}
	c.fetching = nil
	sg.fetchers = slices.DeleteFunc(sg.fetchers, func(o *Consumer) bool { return o == c })
	sg.withdrawCredit(c)
	if p.taken && !p.partial { // a fetch ends with the first records of a burst, and the next one takes the rest
		sg.group.ExpectCredit(c.id)
	}
	p.Done(err)
}

// endFetches completes all pending fetches of a group.
func (s *shard) endFetches(sg *shareGroup, err error) {
	for len(sg.fetchers) > 0 {
		s.endFetch(sg.fetchers[len(sg.fetchers)-1], err)
	}
}

func (sg *shareGroup) withdrawCredit(c *Consumer) {
	sg.group.Grant(c.id, -sg.group.Credit(c.id)) //nolint:errcheck // fails only if it has left
}

// serveFetches runs after each dispatch round and completes the fetches that are done.
// more means that another round follows at once.
func (s *shard) serveFetches(sg *shareGroup, more bool, now int64) {
	for i := len(sg.fetchers) - 1; i >= 0; i-- { // endFetch removes the current one
		c := sg.fetchers[i]
		p := c.fetching
		if p.partial {
			s.acquirePartial(sg, c, now)
		}
		if p.taken && (p.left == 0 || !more || p.partial) {
			s.endFetch(c, nil)
		}
	}
}

// acquirePartial serves a fetch that excludes some partitions, starting at a different
// one each time.
func (s *shard) acquirePartial(sg *shareGroup, c *Consumer, now int64) {
	p := c.fetching
	c.firstWindow++
	for i := range sg.windows {
		w := sg.windows[(c.firstWindow+i)%len(sg.windows)]
		if p.left == 0 || !p.reads(w) {
			continue
		}
		if runs, _ := sg.group.AcquireFrom(c.id, w.part.Index, p.left, now); len(runs) > 0 {
			s.deliverFetched(sg, c, runs, now)
			sg.withdrawCredit(c) // missing and expired records are refunded as credit
			s.queue(sg)
		}
	}
}

// deliverFetched reads assigned records and offers them to the pending fetch.
func (s *shard) deliverFetched(sg *shareGroup, c *Consumer, runs []sharegroup.Run, now int64) {
	p := c.fetching
	if p == nil { // a record that it held was found missing, which refunds credit
		sg.withdrawCredit(c)
	}
	for p != nil && len(runs) > 0 && p.left > 0 && !sg.readFailed {
		var part []sharegroup.Run
		part, runs = s.read(sg, c, runs, deliverBytes, now)
		batch, n := s.batch, 0
		if len(batch) > 0 && s.hasLease() {
			sg.setDeliveryCounts(batch)
			n = p.Take(batch)
		}
		if n > 0 {
			p.left, p.taken = max(0, p.left-n), true
			s.batch = batch[:n]
			s.delivered(sg, c)
			s.atNextTick(sg, expireLocks)
		}

		if n < len(batch) {
			s.batch = batch[n:]
			s.settleRuns(sg, c, s.unread(part), sharegroup.Cancel, now)
			p.left = 0
			sg.withdrawCredit(c)
			s.queue(sg)
		}
		s.batch = batch
	}

	if len(runs) > 0 {
		s.settleRuns(sg, c, runs, sharegroup.Cancel, now)
		sg.withdrawCredit(c)
		s.queue(sg)
	}
}

// setDeliveryCounts derives delivery counts from the failure counts, if the group keeps them. The delivery limit applies
// to the failure counts: they survive a failover and exclude deliveries that were canceled before they reached a client.
func (sg *shareGroup) setDeliveryCounts(batch []kernel.Delivery) {
	if sg.policy.CountsFailures() {
		for i := range batch {
			batch[i].Acquired = batch[i].Failed + 1
		}
	}
}

// expireLocks releases the records whose locks have expired. It repeats while the group has locks.
func (s *shard) expireLocks(sg *shareGroup) {
	if sg.group == nil {
		return
	}

	if sg.group.Expire(s.clock.mono()) > 0 {
		s.queue(sg)
	}
	if _, locked := sg.group.NextDeadline(); locked {
		s.atNextTick(sg, expireLocks)
	}
}

// Held returns the number of records that the consumer has not settled. It waits for the
// shard.
func (c *Consumer) Held() (n int) {
	c.shard.call(func() {
		if c.shard.checkConsumer(c) == nil {
			n = c.share.group.Held(c.id)
		}
	})
	return n
}

// Acknowledge applies acks, sets their Stale fields and returns the number of accepted and rejected records. It waits
// for the shard, but not for the commit: wait does that. A rejected record with a dead letter is archived later, once
// the dead letter is committed.
func (c *Consumer) Acknowledge(acks []kernel.Ack) (settled int, wait func(context.Context) error, err error) {
	var committed <-chan fsm.CommandResult
	err = errStopped
	c.shard.call(func() { settled, committed, err = c.shard.acknowledge(c, acks) })
	return settled, func(ctx context.Context) error {
		if committed == nil {
			return nil
		}
		_, err := result(ctx, committed)
		return err
	}, err
}

func (s *shard) acknowledge(c *Consumer, acks []kernel.Ack) (settled int, committed <-chan fsm.CommandResult, err error) {
	if err := s.checkConsumer(c); err != nil {
		return 0, nil, err
	}

	sg := c.share
	now := s.clock.mono()
	changed := false
	for i := range acks {
		a := &acks[i]
		w := sg.window(a.Partition)
		if w == nil {
			a.Stale = true
			continue
		}

		// As in Kafka, records below the ack floor are ignored without an error.
		first := max(a.First, w.AckFloor())
		if first > a.Last {
			continue
		}

		res, _ := w.Settle(sharegroup.Ack{Consumer: c.id, First: first, Last: a.Last, Outcome: outcomes[a.Outcome]}, now)
		a.Stale = int64(res.Records) <= a.Last-first
		changed = changed || res.Ticket != 0
		if res.Records > 0 {
			c.countOutcome(a)
		}
		if a.Outcome.IsFinal() {
			settled += res.Records
			s.countSettled(sg, res.Records, a.Outcome == kernel.Accept)
		}
	}

	s.queue(sg)
	if changed {
		s.collect() // the barrier is ordered after the settlements
		committed, err = s.prop.commandIn(s.term, fsm.BarrierCommand())
	}
	return settled, committed, err
}
