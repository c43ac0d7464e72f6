package log

import (
	"cmp"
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
	missing    int32 // number of missing segments, whose runs are not listed
}

func (p *Partition) snapshot() snapshot {
	missing := p.log.absent.Load() // loaded first, because Adopt may add runs at any time
	p.mu.Lock()
	defer p.mu.Unlock()
	return snapshot{p.start.Load(), p.end.Load(), p.runs, p.head, p.dropped.Load(), missing}
}

// absent reports whether runs may be missing.
func (s *snapshot) absent() bool { return s.missing > 0 }

// expand replaces the spans of the snapshot by their runs.
func (s *snapshot) expand() (err error) {
	s.runs, err = expand(s.runs, s.start)
	return err
}

// walker iterates over the batches of a snapshot.
type walker struct {
	p *Partition
	snapshot
	entry segment.Entry // current batch; Location is set only in a run

	run     *run            // current run, never a span; nil in the head
	ahead   []run           // some of the following runs of the same span
	page    int             // current index page of the run
	entries []segment.Entry // entries of the current index page
	i       int             // current entry of the page, or current reference of the head
	done    bool

	blockKey blockKey // key of block, the cached block that was used last
	block    []byte

	uncached bool   // see Partition.ReadUncached
	peeked   *Body  // if uncached, the body read last, which the next batch may share
	peekData []byte // payload of peeked
}

// runsAhead is the number of runs that a walker takes from a span at once.
const runsAhead = 16

// inHead reports whether the current batch is in the head.
func (w *walker) inHead() bool { return w.run == nil }

// findRun makes the first run that ends after offset the current one, or else the head.
func (w *walker) findRun(offset int64) error {
	if len(w.ahead) > 0 && w.ahead[0].Base <= offset && offset < w.ahead[0].End {
		w.run, w.ahead = &w.ahead[0], w.ahead[1:]
		return nil
	}
	match := func(r *segment.Run) bool { return r.End > offset }
	return w.enterItem(sort.Search(len(w.runs), func(i int) bool { return match(&w.runs[i].Run) }), match)
}

// enterItem makes w.runs[i] the current run or, for a span, its first run that satisfies match. If i
// is len(w.runs), it enters the head.
func (w *walker) enterItem(i int, match func(*segment.Run) bool) error {
	switch {
	case i == len(w.runs):
		w.run, w.ahead = nil, nil
	case w.runs[i].span == nil:
		w.run, w.ahead = &w.runs[i], nil
	default:
		runs, err := w.runs[i].from(match, runsAhead)
		if err != nil || len(runs) == 0 {
			return cmp.Or(err, errSpan)
		}
		w.run, w.ahead = &runs[0], runs[1:]
	}
	return nil
}

// seek moves to the batch that contains offset, or else to the next one.
func (w *walker) seek(offset int64) error {
	w.done = false
	if err := w.findRun(offset); err != nil {
		return err
	}

	if w.inHead() {
		w.i = sort.Search(len(w.head), func(i int) bool { return w.head[i].last() >= offset })
		w.setHead()
	} else if err := w.seekRun(offset); err != nil {
		return err
	}
	return w.checkMissing(offset)
}

// checkMissing returns an error if the walker skipped offsets that may be in a missing
// segment.
func (w *walker) checkMissing(offset int64) error {
	if !w.absent() || (!w.done && w.entry.Base <= offset) || (w.done && offset >= w.end) {
		return nil
	}

	g, ok := w.gapBefore(sort.Search(len(w.runs), func(i int) bool { return w.runs[i].End > offset }))
	if !ok || offset > g.Last { // compaction has removed the records from within a run
		return nil
	}
	ids, err := w.p.log.missingIn(w.p.id, &w.snapshot, g)
	if len(ids) == 0 {
		return err
	}
	return &MissingError{First: offset, Last: g.Last}
}

// seekRun moves to the first entry of the current run whose last offset is at least
// offset. The run's End must exceed offset.
func (w *walker) seekRun(offset int64) error {
	if err := w.search(func(e *segment.Entry) bool { return e.Base <= offset }); err != nil || w.entry.Last() >= offset {
		return err
	}
	return w.next() // offset is in a gap after that batch
}

// search moves to the last entry of the current run for which before is true, or to the first entry if there is none.
// before must be false for all later entries. A corrupt index page causes an error only if it may hold the result.
func (w *walker) search(before func(*segment.Entry) bool) error {
	lo, hi := 0, w.run.Pages()
	for hi-lo > 1 {
		mid := int(uint(lo+hi) >> 1)
		at, page, err := w.readable(mid, hi)
		if err != nil {
			return err
		}
		if page != nil && before(&page[0]) {
			lo = at
		} else {
			hi = mid
		}
	}

	if err := w.open(lo); err != nil {
		return err
	}
	w.setEntry(max(sort.Search(len(w.entries), func(i int) bool { return !before(&w.entries[i]) })-1, 0))
	return nil
}

// readable returns the first intact page in [i, end), or nil.
func (w *walker) readable(i, end int) (int, []segment.Entry, error) {
	for ; i < end; i++ {
		page, err := w.load(i)
		if err == nil || !errors.Is(err, ErrCorrupt) {
			return i, page, err
		}
	}
	return end, nil, nil
}

// load reads an index page of the current run through the cache.
func (w *walker) load(page int) ([]segment.Entry, error) {
	r := w.run
	read := func() ([]segment.Entry, error) {
		entries, err := r.seg.file().Page(&r.Run, page)
		return entries, w.p.log.readError(r.seg, err)
	}
	if w.uncached {
		return read()
	}
	return w.p.log.cache.page(blockKey{w.p.log, blockPage, r.seg.meta.ID, r.IndexPos + int64(page)}, read)
}

// open makes an index page the current one. After an error, the position is unchanged.
func (w *walker) open(page int) error {
	entries, err := w.load(page)
	if err == nil {
		w.page, w.entries = page, entries
		return nil
	}
	if corrupt, ok := errors.AsType[*CorruptionError](err); ok {
		return cmp.Or(w.narrow(page, corrupt), err)
	}
	return err
}

// narrow limits the offset range of a corrupt page to the range between the adjacent
// readable pages. It fails if it cannot tell where that range ends.
func (w *walker) narrow(page int, corrupt *CorruptionError) error {
	for i := page - 1; i >= 0; i-- {
		if entries, err := w.load(i); err == nil {
			corrupt.First = entries[len(entries)-1].Last() + 1
			break
		}
	}
	_, entries, err := w.readable(page+1, w.run.Pages())
	if entries != nil {
		corrupt.Last = entries[0].Base - 1
	}
	return err
}

func (w *walker) setEntry(i int) { w.i, w.entry = i, w.entries[i] }

func (w *walker) setHead() {
	if w.i >= len(w.head) {
		w.done = true
		return
	}
	w.entry = w.head[w.i].entry()
}

// next moves to the following batch. After an error, the walker must seek.
func (w *walker) next() error {
	switch {
	case w.done:
	case w.inHead():
		w.i++
		w.setHead()
	case w.i+1 < len(w.entries):
		w.setEntry(w.i + 1)
	case w.page+1 < w.run.Pages():
		if err := w.open(w.page + 1); err != nil {
			return err
		}
		w.setEntry(0)
	default:
		return w.nextRun()
	}
	return nil
}

// nextRun moves to the first batch of the following run, or of the head.
func (w *walker) nextRun() error {
	from := w.run.End
	if err := w.findRun(from); err != nil {
		return err
	}

	if w.inHead() {
		w.i = 0
		w.setHead()
	} else {
		if err := w.open(0); err != nil {
			return err
		}
		w.setEntry(0)
	}
	return w.checkMissing(from)
}

// headBatch returns the current batch, which is in the head. The bytes belong to the
// body and are not stamped with an offset.
func (w *walker) headBatch() ([]byte, error) {
	r := &w.head[w.i]
	data, err := w.loadBody(r.body)
	if err != nil {
		return nil, w.bodyError(err)
	}
	return data[r.off : r.off+r.length : r.off+r.length], nil
}

func (w *walker) loadBody(b *Body) ([]byte, error) {
	if !w.uncached {
		return b.load()
	}
	if w.peeked != b {
		data, err := b.peek(nil)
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

// storedRecords returns the header and the decompressed record section of the current batch, with the timestamps as
// they are stored.
func (w *walker) storedRecords() (header, records []byte, err error) {
	l := w.p.log
	if w.inHead() {
		batch, err := w.headBatch()
		if err != nil {
			return nil, nil, err
		}
		if _, _, err = record.Split(batch); err != nil {
			return nil, nil, w.undecodable(err)
		}
		if record.BatchCodec(batch) == record.None {
			return batch, batch[record.HeaderSize:], nil
		}

		// Decompressed records are cached, so that further readers of the batch do not decompress it again.
		r := &w.head[w.i]
		records, err = l.cache.block(blockKey{l, blockRecords, r.body.index, int64(r.off)}, func() ([]byte, error) {
			return record.Records(batch, l.decomp)
		})
		if err != nil {
			return nil, nil, w.undecodable(err)
		}
		return batch, records, nil
	}

	r, e := w.run, &w.entry
	if e.InBlock() {
		file := r.seg.file()
		batch, err := w.cachedBlock(file, e)
		if err == nil {
			batch, err = file.BatchIn(batch, e)
		}
		if err != nil {
			return nil, nil, w.batchError(err)
		}
		return batch, batch[record.HeaderSize:], nil
	}

	block, err := l.cache.block(blockKey{l, blockBatch, r.seg.meta.ID, e.Pos}, func() ([]byte, error) {
		batch, err := r.seg.file().Batches(nil, nil, *e)
		if err != nil || record.BatchCodec(batch) == record.None {
			return batch, w.batchError(err)
		}
		records, err := record.Records(batch, l.decomp)
		if err != nil {
			return nil, w.undecodable(err)
		}
		// The cached value is the header followed by the decompressed records, like an uncompressed batch.
		return append(batch[:record.HeaderSize:record.HeaderSize], records...), nil
	})
	if err != nil {
		return nil, nil, err
	}
	return block, block[record.HeaderSize:], nil
}

// cachedBlock returns the decompressed block of an entry through the cache.
func (w *walker) cachedBlock(file *segment.File, e *segment.Entry) ([]byte, error) {
	key := blockKey{w.p.log, blockBatch, file.ID(), e.Pos}
	if key == w.blockKey {
		return w.block, nil
	}
	block, err := w.p.log.cache.block(key, func() ([]byte, error) { return file.Block(nil, e) })
	if err == nil {
		w.blockKey, w.block = key, block
	}
	return block, err
}

// batchError converts the error of reading batches of the current page; nil stays nil. If a block is
// unreadable, the error gets the offsets of all adjacent batches in it.
func (w *walker) batchError(err error) error {
	if err == nil {
		return nil
	}
	corrupt, ok := errors.AsType[*CorruptionError](err)
	if ok && !errors.Is(err, record.ErrCorrupt) { // record.ErrCorrupt concerns only one batch, not its whole block
		at, found := slices.BinarySearchFunc(w.entries, corrupt.First, func(e segment.Entry, base int64) int {
			return cmp.Compare(e.Base, base)
		})
		for i := at; found && i >= 0 && w.entries[i].Pos == corrupt.Pos; i-- {
			corrupt.First = w.entries[i].Base
		}
		for i := at; found && i < len(w.entries) && w.entries[i].Pos == corrupt.Pos; i++ {
			corrupt.Last = w.entries[i].Last()
		}
	}
	return w.p.log.readError(w.run.seg, err)
}

// undecodable wraps an error in the records of the current batch, which has matched its checksum.
func (w *walker) undecodable(err error) *DecodeError {
	return &DecodeError{First: w.entry.Base, Last: w.entry.Last(), Err: err}
}

// stale reports whether a read failed because the batch was flushed, trimmed or merged
// after the snapshot was taken.
func stale(err error) bool { return errors.Is(err, errGone) || errors.Is(err, vfs.ErrClosed) }

// maxTries limits the attempts of a read. Each retry means that a whole flush or merge
// completed during the read.
const maxTries = 4
