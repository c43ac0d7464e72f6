package store

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
)

// do logs a command and waits for its result; see changes for the topics argument. If
// ctx ends, the outcome is unknown. Every command may be retried.
func (rep *Replica) do(ctx context.Context, body []byte, topics ...kernel.TopicID) (fsm.CommandResult, error) {
	ch, err := rep.prop.command(body, topics...)
	if err != nil {
		return fsm.CommandResult{}, err
	}
	return result(ctx, ch)
}

// result waits for the result of a command.
func result(ctx context.Context, ch <-chan fsm.CommandResult) (fsm.CommandResult, error) {
	select {
	case res := <-ch:
		return res, res.Err
	case <-ctx.Done():
		return fsm.CommandResult{}, kernel.NewError(kernel.CodeUnknown,
			"stopped waiting for the commit; the outcome is unknown: %v", ctx.Err())
	}
}

// SyncAcks waits until the consumer's earlier settlements are committed. A rejected record
// that needs a dead letter is not waited for. If the consumer's term has ended, it returns
// CodeUnavailable, because the settlements may have been dropped.
func (rep *Replica) SyncAcks(ctx context.Context, c *Consumer) error {
	var committed <-chan fsm.CommandResult
	err := error(errStopped)
	s := c.shard
	s.call(func() {
		switch {
		case c.share.gone:
			err = nil // nothing can be redelivered
		case c.share.consumers[c.id] != c:
			err = errNotLeading
		default:
			s.collect()
			committed, err = s.prop.commandIn(s.term, fsm.BarrierCommand())
		}
	})

	if committed != nil {
		_, err = result(ctx, committed)
	}
	return err
}

// SyncAllAcks waits until all earlier settlements of all consumers are committed. It fails if term
// has ended. As with SyncAcks, dead letters are not waited for.
func (rep *Replica) SyncAllAcks(ctx context.Context, term uint64) error {
	for _, s := range rep.shards {
		s.call(s.collect)
	}
	committed, err := rep.prop.commandIn(term, fsm.BarrierCommand())
	if err == nil {
		_, err = result(ctx, committed)
	}
	return err
}

// Ends returns the end offset of each partition of a topic. The map is empty if the replica does not have the topic.
func (rep *Replica) Ends(id kernel.TopicID) map[PartitionID]int64 {
	ends := make(map[PartitionID]int64)
	for _, p := range rep.partitions(id) {
		ends[p.ID] = p.Log.End()
	}
	return ends
}

// Length returns the number of offsets that the partitions of a topic retain; see Partition.Messages.
func (rep *Replica) Length(id kernel.TopicID) (n int64) {
	for _, p := range rep.partitions(id) {
		n += (&Partition{partitionOf(p)}).Messages(0)
	}
	return n
}

func (rep *Replica) partitions(id kernel.TopicID) []*fsm.Partition {
	t := rep.fsm.Topic(id)
	if t == nil {
		return nil
	}
	return rep.fsm.PartitionsOf(t)
}

// ErrOverLimit is the result of a purge that would take more records than it may.
var ErrOverLimit = &kernel.Error{Code: kernel.CodePrecondition, Detail: "the queue has more messages than may be discarded"}

// PurgeBelow archives a group's records below the given offsets that no consumer holds, including those whose dead letters
// wait, and returns their number. Nothing is dead-lettered. If the number would exceed most, it changes nothing and returns
// ErrOverLimit. Other errors: CodeNotFound, and CodeUnavailable while a new leader does not know which records are in flight.
func (rep *Replica) PurgeBelow(ctx context.Context, id ShareGroupID, below map[PartitionID]int64, most int64) (int64, error) {
	sg := rep.shareGroup(id)
	if sg == nil {
		return 0, fsm.ShareGroupNotFound(id)
	}

	var n int64
	var settling bool // possibly from an earlier purge that was not awaited
	err := error(errStopped)
	s := sg.topic.shard
	s.call(func() {
		if n, err = s.purgeBelow(sg, below, most); err != nil {
			return
		}
		for _, w := range sg.windows {
			settling = settling || (w.AckFloor() < below[w.part.ID] && w.Settling() > 0)
		}
	})

	if err != nil || (n == 0 && !settling) {
		return 0, err
	}
	if _, err := rep.do(ctx, fsm.BarrierCommand()); err != nil { // ordered after the settlements
		return 0, err
	}
	return n, nil
}

func (s *shard) purgeBelow(sg *shareGroup, below map[PartitionID]int64, most int64) (n int64, err error) {
	if sg.gone {
		return 0, fsm.ShareGroupNotFound(sg.ID)
	}
	if s.term == 0 {
		return 0, errNotLeading
	}

	behind := false
	for _, w := range sg.windows {
		behind = behind || w.AckFloor() < below[w.part.ID]
	}
	if !behind {
		return 0, nil
	}

	s.activate(sg)
	if sg.withheld {
		return 0, errWithheld
	}

	sg.extend()
	if sg.counts().Waiting() > most && sg.purgeable(below) > most {
		return 0, ErrOverLimit
	}

	n = sg.purgeDeadLetters(below)
	for _, w := range sg.windows {
		n += w.PurgeBelow(below[w.part.ID])
	}
	sg.stat.retries.reset()

	s.queue(sg) // pending dead letters may have stopped its deliveries
	s.collect()
	return n, nil
}

// purgeable returns the number of records that purgeBelow would take.
func (sg *shareGroup) purgeable(below map[PartitionID]int64) (n int64) {
	for g := range sg.pendingDeadLetters {
		if sg.isPurgeable(g, below) {
			n++
		}
	}
	for _, w := range sg.windows {
		for sp := range w.QueuedFrom(0) {
			n += max(min(sp.Last+1, below[w.part.ID])-sp.First, 0)
		}
	}
	return n
}

// Progress is a share group's position in one partition.
type Progress struct {
	Partition  int32
	Start, End int64 // of the partition: the first readable offset, the last stable offset
	Floor      int64 // everything below is settled
	Unsettled  int64 // records not settled
	// WaitingEnd is the end of the log if messages wait behind an open transaction, and otherwise 0.
	WaitingEnd int64
}

// Progress asks the shard for a group's position in each partition. Errors:
// CodeNotFound.
func (rep *Replica) Progress(id ShareGroupID) ([]Progress, error) {
	sg := rep.shareGroup(id)
	if sg == nil {
		return nil, fsm.ShareGroupNotFound(id)
	}

	waiting := rep.fsm.Waiting(&sg.topic.Topic)
	var list []Progress
	err := error(fsm.ShareGroupNotFound(id))
	sg.topic.shard.call(func() {
		if sg.gone {
			return
		}
		err, list = nil, make([]Progress, 0, len(sg.windows))
		for _, w := range sg.windows {
			end := w.part.visibleEnd()
			list = append(list, Progress{
				Partition:  w.part.Index,
				Start:      w.part.Log.Start(),
				End:        end,
				Floor:      w.AckFloor(),
				Unsettled:  w.Unsettled(end),
				WaitingEnd: waiting[w.part.Index].End,
			})
		}
	})

	if err != nil {
		return nil, err
	}
	return list, nil
}
