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
	Offset int64 // of the first removed byte
	Bytes  int64 // removed, not counting trailing zeros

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
	var name string
	for i := 1; ; i++ { // the log may have been truncated at this offset before
		name = fmt.Sprintf("%s.%d.%d.truncated", f.name, off, i)
		_, err := w.fs.Size(name)
		if errors.Is(err, fs.ErrNotExist) {
			break
		}
		if err != nil {
			return "", err
		}
	}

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

// zeroTail overwrites the bytes after the last frame of f with zeros.
func zeroTail(f *file) error {
	end, err := dataEnd(f, f.end)
	if err != nil {
		return err
	}

	zeros := make([]byte, min(scanWindow, end-f.end))
	for off := f.end; off < end; off += scanWindow {
		if _, err := f.WriteAt(zeros[:min(scanWindow, end-off)], off); err != nil {
			return err
		}
	}
	return nil
}
