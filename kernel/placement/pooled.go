package placement

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
)

// A consumer with a shared prefetch keeps its credit here, not in the share group.
// Before each dispatch round the available units are lent to the group, and unused ones
// are returned right after. Only the shard touches this state.

// prefetchState is a consumer's shared prefetch state.
type prefetchState struct {
	units     *kernel.SharedPrefetch // nil = none
	remaining int                    // unused credit
	lent      int                    // credit lent to the group for this round
	got       int                    // deliveries in this round
	canceled  int                    // deliveries canceled by withdrawn credit
}

// Wake implements kernel.PoolMember.
func (m *Consumer) Wake() {
	m.mu.Lock()
	enlist := !m.queued
	m.queued = true
	m.mu.Unlock()
	if enlist {
		m.shard.enlist(m)
	}
}

// SetSharedPrefetch adds the consumer to a shared limit, unless it has one. held returns
// its unacked count and is called while delivery is paused. It waits for the shard.
func (m *Consumer) SetSharedPrefetch(pool *kernel.SharedPrefetch, held func() int) {
	m.shard.call(func() {
		sh := m.share
		if m.units != nil || sh.gone || sh.consumers[m.id] != m {
			return
		}
		m.remaining = sh.group.Credit(m.id)
		sh.group.Grant(m.id, -m.remaining) //nolint:errcheck // it is a member
		m.shard.joinPrefetch(m, pool)
		pool.Add(held())
		m.shard.queue(sh)
	})
}

// joinPrefetch registers the consumer's shared prefetch, if any.
func (s *shard) joinPrefetch(m *Consumer, pool *kernel.SharedPrefetch) {
	if pool != nil {
		m.units = pool
		m.share.prefetchers = append(m.share.prefetchers, m)
	}
}

// credited accounts for granted or withdrawn credit. A woken consumer that cannot be
// served yields to the others.
func (s *shard) credited(m *Consumer, credit int) {
	sh := m.share
	if m.remaining += credit; m.remaining < 0 {
		m.addDebt(-m.remaining)
		m.remaining = 0
	}
	if s.queue(sh); !sh.queued {
		m.units.Forget(m)
	}
}

// lend grants the group the available units, shared evenly among its consumers.
func (s *shard) lend(sh *shareGroup) {
	if len(sh.prefetchers) == 0 {
		return
	}
	first := sh.prefetchers[0]
	copy(sh.prefetchers, sh.prefetchers[1:])
	sh.prefetchers[len(sh.prefetchers)-1] = first
	ready := int(min(sh.group.Ready(), pumpBudget))
	each := (ready + len(sh.prefetchers) - 1) / len(sh.prefetchers)
	for _, m := range sh.prefetchers {
		m.got, m.canceled = 0, 0
		m.lent = m.units.Take(m, min(m.remaining, each))
		if m.lent > 0 {
			sh.group.Grant(m.id, m.lent) //nolint:errcheck // it is a member
		}
	}
}

// repay returns unused units and queues consumers that need more.
func (s *shard) repay(sh *shareGroup) {
	for _, m := range sh.prefetchers {
		if left := sh.group.Credit(m.id); left > 0 {
			sh.group.Grant(m.id, -left) //nolint:errcheck // it is a member
		}
		m.remaining -= m.got + m.canceled
		more := m.lent > 0 && m.got == m.lent && m.remaining > 0 && sh.group.Ready() > 0
		if m.lent > m.got && sh.reserving() {
			m.units.Defer(m) // its records only await a commit
		}
		m.units.Return(m, m.lent-m.got, more)
		m.lent = 0
	}
}

// leavePrefetch removes an ended consumer from the wait queue.
func (s *shard) leavePrefetch(m *Consumer) {
	if m.units == nil {
		return
	}
	sh := m.share
	sh.prefetchers = slices.DeleteFunc(sh.prefetchers, func(o *Consumer) bool { return o == m })
	m.units.Forget(m)
}
