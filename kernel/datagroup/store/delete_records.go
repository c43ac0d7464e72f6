package store

import (
	"context"
	"fmt"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
)

// deleteRecordsTries limits how often DeleteRecords proposes its trim. An attempt fails if
// acks or changes to the topic's groups are still in flight.
const deleteRecordsTries = 3

// DeleteRecords durably advances the start of a partition to offset, and returns the new
// start. A negative offset stands for the end. The start never moves back, nor past
// the records of an unfinished transaction. Errors:
// CodeNotFound, CodeOutOfRange (beyond the end), CodePrecondition (an owner group has not
// settled the records), CodeUnavailable.
func (rep *Replica) DeleteRecords(ctx context.Context, id PartitionID, offset int64) (start int64, err error) {
	part, err := rep.Partition(id)
	if err != nil {
		return 0, err
	}

	p, s := part.p, part.p.topic.shard
	if end := p.Log.End(); offset > end {
		return 0, kernel.Errorf(kernel.CodeOutOfRange, "partition", fmt.Sprint(p.Index), "offset %d is beyond the end, %d",
			offset, end)
	} else if offset < 0 {
		offset = end
	}

	offset = min(offset, p.Needed())
	for try := 0; p.Log.Start() < offset; try++ {
		if try == deleteRecordsTries {
			return 0, err
		}
		err = errStopped
		s.call(func() { err = s.deleteRecords(p, offset) })
		if _, failed := rep.do(ctx, fsm.BarrierCommand()); failed != nil { // ordered after the trim and pending acks
			return 0, failed
		}
		if err == nil {
			err = kernel.Errorf(kernel.CodeUnavailable, "partition",
				fmt.Sprint(p.Index), "the topic's groups are being changed; try again")
		}
	}

	return p.Log.Start(), nil
}

// deleteRecords proposes a trim to offset if all owner groups have settled the records.
func (s *shard) deleteRecords(p *partition, offset int64) error {
	if s.term == 0 {
		return errNotLeading
	}
	if _, owned := s.floors(p); owned < offset {
		s.collect() // propose pending acks, which may allow the next attempt
		return kernel.Errorf(kernel.CodePrecondition, "partition", fmt.Sprint(p.Index),
			"a queue or durable subscription has not acknowledged offset %d; consume or purge it first", owned)
	}
	p.trim.asked, p.trim.askedAt = max(p.trim.asked, offset), s.ticks
	s.cuts = append(s.cuts, trimRequest{p, offset})
	s.commitTrims()
	return nil
}
