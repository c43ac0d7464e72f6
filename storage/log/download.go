package log

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/trivium-mq/trivium/storage/segment"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// fetchSync is the number of bytes written between syncs. One large sync at the end
// would delay other syncs on the same disk. All but the last fetchSync bytes of a partial file
// are durable.
const fetchSync = 4 << 20

// Fetch receives a segment file from another node. A partial file survives an
// interruption or a restart, and the next Fetch resumes it. A Fetch is not safe for
// concurrent use.
type Fetch struct {
	log      *Log
	meta     SegmentMeta
	name     string
	file     vfs.File
	at       int64
	unsynced int // bytes written since the last sync
}

// Fetch starts or resumes the download of a missing, corrupt or evicted segment. The error
// matches fs.ErrNotExist if the log no longer has the segment.
func (l *Log) Fetch(id uint64) (*Fetch, error) {
	s, _ := l.wanted(id)
	if s == nil {
		return nil, fmt.Errorf("log: fetch segment %x: %w", id, fs.ErrNotExist)
	}

	f := &Fetch{log: l, meta: s.meta, name: l.partPath(id)}
	file, err := l.fs.OpenFile(f.name)
	if errors.Is(err, fs.ErrNotExist) {
		file, err = l.fs.Create(f.name)
	}
	if err != nil {
		return nil, fmt.Errorf("log: fetch: %w", err)
	}

	f.file = file
	if f.at, err = file.Size(); err == nil && f.at > f.meta.Size {
		f.at, err = 0, file.Truncate(0)
	}
	if err == nil {
		err = f.rewriteTail()
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("log: fetch %s: %w", f.name, err), file.Close())
	}
	return f, nil
}

// rewriteTail writes the end of a partial file again and syncs it. If an earlier sync of those bytes failed, they are
// still readable, but no later sync would make them durable without a new write.
func (f *Fetch) rewriteTail() error {
	tail := make([]byte, min(f.at, fetchSync))
	if len(tail) == 0 {
		return nil
	}

	off := f.at - int64(len(tail))
	if n, err := f.file.ReadAt(tail, off); n < len(tail) {
		return err
	}
	if _, err := f.file.WriteAt(tail, off); err != nil {
		return err
	}
	return f.file.Sync()
}

// wanted returns the segment with the given ID, or nil, and whether its file is missing.
func (l *Log) wanted(id uint64) (s *segmentFile, missing bool) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	s = l.missing[id]
	if s != nil {
		return s, true
	}
	return l.byID[id], false
}

// wants reports whether the named segment file is missing.
func (l *Log) wants(name string) bool {
	id, ok := SegmentID(name)
	return ok && l.missing[id] != nil
}

// Offset returns the number of bytes received so far.
func (f *Fetch) Offset() int64 { return f.at }

// Size returns the size of the complete file.
func (f *Fetch) Size() int64 { return f.meta.Size }

// Write appends b to the file. Writing beyond Size returns an error matching ErrCorrupt.
// After any error the caller must call Stop.
func (f *Fetch) Write(b []byte) (int, error) {
	if int64(len(b)) > f.meta.Size-f.at {
		return 0, fmt.Errorf("log: fetch %s: %w: more than %d bytes", f.name, ErrCorrupt, f.meta.Size)
	}

	written := 0
	for written < len(b) {
		part := b[written:min(len(b), written+fetchSync-f.unsynced)]
		n, err := f.file.WriteAt(part, f.at)
		f.at += int64(n)
		f.unsynced += n
		written += n
		if err == nil && f.unsynced == fetchSync {
			f.unsynced = 0
			err = f.file.Sync()
		}
		if err != nil {
			return written, fmt.Errorf("log: fetch: %w", err)
		}
	}
	return written, nil
}

// Finish verifies the file against the manifest and renames it for Adopt. If the error
// matches ErrCorrupt, the file was deleted and the next Fetch starts from the beginning.
func (f *Fetch) Finish() error {
	err := f.file.Sync()
	if err = errors.Join(err, f.file.Close()); err != nil {
		return fmt.Errorf("log: fetch %s: %w", f.name, err)
	}

	l := f.log
	if err := f.check(); err != nil {
		if errors.Is(err, ErrCorrupt) || errors.Is(err, segment.ErrVersion) {
			err = errors.Join(ErrCorrupt, err, l.fs.Remove(f.name))
		}
		return fmt.Errorf("log: fetch: %w", err)
	}
	if err := l.fs.Rename(f.name, l.path(f.meta.ID)); err != nil {
		return fmt.Errorf("log: fetch: %w", err)
	}
	if err := l.fs.SyncDir(l.dir); err != nil {
		return fmt.Errorf("log: fetch: %w", err)
	}

	if err := segment.RemoveLinks(l.fs, l.path(f.meta.ID)); err != nil { // the links belong to the replaced file
		return fmt.Errorf("log: fetch: %w", err)
	}
	return nil
}

func (f *Fetch) check() error {
	file, _, err := segment.Open(f.log.fs, f.name)
	if err != nil {
		return err
	}
	if err = f.meta.match(file); err == nil {
		err = file.Verify()
	}
	return errors.Join(err, file.Close())
}

// match returns an error unless the file has the ID, size and checksum in m.
func (m *SegmentMeta) match(file *segment.File) error {
	if file.ID() != m.ID || file.Size() != m.Size || file.Checksum() != m.Checksum {
		return fmt.Errorf("%w: %s does not match the manifest", ErrCorrupt, file.Name())
	}
	return nil
}

// Stop interrupts the download and keeps the partial file.
func (f *Fetch) Stop() error {
	if err := f.file.Close(); err != nil {
		return fmt.Errorf("log: fetch %s: %w", f.name, err)
	}
	return nil
}

// reopen replaces the open file of a segment by a fetched copy. Readers of the old file
// get vfs.ErrClosed and retry.
func (l *Log) reopen(s *segmentFile) error {
	info, _, err := l.inspectListed(s.meta)
	if err != nil {
		return fmt.Errorf("log: adopt: %w", err)
	}

	l.mu.Lock()
	if s.removed { // a concurrent Sweep has removed the segment
		l.mu.Unlock()
		return errors.Join(fmt.Errorf("log: adopt segment %x: %w", s.meta.ID, fs.ErrNotExist), l.fs.Remove(l.path(s.meta.ID)))
	}
	old := l.setFile(s, info, false)
	l.mu.Unlock()

	if err := old.Close(); err != nil {
		return fmt.Errorf("log: adopt: %w", err)
	}
	return nil
}
