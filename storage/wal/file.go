package wal

import (
	"errors"
	"fmt"
	"io"
	"path"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/trivium-mq/trivium/storage/vfs"
)

const fileSuffix = ".wal"

func fileName(dir string, seq uint64) string {
	return path.Join(dir, fmt.Sprintf("%016x%s", seq, fileSuffix))
}

// parseFileName returns the sequence number; ok is false for other files.
func parseFileName(name string) (seq uint64, ok bool) {
	hex, found := strings.CutSuffix(name, fileSuffix)
	if !found || len(hex) != 16 {
		return 0, false
	}
	seq, err := strconv.ParseUint(hex, 16, 64)
	return seq, err == nil && seq > 0
}

// file is one file of the log. Only the writer changes end, durable and limit.
type file struct {
	vfs.File
	name string
	seq  uint64
	salt uint32

	end     int64 // offset of the next frame
	durable int64 // everything before it is synced
	limit   int64 // reserved size

	live      atomic.Int64 // entries in this file that a group still needs
	liveBytes atomic.Int64
	refs      atomic.Int64 // readers, plus one while the log owns the file
}

// createFile creates a durable file with its header and preallocated space. A full disk
// is detected here, before anything is appended.
func createFile(fs vfs.FS, dir string, seq uint64, size int64, salt uint32) (*file, error) {
	name := fileName(dir, seq)
	f, err := fs.Create(name)
	if err != nil {
		return nil, fmt.Errorf("wal: new file: %w", err)
	}

	err = f.Preallocate(size)
	if err == nil {
		// Sync the size before writing the header, because a file that is shorter than its header says is corrupt.
		err = syncFile(f)
	}
	if err == nil {
		_, err = f.WriteAt(putFileHeader(seq, salt, size), 0)
	}
	if err == nil {
		err = syncFile(f)
	}
	if err == nil {
		err = fs.SyncDir(dir)
	}

	if err != nil {
		// The file holds no frames; recovery removes it if this fails.
		_ = f.Close()
		_ = fs.Remove(name)
		return nil, fmt.Errorf("wal: new file %s: %w", name, err)
	}

	out := &file{
		File:    f,
		name:    name,
		seq:     seq,
		salt:    salt,
		end:     fileHeaderSize,
		durable: fileHeaderSize,
		limit:   size,
	}
	out.refs.Store(1)
	return out, nil
}

// openFile opens an existing file. blank is true if its creation was interrupted before
// the header was durable, so that it holds no frames.
func openFile(fs vfs.FS, dir string, seq uint64) (f *file, blank bool, err error) {
	name := fileName(dir, seq)
	h, err := fs.OpenFile(name)
	if err != nil {
		return nil, false, fmt.Errorf("wal: %w", err)
	}

	defer func() {
		if f == nil {
			_ = h.Close()
		}
	}()

	size, err := h.Size()
	if err != nil {
		return nil, false, fmt.Errorf("wal: %s: %w", name, err)
	}
	if size > maxFileSize {
		return nil, false, corrupt(name, maxFileSize, "file too large")
	}

	head := make([]byte, fileHeaderSize)
	if _, err := h.ReadAt(head, 0); err != nil && !errors.Is(err, io.EOF) {
		return nil, false, fmt.Errorf("wal: %s: %w", name, err)
	}

	salt, err := getFileHeader(head, seq)
	if errors.Is(err, errVersion) {
		return nil, false, fmt.Errorf("wal: %s: %w %d", name, ErrVersion, head[4])
	}

	if err != nil {
		// Only a file of zeros is an interrupted creation. Any other bad header is corruption, because the
		// file may hold frames that were acknowledged.
		zero, zerr := isZero(h, 0, size)
		if zerr != nil {
			return nil, false, fmt.Errorf("wal: %s: %w", name, zerr)
		}
		if zero {
			return nil, true, nil
		}
		return nil, false, corrupt(name, 0, err.Error())
	}

	// A file gets its full size when it is created, so a shorter file has lost its end.
	if want := reservedSize(head); size < want {
		return nil, false, corrupt(name, size, fmt.Sprintf("the file ends here, but was created with %d bytes", want))
	}

	f = &file{File: h, name: name, seq: seq, salt: salt, limit: size}
	f.refs.Store(1)
	return f, false, nil
}

func corrupt(name string, off int64, what string) error {
	return fmt.Errorf("%w: %s at offset %d: %s", ErrCorrupt, name, off, what)
}

// isZero reports whether [from, to) is all zeros.
func isZero(f vfs.File, from, to int64) (bool, error) {
	buf := make([]byte, min(scanWindow, max(0, to-from)))
	for from < to {
		b := buf[:min(int64(len(buf)), to-from)]
		if _, err := f.ReadAt(b, from); err != nil && !errors.Is(err, io.EOF) {
			return false, err
		}
		from += int64(len(b))
		for ; len(b) > 0; b = b[min(len(b), frameAlign):] {
			if !isZeroWord(b[:min(len(b), frameAlign)]) {
				return false, nil
			}
		}
	}
	return true, nil
}

// hold adds n live entries of the given frame size; n may be negative.
func (f *file) hold(n int64, bytes int64) {
	f.live.Add(n)
	f.liveBytes.Add(n * bytes)
}

// release drops a reference and closes the file with the last one.
func (f *file) release() error {
	if f.refs.Add(-1) == 0 {
		return f.Close()
	}
	return nil
}

// read reads and verifies the frame of the given size at off.
func (f *file) read(off int64, size int64) (h frame, data, ext []byte, err error) {
	return f.readInto(make([]byte, size), off)
}

// readInto reads and verifies the frame of len(buf) bytes at off. The results alias buf.
func (f *file) readInto(buf []byte, off int64) (h frame, data, ext []byte, err error) {
	size := int64(len(buf))
	if n, err := f.ReadAt(buf, off); errors.Is(err, io.EOF) && int64(n) < size {
		return h, nil, nil, corrupt(f.name, off, "the file ends within the frame")
	} else if err != nil && !errors.Is(err, io.EOF) {
		return h, nil, nil, fmt.Errorf("wal: %s: %w", f.name, err)
	}

	h, ok := getFrame(buf, f.salt)
	if !ok || h.size() != size {
		return h, nil, nil, corrupt(f.name, off, "invalid frame header")
	}

	end := frameHeaderSize + int(h.length)
	data = buf[frameHeaderSize:end:end]
	if h.ext > 0 {
		ext = buf[end : end+int(h.ext) : end+int(h.ext)]
	}
	if dataSum(data, ext) != h.dataSum {
		return h, nil, nil, corrupt(f.name, off, "data checksum mismatch")
	}
	return h, data, ext, nil
}
