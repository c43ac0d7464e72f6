package store

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
)

// Available reports for each record whether it waits for a consumer of the group. With onlyKept, it must
// also be among Obstacles.Kept. Errors: CodeNotFound, and CodeUnavailable while a new leader does not know which records are in flight.
func (rep *Replica) Available(id ShareGroupID, records []kernel.RecordID, onlyKept bool) ([]bool, error) {
	available := make([]bool, len(records))
	return available, rep.withLeadingGroup(id, func(_ *shard, sg *shareGroup) {
		for i, r := range records {
			w := sg.window(r.Partition)
			available[i] = w != nil && w.IsAvailable(r.Offset) && (!onlyKept || w.IsKept(r.Offset))
		}
	})
}

// Withdraw durably settles those of the records that are available, without delivering them. It
// does not change the other records, their delivery counts or their redelivered flags. Errors are
// those of Available, and CodeUnknown.
func (rep *Replica) Withdraw(ctx context.Context, id ShareGroupID, records []kernel.RecordID) error {
	return rep.settleDurably(ctx, id, func(_ *shard, sg *shareGroup) {
		for _, r := range records {
			if w := sg.window(r.Partition); w != nil {
				w.Withdraw(r.Offset)
			}
		}
	})
}

// settleDurably calls fn as withLeadingGroup does, and waits until the settlements that it has caused are committed.
func (rep *Replica) settleDurably(ctx context.Context, id ShareGroupID, fn func(*shard, *shareGroup)) error {
	var committed <-chan fsm.CommandResult
	var refused error
	err := rep.withLeadingGroup(id, func(s *shard, sg *shareGroup) {
		fn(s, sg)
		s.markChanged(sg)
		s.collect()
		committed, refused = s.prop.commandIn(s.term, fsm.BarrierCommand())
	})
	if err != nil {
		return err
	}

	if refused != nil {
		return refused
	}
	_, err = result(ctx, committed)
	return err
}

// withLeadingGroup calls fn on a group's shard, when its windows lead and reach the end of the log.
func (rep *Replica) withLeadingGroup(id ShareGroupID, fn func(*shard, *shareGroup)) error {
	sg := rep.shareGroup(id)
	if sg == nil {
		return fsm.ShareGroupNotFound(id)
	}

	err := error(errStopped)
	s := sg.topic.shard
	s.call(func() {
		switch {
		case sg.gone:
			err = fsm.ShareGroupNotFound(id)
			return
		case s.term == 0:
			err = errNotLeading
			return
		}

		s.activate(sg)
		if sg.withheld {
			err = errWithheld
			return
		}

		sg.extend()
		fn(s, sg)
		err = nil
	})
	return err
}
