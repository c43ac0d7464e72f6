package store

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
)

var errChanging = &kernel.Error{Code: kernel.CodePrecondition, Detail: "the topic's groups are being changed; try again"}

// markTries bounds how often MarkIfEmpty starts again because records arrived and were
// settled in the meantime.
const markTries = 16

// Mark sets flags on a share group. Errors: CodeNotFound.
func (rep *Replica) Mark(ctx context.Context, id ShareGroupID, mark Mark) error {
	_, err := rep.do(ctx, fsm.MarkCommand(id, mark, nil))
	return err
}

// SetLastConsumer replaces ShareGroupInfo.LastConsumer. consumer must not be 0. Errors: CodeNotFound,
// and CodeUnavailable if this node does not lead in term.
func (rep *Replica) SetLastConsumer(ctx context.Context, term uint64, id ShareGroupID, consumer uint64) error {
	committed, err := rep.prop.commandIn(term, fsm.LastConsumerCommand(id, consumer))
	if err != nil {
		return err
	}
	_, err = result(ctx, committed)
	return err
}

// MarkIfEmpty sets flags as Mark does if the share group has no ready or in-flight records, and otherwise returns
// CodePrecondition. The check is repeated when the command applies, so concurrent publishes are seen.
func (rep *Replica) MarkIfEmpty(ctx context.Context, id ShareGroupID, mark Mark) error {
	return rep.markIfEmpty(ctx, id, mark, false)
}

// MarkIfDelivered is like MarkIfEmpty, but disregards the records that consumers hold. Records that wait for a retry or
// to be dead-lettered still make the group non-empty.
func (rep *Replica) MarkIfDelivered(ctx context.Context, id ShareGroupID, mark Mark) error {
	return rep.markIfEmpty(ctx, id, mark, true)
}

func (rep *Replica) markIfEmpty(ctx context.Context, id ShareGroupID, mark Mark, ignoreUnacked bool) error {
	for range markTries {
		sg := rep.shareGroup(id)
		if sg == nil {
			return fsm.ShareGroupNotFound(id)
		}

		var done <-chan fsm.CommandResult
		err := error(errStopped)
		sg.topic.shard.call(func() { done, err = sg.topic.shard.markIfEmpty(sg, mark, ignoreUnacked) })

		switch err {
		case nil:
			if _, err = result(ctx, done); kernel.CodeOf(err) != kernel.CodePrecondition {
				return err
			}
		case errChanging: // a rewind may be in flight
			if _, err = rep.do(ctx, fsm.BarrierCommand()); err != nil {
				return err
			}
		default:
			return err
		}
	}
	return fsm.ErrNotEmpty
}

// markIfEmpty proposes the mark if the group is empty and returns the result channel.
func (s *shard) markIfEmpty(sg *shareGroup, mark Mark, ignoreUnacked bool) (<-chan fsm.CommandResult, error) {
	ends, empty := sg.emptyAt(ignoreUnacked)
	if !empty {
		return nil, fsm.ErrNotEmpty
	}
	return s.prop.unlessChanging(0, fsm.MarkCommand(sg.ID, mark, ends), sg.topic.ID)
}

// emptyAt returns the end offsets at which the group is empty. It runs on the shard.
func (sg *shareGroup) emptyAt(ignoreUnacked bool) ([]fsm.PartitionEnd, bool) {
	if sg.gone {
		return nil, false
	}
	sg.extend()
	sg.publish()
	ends := make([]fsm.PartitionEnd, len(sg.windows))
	for i, w := range sg.windows {
		ends[i] = fsm.PartitionEnd{Partition: w.part.ID, Offset: w.known}
	}

	unsettled := sg.stat.ready.Load() + sg.stat.held.Load()
	if ignoreUnacked && sg.group != nil {
		unsettled -= int64(sg.group.InFlight())
	}
	return ends, unsettled == 0
}
