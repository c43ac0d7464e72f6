package wal

import (
	"errors"
	"maps"
	"slices"

	"github.com/trivium-mq/trivium/storage/vfs"
)

// spareFile is the result of precreating a file.
type spareFile struct {
	file *file
	err  error
}

// nextFile returns a new file of at least size bytes, the precreated one if possible.
func (w *WAL) nextFile(seq uint64, size int64) (*file, error) {
	if w.precreating {
		w.precreating = false
		s := <-w.spare
		if s.err == nil && s.file.limit >= size && !w.isTooLarge(s.file.limit) {
			return s.file, nil
		}
		if s.err == nil {
			if err := s.file.release(); err != nil {
				return nil, err
			}
		}
		// Precreation failed, or the file has the wrong size.
	}

	salt, err := w.salt()
	if err != nil {
		return nil, err
	}

	f, err := createFile(w.fs, w.dir, seq, max(size, w.newFileSize()), salt)
	w.noteCreate(err)
	return f, err
}

// noteCreate records whether a file could be created.
func (w *WAL) noteCreate(err error) {
	switch {
	case err == nil:
		w.createErr.Store(nil)
	case errors.Is(err, vfs.ErrNoSpace) && !w.opts.NoPrecreate:
		w.createErr.Store(&err)
	}
}

// CheckSpace returns an error matching vfs.ErrNoSpace if the next file could not be
// precreated, which is tried when the current file is half full. Publishers should stop
// then, leaving the rest of the file to operations that free space. It costs one atomic
// load.
func (w *WAL) CheckSpace() error {
	if err := w.createErr.Load(); err != nil {
		return *err
	}
	return nil
}

// RetrySpace retries a failed precreation in the background and returns the result of
// CheckSpace.
func (w *WAL) RetrySpace() error {
	if w.CheckSpace() == nil {
		return nil
	}

	w.mu.Lock()
	free := !w.busy && !w.closed && w.failed == nil
	if free {
		w.busy = true // become the writer
	}
	w.mu.Unlock()

	if free {
		w.retryPrecreate()
		w.mu.Lock()
		w.handOver()
		w.mu.Unlock()
	}
	return w.CheckSpace()
}

// retryPrecreate repeats precreate after a failure. Writer only.
func (w *WAL) retryPrecreate() {
	if w.precreating {
		select {
		case s := <-w.spare:
			if s.file != nil {
				w.spare <- s
				return
			}
			w.precreating = false
		default:
			return // an attempt is in progress
		}
	}
	w.precreate(w.cur)
}

// precreate creates the next file in the background once the current one is half full, or after a failed attempt.
func (w *WAL) precreate(cur *file) {
	isDue := cur.end >= cur.limit/2 || w.CheckSpace() != nil
	if w.opts.NoPrecreate || w.precreating || !isDue {
		return
	}
	salt, err := w.salt()
	if err != nil {
		return // nextFile reports the error
	}
	w.precreating = true
	w.ahead.Go(func() {
		f, err := createFile(w.fs, w.dir, cur.seq+1, w.newFileSize(), salt)
		w.noteCreate(err)
		w.spare <- spareFile{f, err}
	})
}

// preamble starts a file with frames that record where the previous file ends and the state of every group, so that
// earlier files can be removed. The first frame counts the state frames. If any of them is missing, the file was never
// in use.
func (w *WAL) preamble(f *file) {
	h := frame{kind: kindRoll}
	if prev := w.cur; prev != f {
		h.index, h.term = prev.seq, uint64(prev.end)
	}
	groups := slices.DeleteFunc(w.sorted(), (*Group).blank)
	h.time = int64(len(groups))
	w.round.frame(&h, nil)
	for _, g := range groups {
		h := frame{kind: kindState, group: g.id, index: g.first, term: g.next}
		w.round.frame(&h, appendPairs(nil, g.kv))
	}
}

func (w *WAL) preambleSize() int64 {
	n := frameSize(0, 0)
	for _, g := range w.sorted() {
		n += frameSize(int64(len(appendPairs(nil, g.kv))), 0)
	}
	return n
}

// sorted returns the groups in the order of their ids.
func (w *WAL) sorted() []*Group {
	w.mu.Lock()
	defer w.mu.Unlock()
	out := make([]*Group, 0, len(w.groups))
	for _, id := range slices.Sorted(maps.Keys(w.groups)) {
		out = append(out, w.groups[id])
	}
	return out
}
