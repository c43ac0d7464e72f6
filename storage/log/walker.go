package log

import (
	"errors"
	"slices"
	"sort"

	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/segment"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// snapshot is the state of a partition at one moment. Its slices are immutable.
type snapshot struct {
	start, end int64
	runs       []run
	head       []ref
	dropped    bool
	absent     bool // runs may be missing
}

func (p *Partition) snapshot() snapshot {
	absent := p.log.absent.Load() > 0 // loaded first, because Adopt may add runs at any time
	p.mu.Lock()
	defer p.mu.Unlock()
	return snapshot{p.start.Load(), p.end.Load(), p.runs, p.head, p.dropped.Load(), absent}
}

// walker iterates over the batches of a snapshot.
type walker struct {
	p *Partition
	snapshot
	entry segment.Entry // current batch; Pos is set only in a run

	run  int    // current run; len(runs) in the head
	page int    // current index page of the run
	buf  []byte // bytes of that page
	i    int    // current entry of the page, or current reference of the head
	done bool

	uncached bool   // see Partition.ReadUncached
	peeked   *Body  // if uncached, the body read last, which the next batch may share
	peekData []byte // its payload
}

// inHead reports whether the current batch is in the head.
func (w *walker) inHead() bool { return w.run == len(w.runs) }

// seek moves to the batch that contains offset, or else to the next one.
func (w *walker) seek(offset int64) error {
	w.done = false
	w.run = sort.Search(len(w.runs), func(i int) bool { return w.runs[i].End > offset })
	if w.run < len(w.runs) {
		if err := w.seekRun(offset); err != nil {
			return err
		}
	} else {
		w.i = sort.Search(len(w.head), func(i int) bool { return w.head[i].last() >= offset })
		w.setHead()
	}
	return w.checkMissing(offset)
}

// checkMissing returns an error if the walker skipped offsets that may be in a missing
// segment.
func (w *walker) checkMissing(offset int64) error {
	if !w.absent || (!w.done && w.entry.Base <= offset) || (w.done && offset >= w.end) {
		return nil
	}
	gap := &MissingError{First: offset, Last: w.end - 1}
	if !w.done {
		gap.Last = w.entry.Base - 1
	}
	if w.p.log.soleReplica.Load() && !w.p.log.missesRemote() {
		return &CorruptionError{File: w.p.log.dir, First: gap.First, Last: gap.Last, Err: gap}
	}
	return gap
}

// seekRun moves to the first entry of the current run whose last offset is at least
// offset. The run's End must exceed offset.
func (w *walker) seekRun(offset int64) error {
	page, err := w.searchPages(func(page []byte) bool { return segment.PageBase(page, 0) <= offset })
	if err != nil {
		return err
	}
	if err := w.open(page); err != nil {
		return err
	}
	n := segment.PageLen(w.buf)
	i := sort.Search(n, func(i int) bool { return segment.PageBase(w.buf, i) > offset })
	if err := w.setEntry(max(i-1, 0)); err != nil || w.entry.Last() >= offset {
		return err
	}
	return w.next() // offset is in a gap after that batch
}

// searchPages returns the last readable page of the current run for which before is true, or
// the first page if there is none. before must be false for all pages after that one.
func (w *walker) searchPages(before func(page []byte) bool) (int, error) {
	lo, hi := 0, w.pages()
	for hi-lo > 1 {
		mid := int(uint(lo+hi) >> 1)
		at, page, err := w.readable(mid, hi)
		if err != nil {
			return 0, err
		}
		if page != nil && before(page) {
			lo = at
		} else {
			hi = mid
		}
	}
	return lo, nil
}

func (w *walker) pages() int { return w.runs[w.run].seg.file().Pages(&w.runs[w.run].Run) }

// readable returns the first intact page in [i, end), or nil.
func (w *walker) readable(i, end int) (int, []byte, error) {
	for ; i < end; i++ {
		page, err := w.load(i)
		if err == nil || !errors.Is(err, ErrCorrupt) {
			return i, page, err
		}
	}
	return end, nil, nil
}

// load reads an index page of the current run through the cache.
func (w *walker) load(page int) ([]byte, error) {
	r := &w.runs[w.run]
	read := func() ([]byte, error) {
		buf, err := r.seg.file().Page(&r.Run, page)
		return buf, w.p.log.readError(r.seg, err)
	}
	if w.uncached {
		return read()
	}
	key := blockKey{w.p.log, blockPage, r.seg.meta.ID, r.IndexPos + int64(page)}
	return w.p.log.cache.block(key, read)
}

func (w *walker) open(page int) (err error) {
	w.page = page
	w.buf, err = w.load(page)
	var e *CorruptionError
	if errors.As(err, &e) {
		w.narrow(page, e)
	}
	return err
}

// narrow limits the offset range of a corrupt page to the range between the adjacent
// readable pages.
func (w *walker) narrow(page int, corrupt *CorruptionError) {
	r := &w.runs[w.run]
	for i := page - 1; i >= 0; i-- {
		if buf, err := w.load(i); err == nil {
			if e, err := r.seg.file().PageEntry(&r.Run, buf, segment.PageLen(buf)-1); err == nil {
				corrupt.First = e.Last() + 1
			}
			break
		}
	}
	if _, buf, err := w.readable(page+1, w.pages()); err == nil && buf != nil {
		corrupt.Last = segment.PageBase(buf, 0) - 1
	}
}

func (w *walker) setEntry(i int) (err error) {
	r := &w.runs[w.run]
	w.i = i
	w.entry, err = r.seg.file().PageEntry(&r.Run, w.buf, i)
	return err
}

func (w *walker) setHead() {
	if w.i >= len(w.head) {
		w.done = true
		return
	}
	w.entry = w.head[w.i].entry()
}

// next moves to the following batch. It may be retried after an error.
func (w *walker) next() error {
	if w.done {
		return nil
	}

	w.i++
	if w.inHead() {
		w.setHead()
		return nil
	}
	if w.i < segment.PageLen(w.buf) {
		return w.setEntry(w.i)
	}

	if w.page+1 < w.pages() {
		if err := w.open(w.page + 1); err != nil {
			w.i-- // restore the position for a retry
			w.page--
			return err
		}
		return w.setEntry(0)
	}
	return w.enterRun(w.run + 1)
}

// enterRun moves to the first batch of run i, or of the head.
func (w *walker) enterRun(i int) error {
	from := w.entry.Last() + 1
	w.run = i
	if w.inHead() {
		w.i = 0
		w.setHead()
	} else {
		if err := w.open(0); err != nil {
			return err
		}
		if err := w.setEntry(0); err != nil {
			return err
		}
	}

	return w.checkMissing(from)
}

// headBatch returns the current batch, which is in the head. The bytes belong to the
// body and are not stamped with an offset.
func (w *walker) headBatch() ([]byte, error) {
	r := &w.head[w.i]
	data, err := w.loadBody(r.body)
	if err != nil {
		return nil, err
	}
	return data[r.off : r.off+r.length : r.off+r.length], nil
}

func (w *walker) loadBody(b *Body) ([]byte, error) {
	if !w.uncached {
		return b.load()
	}
	if w.peeked != b {
		data, err := b.peek()
		if err != nil {
			return nil, err
		}
		w.peeked, w.peekData = b, data
	}
	return w.peekData, nil
}

// records returns the header and the decompressed record section of the current batch.
// Both are shared and must not be modified.
func (w *walker) records() (header, records []byte, err error) {
	header, records, err = w.storedRecords()
	if err == nil && w.entry.LogAppendTime {
		header = slices.Clone(header[:record.HeaderSize])
		applyAppendTime(header, &w.entry)
	}
	return header, records, err
}

// applyAppendTime gives a private copy of a batch the timestamps that it has in the partition
// of e.
func applyAppendTime(batch []byte, e *segment.Entry) {
	if e.LogAppendTime {
		record.SetMaxTimestamp(batch, e.MaxTime, true)
	}
}

// storedRecords is records without applyAppendTime.
func (w *walker) storedRecords() (header, records []byte, err error) {
	l := w.p.log
	if w.inHead() {
		batch, err := w.headBatch()
		if err != nil {
			return nil, nil, err
		}
		if _, _, err = record.Split(batch); err != nil {
			return nil, nil, w.corruption(err)
		}
		if record.BatchCodec(batch) == record.None {
			return batch, batch[record.HeaderSize:], nil
		}

		r := &w.head[w.i]
		records, err = l.cache.block(blockKey{l, blockRecords, r.body.index, int64(r.off)}, func() ([]byte, error) {
			return record.Records(batch, l.decomp)
		})
		if err != nil {
			return nil, nil, w.corruption(err)
		}
		return batch, records, nil
	}

	r := &w.runs[w.run]
	e := w.entry
	block, err := l.cache.block(blockKey{l, blockBatch, r.seg.meta.ID, e.Pos}, func() ([]byte, error) {
		batch, err := r.seg.file().Batches(nil, e)
		if err != nil || record.BatchCodec(batch) == record.None {
			return batch, l.readError(r.seg, err)
		}
		records, err := record.Records(batch, l.decomp)
		if err != nil {
			return nil, w.corruption(err)
		}
		return append(batch[:record.HeaderSize:record.HeaderSize], records...), nil
	})
	if err != nil {
		return nil, nil, err
	}
	return block, block[record.HeaderSize:], nil
}

// corruption wraps an error in the current batch.
func (w *walker) corruption(err error) *CorruptionError {
	e := &CorruptionError{File: "log head", Pos: w.entry.Pos, Length: int64(w.entry.Length), First: w.entry.Base, Last: w.entry.Last(), Err: err}
	if !w.inHead() {
		e.File = w.runs[w.run].seg.file().Name()
	}
	return e
}

// stale reports whether a read failed because the batch was flushed, trimmed or merged
// after the snapshot was taken.
func stale(err error) bool { return errors.Is(err, errGone) || errors.Is(err, vfs.ErrClosed) }

// maxTries limits the attempts of a read. Each retry means that a whole flush or merge
// completed during the read.
const maxTries = 4
