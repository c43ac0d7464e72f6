package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/trivium-mq/trivium/storage/objectstore"
)

// Origin is a backup to read; see FromPath and FromBucket.
type Origin func(context.Context) (*contents, error)

// contents is an open backup.
type contents struct {
	name     string // for errors
	manifest *backupManifest
	open     func(backupFile) (io.ReadCloser, error) // fs.ErrNotExist if the file is missing
	key      func(backupFile) string                 // in the object store; nil for other backups
	closer   io.Closer                               // may be nil
}

func (c *contents) close() {
	if c.closer != nil {
		_ = c.closer.Close() // it was only read
	}
}

// read copies a file to w. The error matches ErrBackup if the file is missing or corrupt.
func (c *contents) read(m *meter, w io.Writer, f backupFile) error {
	r, err := c.open(f)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w: %s/%s is missing", ErrBackup, c.name, f.Name)
	} else if err != nil {
		return err
	}

	sum, size, err := m.copy(w, io.LimitReader(r, f.Size+1))
	if err = errors.Join(err, r.Close()); err != nil {
		return fmt.Errorf("copy %s/%s: %w", c.name, f.Name, err)
	}
	if size != f.Size || sum != f.Sum {
		return fmt.Errorf("%w: %s/%s is corrupt: checksum mismatch", ErrBackup, c.name, f.Name)
	}
	return nil
}

// retryOutage repeats the copy of a file for a while if the object store is unavailable.
func retryOutage(m *meter, attempt func() error) (err error) {
	done := m.done
	retry(m.ctx, func() bool {
		m.done = done
		err = attempt()
		return errors.Is(err, objectstore.ErrUnavailable)
	})
	return err
}

// Verify reads all files of a backup, and returns the names of those that are missing or do not
// match their checksum. progress, if not nil, is called with the bytes read and their total.
func Verify(ctx context.Context, from Origin, progress func(done, total int64)) (s Summary, damaged []string, err error) {
	c, err := from(ctx)
	if err != nil {
		return s, nil, err
	}
	defer c.close()

	s = c.manifest.summary()
	m := &meter{ctx: ctx, report: progress, total: s.Bytes}
	for _, f := range c.manifest.Files {
		err := retryOutage(m, func() error { return c.read(m, io.Discard, f) })
		if errors.Is(err, ErrBackup) {
			damaged = append(damaged, f.Name)
		} else if err != nil {
			return s, nil, err
		}
	}
	return s, damaged, nil
}
