package wal

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/hashicorp/raft"
)

const (
	// pinnedFiles is the number of files that the log must have before live entries are copied out of the oldest file.
	pinnedFiles = 4

	// A file is copied forward only if at most 1/copyFraction of it is live, so that the
	// copy is small compared with the freed space.
	copyFraction = 8

	// copyBytes limits one copy request, which delays the appends behind it.
	copyBytes = 2 << 20
)

// reclaim removes the oldest files that no group needs. If an idle group has entries in an old file, reclaim copies
// those entries to the end of the log, so that they do not retain all later files.
func (w *WAL) reclaim() error { return w.reclaimFrom(pinnedFiles) }

// Shrink removes old files that the log usually keeps to save copying, for a disk that is short of space. It does nothing
// while CheckSpace fails, because the copies would use the rest of the last file.
func (g *Group) Shrink() error {
	if g.CheckSpace() == nil {
		return g.w.reclaimFrom(1)
	}
	return nil
}

// reclaimFrom implements reclaim, with files in place of pinnedFiles.
func (w *WAL) reclaimFrom(files int) error {
	if !w.reclaiming.TryLock() {
		return nil // another goroutine is reclaiming
	}
	defer w.reclaiming.Unlock()

	for {
		w.mu.Lock()
		if w.closed || len(w.files) < 2 {
			w.mu.Unlock()
			return nil
		}

		oldest := w.files[0]
		n := len(w.files)
		wasteful := w.wasteful(files)
		w.mu.Unlock()

		if oldest.live.Load() == 0 {
			if err := w.removeOldest(oldest); err != nil {
				return err
			}
			continue
		}
		if n < files || (oldest.liveBytes.Load() > w.opts.FileSize/copyFraction && !wasteful) {
			return nil
		}
		if err := w.copyForward(oldest); err != nil {
			if isOutOfRoom(err) {
				return nil // the next call retries
			}
			return err
		}

		if oldest.live.Load() != 0 {
			return nil // the log changed meanwhile; the next call retries
		}
	}
}

// wasteful reports whether the full files hold more dead bytes than live bytes, and the dead bytes would fill more than
// so many files. Copying then costs less than it frees, even if the oldest file is mostly live. The caller holds
// mu.
func (w *WAL) wasteful(files int) bool {
	var live, dead int64
	for _, f := range w.files[:len(w.files)-1] {
		bytes := f.liveBytes.Load()
		live, dead = live+bytes, dead+f.limit-bytes
	}
	return dead > max(live, int64(files)*w.newFileSize())
}

// removeOldest deletes the first file. Each removal is durable before the next starts,
// because recovery treats a gap in the sequence as corruption.
func (w *WAL) removeOldest(f *file) error {
	if w.dirDirty {
		if err := w.fs.SyncDir(w.dir); err != nil {
			return fmt.Errorf("wal: remove files: %w", err)
		}
		w.dirDirty = false
	}

	// Nothing in the file is needed, so it does not matter if it has been lost.
	if err := w.fs.Remove(f.name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("wal: remove file: %w", err)
	}
	w.dirDirty = true

	w.mu.Lock()
	w.files = append(w.files[:0:0], w.files[1:]...)
	w.mu.Unlock()

	err := w.fs.SyncDir(w.dir)
	w.dirDirty = err != nil
	if err = errors.Join(err, f.release()); err != nil {
		return fmt.Errorf("wal: remove %s: %w", f.name, err)
	}
	return nil
}

// copyForward appends copies of the live entries of f.
func (w *WAL) copyForward(f *file) error {
	for _, g := range w.sorted() {
		for locs := g.locsIn(f); len(locs) > 0; {
			n, size := 0, uint32(0)
			for ; n < len(locs) && size < copyBytes; n++ {
				size += locs[n].size
			}
			if err := w.copyEntries(g, locs[:n]); err != nil {
				return err
			}
			locs = locs[n:]
		}
	}
	return nil
}

func (w *WAL) copyEntries(g *Group, locs []loc) error {
	r := newRequest(g, kindCopy)
	defer r.free()

	r.from = append(r.from, locs...)
	for _, l := range locs {
		h, data, ext, err := l.file.read(int64(l.off), int64(l.size))
		if err != nil {
			return w.readFailed(err)
		}
		log := &raft.Log{}
		h.toLog(data, ext, log)
		r.logs = append(r.logs, log)
		r.sums = append(r.sums, h.dataSum)
	}
	return w.submit(r)
}

// locsIn collects the locations of the group's entries in f.
func (g *Group) locsIn(f *file) (out []loc) {
	g.mu.RLock()
	defer g.mu.RUnlock()
	for _, l := range g.locs {
		if l.file == f {
			out = append(out, l)
		}
	}
	return out
}
