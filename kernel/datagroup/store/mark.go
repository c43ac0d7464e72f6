package store

import (
	"context"
	"math"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/kernel/rules/messagestate"
)

var errChanging = &kernel.Error{Code: kernel.CodePrecondition, Detail: "the topic's groups are being changed; try again"}

// markTries bounds how often MarkIfAtMost starts again because records have arrived in the meantime.
const markTries = 16

// Mark sets flags on a share group. Errors: CodeNotFound.
func (rep *Replica) Mark(ctx context.Context, id ShareGroupID, mark Mark) error {
	_, err := rep.do(ctx, fsm.MarkCommand(id, mark, nil, 0))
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

// CountLimit is the most messages that a share group may have. A negative limit does not apply.
type CountLimit struct {
	Total, Waiting int64 // see messagestate.Counts
	// MayGrow lets records arrive while the mark is being committed, as far as the limits allow. It needs cluster version 3.
	// Without it, the mark fails if the topic never pauses for the length of a commit.
	MayGrow bool
}

// spare returns how many more messages the limit allows. The result is negative if counts exceed it.
func (l CountLimit) spare(counts messagestate.Counts) int64 {
	spare := int64(math.MaxInt64)
	if l.Total >= 0 {
		spare = l.Total - counts.Total()
	}
	if l.Waiting >= 0 {
		spare = min(spare, l.Waiting-counts.Waiting())
	}
	return spare
}

// Allows reports whether counts are within the limit.
func (l CountLimit) Allows(counts messagestate.Counts) bool { return l.spare(counts) >= 0 }

// markAttempt is one try to set a mark under a CountLimit.
type markAttempt struct {
	mark  Mark
	limit CountLimit
	// ends are the ends of the log at a time before counts.BehindTransaction was counted.
	ends   map[PartitionID]int64
	counts messagestate.Counts
}

// MarkIfAtMost sets flags as Mark does if the share group has no more messages than limit, and otherwise returns
// CodePrecondition. The check is completed when the command applies, so the returned counts cover every earlier publish.
// A limit of 0 also refuses while a transaction is open.
func (rep *Replica) MarkIfAtMost(ctx context.Context, id ShareGroupID, mark Mark, limit CountLimit) (messagestate.Counts, error) {
	for range markTries {
		sg := rep.shareGroup(id)
		if sg == nil {
			return messagestate.Counts{}, fsm.ShareGroupNotFound(id)
		}

		a := markAttempt{mark: mark, limit: limit, ends: rep.Ends(sg.topic.ID)}
		a.counts.BehindTransaction = rep.BehindTransactions(sg.topic.ID)

		var done <-chan fsm.CommandResult
		err := error(errStopped)
		sg.topic.shard.call(func() { done, err = sg.topic.shard.proposeMark(sg, &a) })

		switch err {
		case nil:
			if res, err := result(ctx, done); kernel.CodeOf(err) != kernel.CodePrecondition {
				a.counts.Ready += res.Growth
				return a.counts, err
			}
		case errChanging: // a rewind may be in flight
			if _, err = rep.do(ctx, fsm.BarrierCommand()); err != nil {
				return a.counts, err
			}
		default:
			return a.counts, err
		}
	}
	return messagestate.Counts{}, fsm.ErrNotEmpty
}

// proposeMark completes a.counts. If they are within the limit, it proposes the mark and returns the result channel.
func (s *shard) proposeMark(sg *shareGroup, a *markAttempt) (<-chan fsm.CommandResult, error) {
	if sg.gone {
		return nil, fsm.ShareGroupNotFound(sg.ID)
	}

	sg.extend()
	behind := a.counts.BehindTransaction
	a.counts = sg.counts()
	a.counts.BehindTransaction = behind
	spare := a.limit.spare(a.counts)
	if spare < 0 {
		return nil, fsm.ErrNotEmpty
	}
	if !a.limit.MayGrow {
		spare = 0
	}

	ends := make([]fsm.PartitionEnd, len(sg.windows))
	for i, w := range sg.windows {
		counted := w.known
		if a.limit.Total != 0 && a.limit.Waiting != 0 {
			counted = max(counted, a.ends[w.part.ID])
		}
		ends[i] = fsm.PartitionEnd{Partition: w.part.ID, Offset: counted}
	}
	return s.prop.unlessChanging(0, fsm.MarkCommand(sg.ID, a.mark, ends, spare), sg.topic.ID)
}
