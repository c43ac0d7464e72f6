package log

import (
	"fmt"

	"github.com/trivium-mq/trivium/storage/record"
)

// Cursor iterates over the records of a partition, for delivery. It holds no file or
// goroutine, and retains at most the bytes of its current batch. It loses a decompressed or
// large batch when it is idle or other cursors need the memory; see heldBatches. It is not
// safe for concurrent use.
type Cursor struct {
	it       record.Iter // over a small batch that needed no decompression
	slot     batchSlot   // has any other batch
	usesSlot bool        // the current batch was put into slot
	entered  int64       // see EnteredBytes
	next     int64       // offset that Next looks for
	w        walker
	open     bool // the cursor is iterating over the current batch of w
	// sequential means that the cursor has reached its position by reading, so that read-ahead is worthwhile.
	sequential bool
}

// rereadRecords is how far a cursor may move back and still count as sequential.
const rereadRecords = 1024

// smallBatch is the size in bytes up to which a cursor holds a new, uncompressed batch without a slot. Consumers that
// keep up with their producers therefore take no lock that the node shares.
const smallBatch = 64 << 10

// Cursor returns a cursor at Start.
func (p *Partition) Cursor() *Cursor {
	return &Cursor{w: walker{p: p}, next: p.Start()}
}

// Offset returns the offset at which Next continues. Offsets that Next skips hold no
// record for consumers: they were compacted, are transaction markers, or are below
// Start.
func (c *Cursor) Offset() int64 { return c.next }

// EnteredBytes returns the total size of the decompressed or large batches that the cursor has begun to read. A record
// keeps its whole batch in memory, so a caller that collects records can tell from it when to copy them.
func (c *Cursor) EnteredBytes() int64 { return c.entered }

// iter returns the iterator over the current batch. If the batch was taken away, the iterator is empty and the cursor is
// no longer open.
func (c *Cursor) iter() *record.Iter {
	if !c.usesSlot {
		return &c.it
	}

	held := c.slot.Load()
	if held == nil {
		c.Release()
		return &c.it
	}
	if held.idleSweeps.Load() != 0 {
		held.idleSweeps.Store(0)
	}
	return &held.it
}

// SeekTo makes Next return the first record at or after offset, which may be
// beyond End.
func (c *Cursor) SeekTo(offset int64) {
	if offset == c.next {
		return // Next continues there anyway, possibly in the next batch
	}
	if it := c.iter(); c.open && offset > c.next && offset <= c.w.entry.Last() && it.Err() == nil {
		c.next = offset
		it.SkipTo(offset)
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
	c.usesSlot = false
	c.w.p.log.cache.held.release(&c.slot)
	c.w = walker{p: c.w.p}
}

// Next returns the next record, or nil if there is none yet. The next call on the cursor
// overwrites the view, but the bytes that it refers to never change.
//
// The error is ErrDropped, a *PendingError or a *DecodeError. After an error the cursor does not
// advance until SeekTo moves it.
func (c *Cursor) Next() (*record.View, error) {
	it := c.iter()
	if it.Next() {
		v := it.View()
		c.next = v.Offset + 1
		return v, nil
	}
	return c.advance(it)
}

// advance moves through the following batches until one has a record. it is the exhausted iterator.
func (c *Cursor) advance(it *record.Iter) (*record.View, error) {
	for try := 1; ; {
		if c.open {
			if err := it.Err(); err != nil {
				e := c.w.undecodable(err)
				e.First = c.next // earlier records were already returned
				return nil, fmt.Errorf("log: partition %d: %w", c.w.p.id, e)
			}
			c.next = max(c.next, c.w.entry.Last()+1)
		}

		var err error
		it, err = c.enter()
		if err != nil {
			c.Release()
			if stale(err) && try < maxTries {
				try++
				continue
			}
			return nil, fmt.Errorf("log: partition %d at %d: %w", c.w.p.id, c.next, c.w.p.log.readerError(err))
		}

		if it == nil {
			c.Release()
			return nil, nil
		}
		if it.Next() {
			v := it.View()
			c.next = v.Offset + 1
			return v, nil
		}
	}
}

// enter starts iterating over the batch that contains c.next, or over the following
// batch. It returns nil at the end of the partition.
func (c *Cursor) enter() (*record.Iter, error) {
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
			return nil, nil
		}
		w.snapshot, w.done = w.p.snapshot(), false
		if w.dropped {
			return nil, ErrDropped
		}
		err = w.seek(c.next)
	}

	if err != nil {
		return nil, err
	}
	if w.done {
		c.next = max(c.next, w.end) // no records remain before the end
		return nil, nil
	}

	// The walker has its block only during this call, because the cursor must not keep the block outside the slot.
	held := c.slot.Load()
	if held != nil && held.block != nil {
		w.block = held.block
	} else {
		w.blockKey = blockKey{}
	}
	header, records, err := w.records()
	block := w.block
	w.block = nil

	if c.sequential && w.dueForReadAhead() {
		w.readAhead()
	}
	if err != nil {
		return nil, err
	}

	c.open = true
	it := c.keep(held, header, records, block)
	if record.IsControl(header) {
		*it = record.Iter{}
		return it, nil
	}
	it.ResetRecords(header, records)
	it.Rebase(w.entry.Base)
	it.SkipTo(c.next)
	return it, nil
}

// keep returns the iterator in which the cursor keeps the current batch. held is what the slot has had so far, and block
// the walker's latest block.
func (c *Cursor) keep(held *heldBatch, header, records, block []byte) *record.Iter {
	w := &c.w
	all := &w.p.log.cache.held

	c.usesSlot = !w.inHead() || len(records) > smallBatch || record.BatchCodec(header) != record.None
	if !c.usesSlot {
		all.release(&c.slot)
		return &c.it
	}
	c.it = record.Iter{}

	memory := memoryOf(block)
	if w.inHead() || !w.entry.InBlock() {
		memory, block = memoryOf(records), nil
	}
	if held == nil || held.memory != memory { // the batches of one block share a heldBatch
		held = &heldBatch{block: block, memory: memory}
		all.hold(&c.slot, held)
		c.entered += int64(memory.size)
	}
	return &held.it
}
