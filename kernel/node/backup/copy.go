package backup

import (
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"math"
	"time"

	"github.com/trivium-mq/trivium/storage/objectstore"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// backupChunk is the read size. A copy is synced every backupSync bytes, because one
	// large final sync would stall WAL syncs.
	backupChunk = 256 << 10
	backupSync  = 4 << 20
)

// meter limits the rate of copies and reports their progress.
type meter struct {
	ctx    context.Context
	rate   int64                   // bytes per second; 0 means unlimited
	report func(done, total int64) // may be nil

	done, total int64
	unpaced     int64 // bytes read since the last pause
}

// advance counts bytes as done.
func (m *meter) advance(bytes int64) {
	m.done += bytes
	if m.report != nil {
		m.report(min(m.done, m.total), m.total)
	}
}

// pace enforces the rate limit after a read. It fails when the context ends.
func (m *meter) pace(bytes int) error {
	m.unpaced += int64(bytes)
	if m.rate == 0 || m.unpaced < m.rate/20 {
		return m.ctx.Err()
	}
	wait := time.Duration(float64(m.unpaced) / float64(m.rate) * float64(time.Second))
	m.unpaced = 0
	if !wakeup.Sleep(m.ctx, wait) {
		return m.ctx.Err()
	}
	return nil
}

// copy copies r to w and returns the checksum and number of its bytes.
func (m *meter) copy(w io.Writer, r io.Reader) (sum objectstore.Checksum, size int64, err error) {
	hash := sha256.New()
	w = io.MultiWriter(w, hash)
	buf := make([]byte, backupChunk)
	for {
		n, err := r.Read(buf)
		if _, err := w.Write(buf[:n]); err != nil {
			return sum, size, err
		}

		size += int64(n)
		m.advance(int64(n))
		if errors.Is(err, io.EOF) {
			return objectstore.Checksum(hash.Sum(nil)), size, m.pace(n)
		}

		if err == nil {
			err = m.pace(n)
		}
		if err != nil {
			return sum, size, err
		}
	}
}

// openFile opens a file for sequential reading.
func openFile(fsys vfs.FS, name string) (io.ReadCloser, error) {
	f, err := openLocalFile(fsys, name)
	if err != nil {
		return nil, err
	}
	return struct {
		io.Reader
		io.Closer
	}{io.NewSectionReader(f, 0, math.MaxInt64), f}, nil
}

// fileWriter appends to a new file, and syncs it periodically and at Close.
type fileWriter struct {
	f            vfs.File
	size, synced int64
}

func createFile(fsys vfs.FS, name string) (*fileWriter, error) {
	f, err := fsys.Create(name)
	return &fileWriter{f: f}, err
}

func (w *fileWriter) Write(p []byte) (int, error) {
	n, err := w.f.WriteAt(p, w.size)
	w.size += int64(n)
	if err == nil && w.size-w.synced >= backupSync {
		w.synced = w.size
		err = w.f.Sync()
	}
	return n, err
}

func (w *fileWriter) Close() error { return errors.Join(w.f.Sync(), w.f.Close()) }
