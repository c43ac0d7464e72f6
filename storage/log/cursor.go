package log

import (
	"fmt"

	"github.com/trivium-mq/trivium/storage/record"
)

// Cursor iterates over the records of a partition, for delivery. It holds no file or
// goroutine, and retains at most the bytes of its current batch. It is not safe for
// concurrent use.
type Cursor struct {
	it   record.Iter
	next int64 // offset that Next looks for
	w    walker
	open bool // Cursor.it is iterating over the current batch of w
	// sequential means that the cursor has reached its position by reading, so that read-ahead is worthwhile.
	sequential bool
}

// rereadRecords is how far a cursor may move back and still count as sequential.
const rereadRecords = 1024

// Cursor returns a cursor at Start.
func (p *Partition) Cursor() *Cursor {
	return &Cursor{w: walker{p: p}, next: p.Start()}
}

// Offset returns the offset at which Next continues. Offsets that Next skips hold no
// record for consumers: they were compacted, are transaction markers, or are below
// Start.
func (c *Cursor) Offset() int64 { return c.next }

// SeekTo makes Next return the first record at or after offset, which may be
// beyond End.
func (c *Cursor) SeekTo(offset int64) {
	if offset == c.next {
		return // Next continues there anyway, possibly in the next batch
	}
	if c.open && offset > c.next && offset <= c.w.entry.Last() && c.it.Err() == nil {
		c.next = offset
		c.it.SkipTo(offset)
		return
	}
	c.Release()
	c.sequential = c.sequential && offset <= c.next && c.next-offset < rereadRecords
	c.next = offset
}

// Release frees the batch that the cursor retains, for a cursor that will be idle for a
// while. The position does not change.
func (c *Cursor) Release() {
	c.it = record.Iter{}
	c.open = false
	c.w = walker{p: c.w.p}
}

// Next returns the next record, or nil if there is none yet. The next call on the cursor
// overwrites the view, but the bytes that it refers to never change.
//
// The error is ErrDropped, a *PendingError or a *DecodeError. After an error the cursor does not
// advance until SeekTo moves it.
func (c *Cursor) Next() (*record.View, error) {
	if c.it.Next() {
		v := c.it.View()
		c.next = v.Offset + 1
		return v, nil
	}
	return c.advance()
}

// advance moves through the following batches until one has a record.
func (c *Cursor) advance() (*record.View, error) {
	for try := 1; ; {
		if c.open {
			if err := c.it.Err(); err != nil {
				e := c.w.undecodable(err)
				e.First = c.next // earlier records were already returned
				return nil, fmt.Errorf("log: partition %d: %w", c.w.p.id, e)
			}
			c.next = max(c.next, c.w.entry.Last()+1)
		}

		more, err := c.enter()
		if err != nil {
			c.Release()
			if stale(err) && try < maxTries {
				try++
				continue
			}
			return nil, fmt.Errorf("log: partition %d at %d: %w", c.w.p.id, c.next, c.w.p.log.readerError(err))
		}

		if !more {
			c.Release()
			return nil, nil
		}
		if c.it.Next() {
			v := c.it.View()
			c.next = v.Offset + 1
			return v, nil
		}
	}
}

// enter starts iterating over the batch that contains c.next, or over the following
// batch. It returns false at the end of the partition.
func (c *Cursor) enter() (bool, error) {
	w := &c.w
	if start := w.p.start.Load(); c.next < start {
		c.next, c.open = start, false
	}
	var err error
	if c.open {
		c.sequential = true
		err = w.next()
	}

	if err == nil && (!c.open || w.done) {
		if w.p.end.Load() <= c.next && !w.p.dropped.Load() {
			return false, nil
		}
		w.snapshot, w.done = w.p.snapshot(), false
		if w.dropped {
			return false, ErrDropped
		}
		err = w.seek(c.next)
	}

	if err != nil {
		return false, err
	}
	if w.done {
		c.next = max(c.next, w.end) // no records remain before the end
		return false, nil
	}

	header, records, err := w.records()
	if c.sequential && w.dueForReadAhead() {
		w.readAhead()
	}
	if err != nil {
		return false, err
	}

	c.open = true
	c.it.ResetRecords(header, records)
	c.it.Rebase(w.entry.Base)
	if record.IsControl(header) {
		c.it = record.Iter{}
		return true, nil
	}
	c.it.SkipTo(c.next)
	return true, nil
}
