package wal

import (
	"fmt"
	"io"
)

// After a failed sync, Linux keeps the pages readable, marks them clean and never writes them. The next process can
// therefore read frames that are not on the disk, and a sync does not put them there. Frames that this process appended
// would follow a hole on the disk, and be lost together with the page cache.
//
// Recovery thus writes the uncertain tail of the last file again: the bytes that no frame proves to be
// synced. It writes the same bytes in the same place, so a power loss meanwhile destroys nothing. No
// frame is appended, and no other file begun, until the rewrite and its sync have succeeded.

// uncertainTail is the end of the last file that is not known to be durable. It is kept in memory,
// because the kernel may evict its pages while the disk is full.
type uncertainTail struct {
	off    int64
	frames []byte // from off to the end of the last frame
	zeros  int64  // bytes after the frames that must become zero
}

// readUncertainTail reads the frames of the last file from synced on, which is 0 or the offset of a frame.
func (w *WAL) readUncertainTail(synced int64) (*uncertainTail, error) {
	f := w.cur
	tail := &uncertainTail{off: synced, frames: make([]byte, f.end-synced)}
	if _, err := io.ReadFull(io.NewSectionReader(f, synced, f.end-synced), tail.frames); err != nil {
		return nil, fmt.Errorf("wal: read %s: %w", f.name, err)
	}

	// Pages that were never written may have been evicted since the replay.
	s := scanner{file: f, size: f.end, off: max(synced, fileHeaderSize), at: synced, buf: tail.frames}
	for s.off < f.end {
		if _, _, _, ok, _ := s.next(); !ok { // it reads only from buf
			return nil, fmt.Errorf("wal: %s has changed at offset %d during recovery; start again", f.name, s.off)
		}
	}
	return tail, nil
}

// rewriteTail makes the uncertain tail durable, if there is one. It may be repeated after an error.
// Writer only.
func (w *WAL) rewriteTail() error {
	tail, f := w.uncertain, w.cur
	if tail == nil {
		return nil
	}

	_, err := f.WriteAt(tail.frames, tail.off)
	if err == nil {
		err = zeroRange(f, f.end, f.end+tail.zeros)
	}
	if err == nil {
		err = syncFile(f)
	}
	if err != nil {
		return fmt.Errorf("wal: rewrite the end of %s: %w", f.name, err)
	}

	w.uncertain = nil
	return nil
}

// FinishRecovery returns nil once everything that Open has found is durable. Until then each call retries the rewrite,
// and returns an error that matches vfs.ErrNoSpace while the disk is full. The caller must not acknowledge anything
// that it has read from the log until FinishRecovery or a write has succeeded.
func (w *WAL) FinishRecovery() error {
	w.mu.Lock()
	for w.busy {
		w.idle.Wait()
	}
	if w.closed {
		w.mu.Unlock()
		return ErrClosed
	}
	w.busy = true // become the writer
	w.mu.Unlock()

	err := w.rewriteTail()

	w.mu.Lock()
	defer w.mu.Unlock()
	w.handOver()
	return err
}
