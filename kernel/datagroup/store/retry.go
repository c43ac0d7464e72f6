package store

import (
	"context"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/sharegroup"
)

// A share group with delayed records has one entry in the shard's dueHeap, which it shares with
// message TTLs.

// retryBudget is how many delayed records of a window become available in one step.
const retryBudget = 4096

func retryPolicy(r kernel.DelayedRetry) sharegroup.RetryPolicy {
	return sharegroup.RetryPolicy{
		Returned:   r.Returned,
		Failed:     r.Failed,
		Min:        r.Min.Milliseconds(),
		Max:        r.Max.Milliseconds(),
		Multiplier: r.Multiplier,
	}
}

// mayDelay reports whether the group can have delayed records. They remain after their policy is removed, and a
// consumer or the default delivery limit can delay a record without a policy.
func (sg *shareGroup) mayDelay() bool {
	return sg.policy.Retry.Enabled() || slices.ContainsFunc(sg.windows, func(w *window) bool {
		return w.HasRetries() || w.Delayed() > 0
	})
}

// releaseRetries makes the delayed records that are due available. It must not be called from collect.
func (s *shard) releaseRetries(sg *shareGroup) {
	if sg.group != nil && sg.group.Delayed() > 0 && sg.group.ReleaseDue(s.clock.wall(), retryBudget) > 0 {
		s.queue(sg)
	}
}

// nextRetry returns the time at which releaseRetries has work, or never.
func (sg *shareGroup) nextRetry() int64 {
	if due, ok := sg.group.NextRetry(); ok {
		return due
	}
	return never
}

// EndDelays durably makes all records of a group due that wait for a retry, and returns their number. It also lets
// each client hold any number of kept records, until the next failure. It needs cluster version 2. Errors are those of Withdraw.
func (rep *Replica) EndDelays(ctx context.Context, id ShareGroupID) (n int64, err error) {
	err = rep.settleDurably(ctx, id, func(s *shard, sg *shareGroup) {
		for _, w := range sg.windows {
			n += w.EndDelays()
		}
		sg.group.LiftAllowances()
		s.queue(sg)
	})
	return n, err
}
