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
	// partial means that it excludes some partitions. Credit applies to all of them, so
	// such a fetch has none and acquires from each partition after the other consumers.
	partial bool
}

// StartFetch starts a fetch without blocking. The previous one must have ended.
func (m *Consumer) StartFetch(f *kernel.Fetch) {
	if !m.shard.ask(func() { m.shard.startFetch(m, f) }) {
		f.Done(errStopped)
	}
}

// StopFetch ends the pending fetch, if any, without blocking. The caller must still wait
// for Fetch.Done.
func (m *Consumer) StopFetch() {
	m.shard.ask(func() { m.shard.endFetch(m, nil) }) // a stopping shard ends all fetches
}

func (s *shard) startFetch(m *Consumer, f *kernel.Fetch) {
	if err := s.checkConsumer(m); err != nil {
		f.Done(err)
		return
	}
	sh := m.share
	p := &pendingFetch{Fetch: f, left: max(0, min(f.MaxRecords, f.MaxHeld-sh.group.Held(m.id)))}
	p.partial = slices.ContainsFunc(sh.windows, func(w *window) bool { return !p.reads(w) })
	m.fetching = p
	sh.fetchers = append(sh.fetchers, m)
	sh.group.SetLock(m.id, int64(f.Lock))
	sh.group.BeginFetch(m.id)
	if !p.partial {
		sh.group.Grant(m.id, p.left) //nolint:errcheck // it is a consumer
	}
	// Deliver now, because the StopFetch of a fetch without a wait is the next event.
	if !sh.stalled && s.hasLease() {
		s.pump(sh, s.clock.mono())
	} else {
		s.queue(sh)
	}
}

func (p *pendingFetch) reads(w *window) bool {
	_, ok := slices.BinarySearch(p.Partitions, w.part.Index)
	return ok
}

// endFetch completes the consumer's pending fetch, if it has one.
func (s *shard) endFetch(m *Consumer, err error) {
	p, sh := m.fetching, m.share
	if p == nil {
		return
	}
	m.fetching = nil
	sh.fetchers = slices.DeleteFunc(sh.fetchers, func(o *Consumer) bool { return o == m })
	sh.withdrawCredit(m)
	p.Done(err)
}

// endFetches completes all pending fetches of a group.
func (s *shard) endFetches(sh *shareGroup, err error) {
	for len(sh.fetchers) > 0 {
		s.endFetch(sh.fetchers[len(sh.fetchers)-1], err)
	}
}

func (sh *shareGroup) withdrawCredit(m *Consumer) {
	sh.group.Grant(m.id, -sh.group.Credit(m.id)) //nolint:errcheck // fails only if it has left
}

// serveFetches runs after each dispatch round and completes the fetches that are done.
// more means that another round follows at once.
func (s *shard) serveFetches(sh *shareGroup, more bool, now int64) {
	for i := len(sh.fetchers) - 1; i >= 0; i-- { // endFetch removes the current one
		m := sh.fetchers[i]
		p := m.fetching
		if p.partial {
			s.acquirePartial(sh, m, now)
		}
		if p.taken && (p.left == 0 || !more || p.partial) {
			s.endFetch(m, nil)
		}
	}
}

// acquirePartial serves a fetch that excludes some partitions, starting at a different
// one each time.
func (s *shard) acquirePartial(sh *shareGroup, m *Consumer, now int64) {
	p := m.fetching
	m.firstWindow++
	for i := range sh.windows {
		w := sh.windows[(m.firstWindow+i)%len(sh.windows)]
		if p.left == 0 || !p.reads(w) {
			continue
		}
		if runs, _ := sh.group.AcquireFrom(m.id, w.part.Index, p.left, now); len(runs) > 0 {
			s.deliverFetched(sh, m, runs, now)
			sh.withdrawCredit(m) // missing and expired records are refunded as credit
			s.queue(sh)
		}
	}
}

// deliverFetched reads assigned records and offers them to the pending fetch.
func (s *shard) deliverFetched(sh *shareGroup, m *Consumer, runs []sharegroup.Run, now int64) {
	p := m.fetching
	if p == nil { // a record that it held was found missing, which refunds credit
		sh.withdrawCredit(m)
	}
	for p != nil && len(runs) > 0 && p.left > 0 && !(sh.stalled && sh.blocked) {
		var part []sharegroup.Run
		part, runs = s.read(sh, m, runs, deliverBytes, now)
		batch, n := s.batch, 0
		if len(batch) > 0 && s.hasLease() {
			sh.setDeliveryCounts(batch)
			n = p.Take(batch)
		}
		if n > 0 {
			p.left, p.taken = max(0, p.left-n), true
			s.batch = batch[:n]
			s.delivered(sh, m, nil, now)
			s.watchLocks(sh)
		}
		if n < len(batch) {
			s.batch = batch[n:]
			s.settleRuns(sh, m, s.unread(part), sharegroup.Cancel, now)
			p.left = 0
			sh.withdrawCredit(m)
			s.queue(sh)
		}
		s.batch = batch
	}
	if len(runs) > 0 {
		s.settleRuns(sh, m, runs, sharegroup.Cancel, now)
		sh.withdrawCredit(m)
		s.queue(sh)
	}
}

// setDeliveryCounts derives delivery counts from the failure counts, if the group keeps
// them. Those are what the delivery limit applies to: they survive a failover and
// exclude deliveries that were canceled before they reached a client.
func (sh *shareGroup) setDeliveryCounts(batch []kernel.Delivery) {
	if sh.policy.CountsFailures() {
		for i := range batch {
			batch[i].Acquired = batch[i].Failed + 1
		}
	}
}

// watchLocks tracks a group that has records with a lock timeout.
func (s *shard) watchLocks(sh *shareGroup) {
	if !sh.locksWatched {
		sh.locksWatched = true
		s.locked = append(s.locked, sh)
	}
}

// expireLocks releases the records whose locks have expired. It runs once per tick.
func (s *shard) expireLocks() {
	now := s.clock.mono()
	s.locked = slices.DeleteFunc(s.locked, func(sh *shareGroup) bool {
		sh.locksWatched = false
		if sh.group != nil {
			if sh.group.Expire(now) > 0 {
				s.queue(sh)
			}
			_, sh.locksWatched = sh.group.NextDeadline()
		}
		return !sh.locksWatched
	})
}

// Held returns the number of records that the consumer has not settled. It waits for the
// shard.
func (m *Consumer) Held() (n int) {
	m.shard.call(func() {
		if m.shard.checkConsumer(m) == nil {
			n = m.share.group.Held(m.id)
		}
	})
	return n
}

// Acknowledge applies acks, sets their Stale fields and returns the number of accepted
// and rejected records. It waits for the shard, but not for the commit: wait does that.
// A rejected record with a dead letter is archived later, once that is committed.
func (m *Consumer) Acknowledge(acks []kernel.Ack) (settled int, wait func(context.Context) error, err error) {
	var committed <-chan fsm.CommandResult
	err = errStopped
	m.shard.call(func() { settled, committed, err = m.shard.acknowledge(m, acks) })
	return settled, func(ctx context.Context) error {
		if committed == nil {
			return nil
		}
		_, err := result(ctx, committed)
		return err
	}, err
}

func (s *shard) acknowledge(m *Consumer, acks []kernel.Ack) (settled int, committed <-chan fsm.CommandResult, err error) {
	if err := s.checkConsumer(m); err != nil {
		return 0, nil, err
	}
	sh := m.share
	now := s.clock.mono()
	changed := false
	for i := range acks {
		a := &acks[i]
		w := sh.window(a.Partition)
		if w == nil {
			a.Stale = true
			continue
		}
		// As in Kafka, records below the ack floor are ignored without an error.
		first := max(a.First, w.AckFloor())
		if first > a.Last {
			continue
		}
		res, _ := w.Settle(sharegroup.Ack{Consumer: m.id, First: first, Last: a.Last, Outcome: outcomes[a.Outcome]}, now)
		a.Stale = int64(res.Records) <= a.Last-first
		changed = changed || res.Ticket != 0
		if a.Outcome == kernel.Accept || a.Outcome == kernel.Reject {
			settled += res.Records
		}
	}
	sh.stat.settled.Add(uint64(settled))
	s.metrics.Settled.Add(uint64(settled))
	s.queue(sh)
	if changed {
		s.collect() // the barrier is ordered after the settlements
		committed, err = s.prop.commandIn(s.term, fsm.BarrierCommand())
	}
	return settled, committed, err
}
