package store

import (
	"context"
	"errors"
	"strconv"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
)

type (
	// Copy is a range of records that is migrated from another broker's partition. The records keep their offsets.
	Copy = fsm.Copy
	// CopyPosition is how far a partition is copied.
	CopyPosition = fsm.CopyPosition
)

// CopyPosition returns how far a partition is copied.
func (rep *Replica) CopyPosition(p *Partition) CopyPosition {
	return rep.fsm.CopyPosition(&p.p.Partition)
}

// Copy durably appends a range as the leader of term. It has no effect unless the partition ends at c.From and holds
// only copied records; see CopyPosition. The caller has checked the records of the batches.
//
// Copy also asks for the deletion of the records below c.Start that no owner group needs, and does not
// wait for that. An empty range does only that. Errors: CodeInvalid, CodeTooLarge, and those of Append.
func (rep *Replica) Copy(ctx context.Context, term uint64, p *Partition, c *Copy) error {
	if c.To > c.From {
		if err := rep.appendCopy(ctx, term, p, c); err != nil {
			return err
		}
	}
	if c.Start <= p.p.Log.Start() {
		return nil
	}

	s, start := p.p.topic.shard, min(c.Start, p.p.CopiedEnd())
	s.ask(func() {
		if s.term == term && len(p.p.topic.state.parts) > 0 {
			_, owned := s.floors(p.p)
			s.trim(p.p, min(start, owned))
		}
	})
	return nil
}

func (rep *Replica) appendCopy(ctx context.Context, term uint64, p *Partition, c *Copy) error {
	if len(c.Batches) > rep.limits.RecordBytes {
		return tooLarge(len(c.Batches), rep.limits.RecordBytes)
	}
	command, err := fsm.CopyCommand(p.ID(), c, rep.clock.wall())
	if err != nil {
		return kernel.Errorf(kernel.CodeInvalid, "partition", strconv.Itoa(int(p.Index())), "offsets %d to %d: %v",
			c.From, c.To, err)
	}

	err = rep.Wait(ctx.Done())
	for errors.Is(err, errBusy) {
		err = rep.Wait(ctx.Done())
	}
	if err != nil {
		return err
	}

	rep.prop.mu.Lock()
	err = rep.prop.admit(false)
	rep.prop.mu.Unlock()
	if err != nil {
		return err
	}

	applied, err := rep.prop.commandIn(term, command)
	if err == nil {
		_, err = result(ctx, applied)
	}
	return err
}

// skipCopiedGaps archives the gaps of a copy from the first unread offset on, so that they do not expire one by one as
// if they were records. It returns the offset, at most below, up to which no gap is left.
func (s *shard) skipCopiedGaps(sg *shareGroup, w *window, head, below int64) int64 {
	next := max(head, w.Unread())
	if next >= w.part.CopiedEnd() {
		return below
	}
	if w.peekCursor == nil {
		w.peekCursor = w.part.Log.Cursor()
	}

	w.peekCursor.SeekTo(next)
	for range expireSteps {
		if next >= min(below, w.known) {
			break
		}
		v, err := w.peekCursor.Next()
		if err != nil { // unreadable records expire too
			return below
		}

		end := w.known
		if v != nil {
			end = min(v.Offset, end)
		}
		if end > next {
			s.skipGap(sg, w, next, end-1)
		}
		next = min(end+1, w.known)
	}
	return min(next, below)
}
