package log

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/segment"
)

// Read appends whole batches to dst, starting with the batch that contains offset or
// else the next one. It returns at least one batch and otherwise at most maxBytes, each
// stamped with its base offset. Kafka clients skip the records below
// offset themselves. At End, Read returns dst unchanged.
//
// The error is ErrOutOfRange, ErrDropped, or a *PendingError if the first batch is unreadable.
// A later unreadable batch only ends the result; the next Read reports it.
func (p *Partition) Read(offset int64, maxBytes int, dst []byte) ([]byte, error) {
	return p.read(offset, maxBytes, dst, readMode{})
}

// BatchSizeError is the error of ReadWithin if the first batch exceeds the limit.
type BatchSizeError struct {
	Size int // of the batch, in bytes
}

func (e *BatchSizeError) Error() string { return fmt.Sprintf("the next batch has %d bytes", e.Size) }

// ReadWithin reads like Read, but never more than maxBytes. If the first batch is larger, it is not read, and the error is
// a *BatchSizeError.
func (p *Partition) ReadWithin(offset int64, maxBytes int, dst []byte) ([]byte, error) {
	return p.read(offset, maxBytes, dst, readMode{strict: true})
}

// ReadUncached reads like Read, but adds nothing to the cache, and so evicts nothing that consumers need. Use it to
// scan much data that will not be read again.
func (p *Partition) ReadUncached(offset int64, maxBytes int, dst []byte) ([]byte, error) {
	return p.read(offset, maxBytes, dst, readMode{uncached: true})
}

// readMode holds the differences between the variants of Read.
type readMode struct{ uncached, strict bool }

func (p *Partition) read(offset int64, maxBytes int, dst []byte, mode readMode) ([]byte, error) {
	for try := 1; ; try++ {
		w := walker{p: p, snapshot: p.snapshot(), uncached: mode.uncached}
		out, err := w.read(offset, maxBytes, dst, mode.strict)
		if _, isTooLarge := errors.AsType[*BatchSizeError](err); isTooLarge {
			return dst, err
		}
		if err == nil || !stale(err) || try == maxTries {
			if err != nil {
				err = fmt.Errorf("log: read partition %d at %d: %w", p.id, offset, p.log.readerError(err))
			}
			return out, err
		}
	}
}

func (w *walker) check(offset int64) error {
	if w.dropped {
		return ErrDropped
	}
	if offset < w.start || offset > w.end {
		return fmt.Errorf("%w: %d is not in [%d, %d]", ErrOutOfRange, offset, w.start, w.end)
	}
	return nil
}

func (w *walker) read(offset int64, maxBytes int, dst []byte, strict bool) ([]byte, error) {
	if err := w.check(offset); err != nil || offset == w.end {
		return dst, err
	}

	err := w.seek(offset)
	if err == nil && !w.done && strict && int(w.entry.Length) > maxBytes {
		return dst, &BatchSizeError{Size: int(w.entry.Length)}
	}

	limit := len(dst) + maxBytes
	begin := len(dst)
	var blocks *readBlocks
	for err == nil && !w.done {
		if len(dst) > begin && len(dst)+int(w.entry.Length) > limit {
			return dst, nil
		}
		if w.inHead() {
			dst, err = w.readHead(dst)
		} else {
			if blocks == nil {
				blocks = &readBlocks{log: w.p.log, uncached: w.uncached}
			}
			dst, err = w.readRun(dst, limit, blocks)
		}
		if err == nil {
			err = w.next()
		}
	}
	if len(dst) > begin {
		return dst, nil
	}
	return dst, err
}

func (w *walker) readHead(dst []byte) ([]byte, error) {
	batch, err := w.headBatch()
	if err != nil {
		return dst, err
	}
	at := len(dst)
	dst = append(dst, batch...)
	record.Stamp(dst[at:], w.entry.Base, record.LeaderEpoch(dst[at:]))
	applyAppendTime(dst[at:], &w.entry)
	return dst, nil
}

// readRun appends the current batch to dst, and the following batches of its index page as long as dst stays within
// limit bytes. It leaves the walker on the last of those batches.
func (w *walker) readRun(dst []byte, limit int, blocks segment.BlockReader) ([]byte, error) {
	seg := w.run.seg
	if seg.evicted.Load() {
		limit = min(limit, len(dst)+remoteRead)
		defer w.readAhead() // after the read, which has priority
	}

	first, end := w.i, w.i+1
	for size := len(dst) + int(w.entry.Length); end < len(w.entries); end++ {
		size += int(w.entries[end].Length)
		if size > limit {
			break
		}
	}
	w.setEntry(end - 1)

	at := len(dst)
	dst, err := seg.file().Batches(dst, blocks, w.entries[first:end]...)
	for i := first; at < len(dst); i++ { // after an error, dst has the batches that precede the failed one
		next := at + int(w.entries[i].Length)
		applyAppendTime(dst[at:next], &w.entries[i])
		at = next
	}
	return dst, w.batchError(err)
}

// readBlocks is the segment.BlockReader of one Read. A block is usually read once, so only blocks with shared batches
// go into the cache: a run may alternate between such blocks.
type readBlocks struct {
	log      *Log
	uncached bool
	recent   segment.RecentBlocks
}

// Block implements segment.BlockReader.
func (r *readBlocks) Block(file *segment.File, e *segment.Entry) ([]byte, error) {
	if r.uncached || !e.Shared {
		return r.recent.Block(file, e)
	}
	return r.log.cache.block(blockKey{r.log, blockBatch, file.ID(), e.Pos}, func() ([]byte, error) { return file.Block(nil, e) })
}

// TimeOffset returns the offset and timestamp of the first record whose timestamp is at
// least ts (ms), or End and -1 if there is none. It skips batches by their indexed
// maximum timestamp. It skips records that cannot be decoded. With a
// PendingError, the offset is a lower bound.
func (p *Partition) TimeOffset(ts int64) (offset, timestamp int64, err error) {
	return p.TimeOffsetFrom(0, ts)
}

// TimeOffsetFrom is like TimeOffset, but ignores the records below from, which must not exceed End.
func (p *Partition) TimeOffsetFrom(from, ts int64) (offset, timestamp int64, err error) {
	for try := 1; ; try++ {
		w := walker{p: p, snapshot: p.snapshot()}
		offset, timestamp, err = w.timeOffset(from, ts)
		if err == nil || !stale(err) || try == maxTries {
			if err != nil {
				err = fmt.Errorf("log: partition %d at time %d: %w", p.id, ts, p.log.readerError(err))
			}
			return offset, timestamp, err
		}
	}
}

func (w *walker) timeOffset(from, ts int64) (offset, timestamp int64, err error) {
	if w.dropped {
		return 0, 0, ErrDropped
	}

	from, i := max(from, w.start), 0
	for ; i < len(w.runs) && w.runs[i].MaxTime < ts; i++ {
		from = max(from, w.runs[i].End)
	}
	if err := w.enterItem(i, func(r *segment.Run) bool { return r.MaxTime >= ts }); err != nil {
		return 0, 0, err
	}
	if !w.inHead() && w.run.Base > w.runs[i].Base {
		from = max(from, w.run.Base)
	}

	for {
		offset, timestamp, err = w.timeFrom(from, ts)
		switch undecodable := AsDecodeError(err); {
		case undecodable != nil:
			from = max(from, undecodable.Last) + 1
		case err != nil:
			return from, -1, err
		default:
			return offset, timestamp, nil
		}
	}
}

// timeFrom is like timeOffset but starts at offset from.
func (w *walker) timeFrom(from, ts int64) (offset, timestamp int64, err error) {
	for err = w.seek(from); err == nil && !w.done; err = w.next() {
		if w.entry.MaxTime < ts {
			continue
		}

		header, records, err := w.records()
		if err != nil {
			return 0, 0, err
		}

		var it record.Iter
		it.ResetRecords(header, records)
		it.Rebase(w.entry.Base)
		it.SkipTo(from)

		for it.Next() {
			if v := it.View(); v.Timestamp >= ts && !v.IsControl() {
				return v.Offset, v.Timestamp, nil
			}
		}

		if err := it.Err(); err != nil {
			return 0, 0, w.undecodable(err)
		}
	}
	return w.end, -1, err
}

// RetainedOffset returns the highest batch boundary after which the partition holds at least keep bytes. If there is
// none from Start on, it returns an offset below Start, which may be negative. keep must be positive.
func (p *Partition) RetainedOffset(keep int64) (int64, error) {
	return p.RetainedOffsetBelow(math.MaxInt64, keep)
}

// RetainedOffsetBelow is like RetainedOffset, but counts only the batches that lie entirely below end. It measures them,
// and counts nothing of an evicted run that extends beyond end.
func (p *Partition) RetainedOffsetBelow(end, keep int64) (int64, error) {
	for try := 1; ; try++ {
		w := walker{p: p, snapshot: p.snapshot()}
		base, err := w.batchExceeding(end, keep-1)
		if err == nil || !stale(err) || try == maxTries {
			return base, p.log.readerError(err)
		}
	}
}

// batchExceeding adds up the sizes of the batches below end, from the newest to the oldest. It returns the base offset of
// the batch at which the sum exceeds size, or -1 if the sum never does.
func (w *walker) batchExceeding(end, size int64) (base int64, err error) {
	if w.dropped {
		return 0, ErrDropped
	}

	var total int64
	for i := len(w.head) - 1; i >= 0; i-- {
		r := &w.head[i]
		if r.last() >= end {
			continue
		}

		total += int64(r.length)
		if total > size {
			return r.base, nil
		}
	}

	for runs := w.runs; len(runs) > 0; {
		last := len(runs) - 1
		r := &runs[last]
		if r.span != nil && r.Base < end && end < r.End {
			members, err := expand(runs[last:], 0)
			if err != nil {
				return 0, err
			}
			runs = slices.Concat(runs[:last], members)
			continue
		}

		bytes, err := w.bytesBelow(r, end)
		switch {
		case err != nil:
			return 0, err
		case total+bytes <= size:
			total += bytes
			runs = runs[:last]
		case r.span != nil:
			if runs, err = expand(runs[last:], 0); err != nil {
				return 0, err
			}
		case r.seg.evicted.Load():
			return r.Base, nil // not worth a read from the object store
		default:
			return w.batchExceedingIn(r, total+bytes-size)
		}
	}
	return -1, nil
}

// bytesBelow returns the size of a run's batches that lie entirely below end. If end lies inside r, r must not be a span,
// and the result is 0 if r is evicted.
func (w *walker) bytesBelow(r *run, end int64) (n int64, err error) {
	if r.End <= end {
		return r.Bytes, nil
	}
	if r.Base >= end || r.seg.evicted.Load() {
		return 0, nil
	}

	for err = w.seek(r.Base); err == nil && !w.done && w.entry.Last() < end; err = w.next() {
		n += int64(w.entry.Length)
	}
	return n, err
}

// batchExceedingIn adds up the sizes of a run's batches from the oldest on, and returns the base offset of the batch at
// which the sum reaches excess.
func (w *walker) batchExceedingIn(r *run, excess int64) (base int64, err error) {
	for err = w.seek(r.Base); err == nil && !w.done && w.entry.Base < r.End; err = w.next() {
		excess -= int64(w.entry.Length)
		if excess <= 0 {
			return w.entry.Base, nil
		}
	}
	return 0, err
}
