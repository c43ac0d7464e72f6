package store

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// Partition reads one partition's log. Safe for concurrent use.
type Partition struct{ p *partition }

// PartitionOf opens a partition by its topic and its index in that topic. It works on any replica. Errors: CodeNotFound.
func (rep *Replica) PartitionOf(id kernel.TopicID, index int32) (*Partition, error) {
	if p := rep.fsm.PartitionOf(id, index); p != nil {
		return &Partition{partitionOf(p)}, nil
	}
	return nil, kernel.Errorf(kernel.CodeNotFound, "topic", id.String(), "partition %d is not on this replica", index)
}

// PartitionUsage returns a partition's CompleteStart and its size in bytes on this
// replica, without allocating. ok is false if the partition does not exist.
func (rep *Replica) PartitionUsage(id kernel.TopicID, index int32) (start, bytes int64, ok bool) {
	return rep.fsm.PartitionUsage(id, index)
}

// ID returns the partition's ID within the data group.
func (p *Partition) ID() PartitionID { return p.p.ID }

// Bounds returns the first readable offset and the next offset to be assigned.
func (p *Partition) Bounds() (start, end int64) { return p.p.Log.Start(), p.p.Log.End() }

// RemoteEnd returns an offset from which on no record is in the object store, or 0 if none is.
func (p *Partition) RemoteEnd() int64 { return p.p.Log.RemoteEnd() }

// CompleteStart returns the offset at which the complete history starts. Between the start of Bounds and this offset,
// retention has removed settled records behind unsettled ones. A reader that expects consecutive records must begin
// here. The result rises before any such record disappears, so a reader checks it after its read.
func (p *Partition) CompleteStart() int64 { return p.p.CompleteStart() }

// Removed returns how many offsets between the start and CompleteStart retention has removed.
func (p *Partition) Removed() int64 { return p.p.Gaps().Count(p.Bounds()) }

// Read appends whole stored batches to dst, beginning with the one that contains offset, until maxBytes is reached. The
// first batch is appended even if it is larger. At the end of the log nothing is appended. Errors: CodeOutOfRange,
// CodeDropped, and CodeUnavailable, which is temporary. CodeUnavailable wraps a log.PendingError if the records cannot
// be read now; Watch then waits for them.
func (p *Partition) Read(offset int64, maxBytes int, dst []byte) ([]byte, error) {
	dst, err := p.p.Log.Read(offset, maxBytes, dst)
	return dst, p.translate(err)
}

// ReadWithin is like Read, but returns a *log.BatchSizeError instead of a first batch that exceeds maxBytes.
func (p *Partition) ReadWithin(offset int64, maxBytes int, dst []byte) ([]byte, error) {
	dst, err := p.p.Log.ReadWithin(offset, maxBytes, dst)
	if _, isTooLarge := errors.AsType[*log.BatchSizeError](err); isTooLarge {
		return dst, err
	}
	return dst, p.translate(err)
}

// ReadUncached is like Read, but adds nothing to the node's cache.
func (p *Partition) ReadUncached(offset int64, maxBytes int, dst []byte) ([]byte, error) {
	dst, err := p.p.Log.ReadUncached(offset, maxBytes, dst)
	return dst, p.translate(err)
}

// Index returns the partition's number in its topic.
func (p *Partition) Index() int32 { return p.p.Index }

// translate converts a log error to a kernel error.
func (p *Partition) translate(err error) error {
	if err == nil {
		return nil
	}
	if pending := log.AsPending(err); pending != nil {
		return fmt.Errorf("%w: %w",
			kernel.Errorf(kernel.CodeUnavailable, "partition", fmt.Sprint(p.p.ID), "the records cannot be read now"), pending)
	}
	if undecodable := log.AsDecodeError(err); undecodable != nil {
		return fmt.Errorf("%w: %w",
			kernel.Errorf(kernel.CodeCorrupt, "partition", fmt.Sprint(p.p.ID), "the records cannot be decoded"), undecodable)
	}

	code := kernel.CodeInternal
	switch {
	case errors.Is(err, log.ErrOutOfRange):
		code = kernel.CodeOutOfRange
	case errors.Is(err, log.ErrDropped):
		code = kernel.CodeDropped
		if p.p.Replaced.Load() {
			code = kernel.CodeUnavailable // the caller must look it up again
		}
	}

	return kernel.Errorf(code, "partition", fmt.Sprint(p.p.ID), "%v", err)
}

// TimeOffsetFrom returns the first record at or after from with a timestamp of at least ts (ms), or the end
// offset and -1. Unreadable records give Read's errors rather than being skipped. It waits for
// records in the object store, unless that fails.
func (p *Partition) TimeOffsetFrom(from, ts int64) (offset, timestamp int64, err error) {
	err = awaitLoaded(func() (err error) {
		offset, timestamp, err = p.p.Log.TimeOffsetFrom(from, ts)
		return err
	})
	return offset, timestamp, p.translate(err)
}

// PeriodEnd returns an offset from which on no record below end has a timestamp before until (ms). The result is at most
// end, which the log must have reached. The errors are those of TimeOffsetFrom.
func (p *Partition) PeriodEnd(until, end int64) (int64, error) {
	from, limit, ok := p.p.PeriodEnd(until)
	if !ok || from >= end {
		return end, nil
	}
	offset, _, err := p.TimeOffsetFrom(from, limit)
	return min(offset, end), err
}

// searchTimeout limits the time for which a search by time waits for the object store.
const searchTimeout = 20 * time.Second

func awaitLoaded(search func() error) error {
	ctx, cancel := context.WithTimeout(context.Background(), searchTimeout)
	defer cancel()
	return log.Await(ctx, search)
}

// Watch sends on ready as soon as the partition's end exceeds offset, its start moves or it is dropped. It sends at once
// if there is already something to read. If the records at offset cannot be read now, it sends when a read is worth
// repeating. The send does not block, so ready should have capacity 1. cancel ends the watch.
func (p *Partition) Watch(offset int64, ready chan<- struct{}) (cancel func()) {
	pending := p.p.Log.Pending(offset)
	if pending != nil && pending.Ready == nil {
		retry := time.AfterFunc(tickEvery, func() { wakeup.Signal(ready) })
		return func() { retry.Stop() }
	}
	if pending != nil {
		ctx, cancel := context.WithCancel(context.Background())
		go func() {
			select {
			case <-pending.Ready:
				wakeup.Signal(ready)
			case <-ctx.Done():
			}
		}()
		return cancel
	}
	p.p.Log.Watch(offset, ready)
	return func() { p.p.Log.Unwatch(ready) }
}

// Offset resolves a position to an offset between the start and the last stable offset. Its
// errors are those of TimeOffsetFrom. With an error, the offset may be too low.
func (p *Partition) Offset(to kernel.Position) (int64, error) {
	return p.OffsetFrom(p.p.Log.Start(), to)
}

// OffsetFrom is like Offset, but takes start for the start of the partition.
func (p *Partition) OffsetFrom(start int64, to kernel.Position) (int64, error) {
	end, outcomes := p.p.Stable()
	switch to.Kind {
	case kernel.AtEnd:
		return end, nil
	case kernel.AtLast:
		return max(start, outcomes.LastMessage(end)), nil
	case kernel.AtOffset:
		return min(max(to.Value, start), end), nil
	case kernel.AtTime:
		offset, _, err := p.TimeOffsetFrom(start, to.Value)
		return min(max(offset, start), end), err
	case kernel.AtArrival:
		var b log.AppendBoundary
		err := awaitLoaded(func() (err error) {
			b, err = p.p.topic.shard.arrivals.boundary(&p.p.Partition, to.Value)
			return err
		})
		return min(max(b.Offset, start), end), p.translate(err)
	}
	return start, nil
}

// Cursor reads a partition record by record. It is not safe for concurrent use.
type Cursor struct {
	*log.Cursor
	p *Partition
}

// Cursor returns a cursor at offset.
func (p *Partition) Cursor(offset int64) Cursor {
	c := Cursor{p.p.Log.Cursor(), p}
	c.SeekTo(offset)
	return c
}

// Next returns the next record, as log.Cursor.Next does. Its errors are those of Partition.Read, and CodeCorrupt, which
// wraps a log.DecodeError.
func (c Cursor) Next() (*kernel.View, error) {
	v, err := c.Cursor.Next()
	return v, c.p.translate(err)
}

// Trim asks the leader to delete the records below offset, which must not exceed the end. It does not wait, and the
// request may be lost: repeat it until Bounds shows the new start.
func (p *Partition) Trim(offset int64) {
	s := p.p.topic.shard
	s.ask(func() {
		if s.term != 0 && len(p.p.topic.state.parts) > 0 {
			s.trim(p.p, offset)
		}
	})
}
