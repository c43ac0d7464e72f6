package wal

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/trivium-mq/trivium/storage/vfs"
)

// Truncation describes bytes that Open removed from the end of the log because
// they did not begin with a valid frame. An interrupted write and corruption of
// the last synced write look the same, so the bytes may hold acknowledged entries.
type Truncation struct {
	File   string
	Offset int64 // offset of the first removed byte
	Bytes  int64 // number of removed bytes, not counting trailing zeros

	// SavedAs names the copy of the removed bytes, which the log never deletes.
	// If the disk had no space for it, SavedAs is empty and SaveErr is set.
	SavedAs string
	SaveErr error
}

// saveTail durably copies the bytes of f from off on, which the caller is about
// to remove, and records the truncation. It does nothing if they are all zero.
func (w *WAL) saveTail(f *file, off int64) error {
	end, err := dataEnd(f, off)
	if err != nil || end == off {
		return err
	}
	t := Truncation{File: f.name, Offset: off, Bytes: end - off}
	t.SavedAs, t.SaveErr = w.copyTail(f, off, t.Bytes)
	// A node with a full disk must still start, so that consumers can drain it.
	if t.SaveErr != nil && !errors.Is(t.SaveErr, vfs.ErrNoSpace) {
		return fmt.Errorf("wal: save the end of %s before truncating it: %w", f.name, t.SaveErr)
	}
	w.recovery.Truncations = append(w.recovery.Truncations, t)
	return nil
}

// dataEnd returns the offset after the last non-zero byte of f, at least off.
func dataEnd(f *file, off int64) (int64, error) {
	s, err := newScanner(f)
	if err != nil {
		return 0, err
	}

	end := off
	for ; off < s.size; off += scanWindow {
		b, err := s.window(off, scanWindow)
		if err != nil {
			return 0, err
		}
		if bytes.Count(b, []byte{0}) < len(b) { // much faster than TrimRight on reserved space
			end = off + int64(len(bytes.TrimRight(b, "\x00")))
		}
	}
	return end, nil
}

// copyTail writes n bytes of f at off to a new file beside it and returns its name.
func (w *WAL) copyTail(f *file, off, n int64) (string, error) {
	earlier, _, err := w.savedCopies(f, off) // the log may have been truncated at this offset before
	if err != nil {
		return "", err
	}

	name := copyName(f, off, earlier+1)
	out, err := w.fs.Create(name)
	if err != nil {
		return "", err
	}

	if _, err = io.Copy(io.NewOffsetWriter(out, 0), io.NewSectionReader(f, off, n)); err == nil {
		err = out.Sync()
	}
	if err = errors.Join(err, out.Close(), w.fs.SyncDir(w.dir)); err != nil {
		return "", errors.Join(err, w.fs.Remove(name))
	}
	return name, nil
}

// copyName returns the name of the nth copy of bytes that were removed from f at off, counting from 1.
func copyName(f *file, off int64, n int) string {
	return fmt.Sprintf("%s.%d.%d.truncated", f.name, off, n)
}

// savedCopies returns how many copies there are of bytes that were removed from f at off, and the size of the largest.
func (w *WAL) savedCopies(f *file, off int64) (count int, largest int64, err error) {
	for ; ; count++ {
		size, err := w.fs.Size(copyName(f, off, count+1))
		if errors.Is(err, fs.ErrNotExist) {
			return count, largest, nil
		}
		if err != nil {
			return 0, 0, err
		}
		largest = max(largest, size)
	}
}

// staleBytes returns how many bytes after the last frame of f must be zeroed. dirty means that some of those bytes are
// not zero; staleBytes then saves a copy of them. The result includes the bytes that an earlier recovery has zeroed,
// because the sync of those zeros may have failed.
func (w *WAL) staleBytes(f *file, dirty bool) (int64, error) {
	_, stale, err := w.savedCopies(f, f.end)
	if err != nil {
		return 0, fmt.Errorf("wal: %w", err)
	}
	stale = min(stale, f.limit-f.end)
	if !dirty {
		return stale, nil
	}

	if err := w.saveTail(f, f.end); err != nil {
		return 0, err
	}
	end, err := dataEnd(f, f.end)
	return max(stale, end-f.end), err
}

// zeroRange overwrites the bytes of f in [from, to) with zeros.
func zeroRange(f *file, from, to int64) error {
	zeros := make([]byte, min(scanWindow, to-from))
	for off := from; off < to; off += scanWindow {
		if _, err := f.WriteAt(zeros[:min(scanWindow, to-off)], off); err != nil {
			return err
		}
	}
	return nil
}
