package store

import (
	"context"
	"maps"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/storage/log"
)

// retainPoll is how often Retain checks whether the pending compaction has finished.
const retainPoll = 20 * time.Millisecond

// Retain lets the store remove the records of a partition that are below end and in none of the
// live ranges, which must ascend without overlaps. The other records keep their offsets, and
// reads skip the gaps. Segment compaction then frees the disk space. The partition must have no
// share groups and no key compaction.
//
// Retain may leave such records in place: those that are not flushed, those in mostly live
// parts of the log, and those that it does not reach within about five seconds. The caller
// repeats the call from time to time, also with unchanged arguments. It reads from disk.
//
// Errors: CodeNotFound, CodeInvalid, CodeUnavailable if this node does not lead in term, and
// CodeUnknown as for every command.
func (rep *Replica) Retain(ctx context.Context, term uint64, id PartitionID, end int64, live []kernel.OffsetRange) error {
	part, err := rep.Partition(id)
	if err != nil || rep.compactor == nil {
		return err
	}

	policy := log.RetainPolicy{
		Limit:     end,
		Live:      make([]log.OffsetRange, len(live)),
		MinBytes:  rep.limits.FlushBytes / 256,
		StepBytes: 2 * rep.limits.FlushBytes,
	}
	last := int64(-1)
	for i, r := range live {
		if r.First <= last || r.Last < r.First {
			return kernel.NewError(kernel.CodeInvalid, "the live range %d to %d is empty or out of order", r.First, r.Last)
		}
		policy.Live[i] = log.OffsetRange(r)
		last = r.Last
	}

	return rep.compactor.retain(ctx, term, part.p, policy)
}

// retain proposes the steps that are due, one after the other, for up to compactBurst.
func (c *compactor) retain(ctx context.Context, term uint64, p *partition, policy log.RetainPolicy) error {
	c.retainMu.Lock()
	defer c.retainMu.Unlock()

	g := c.g
	burst, cancel := context.WithTimeout(ctx, compactBurst)
	defer cancel()

	for burst.Err() == nil {
		now := g.clock.mono()
		if term == 0 || g.leading.Load() != term {
			return errNotLeading
		}
		if g.snapshots.Full() || g.sent.Any() || c.failedRecently(p.ID, now) {
			return nil
		}

		policy.Now = time.Duration(now).Milliseconds()
		due, ok, err := c.retainer(p.ID).Next(p.Log, policy, burst.Err)
		free := g.disk.freeBytes.Load()
		if err != nil || !ok || due.Space/2 > max(free-g.disk.floor, free/4) {
			break
		}

		// If a compaction is pending, the step is chosen again from the runs that remain after it.
		if g.snapshots.ClaimMerge(g.clock.mono()) {
			if err := c.propose(ctx, term, due.CompactionStep); err != nil {
				g.snapshots.ReleaseMerge()
				return err
			}
		}
		for g.snapshots.MergePending(g.clock.mono()) && burst.Err() == nil {
			time.Sleep(retainPoll)
		}
	}
	return nil
}

// propose logs a step as the leader of term, and waits until it is applied.
func (c *compactor) propose(ctx context.Context, term uint64, step log.CompactionStep) error {
	applied, err := c.g.prop.commandIn(term, fsm.CompactCommand(step))
	if err == nil {
		_, err = result(ctx, applied)
	}
	return err
}

// retainer returns the Retainer of a partition. The caller holds retainMu.
func (c *compactor) retainer(id PartitionID) *log.Retainer {
	if rt := c.retainers[id]; rt != nil {
		return rt
	}
	if c.retainers == nil {
		c.retainers = make(map[PartitionID]*log.Retainer)
	}
	maps.DeleteFunc(c.retainers, func(id PartitionID, _ *log.Retainer) bool { return c.g.fsm.Partition(id) == nil })
	c.retainers[id] = new(log.Retainer)
	return c.retainers[id]
}
