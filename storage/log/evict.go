package log

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/storage/segment"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// summarySuffix ends the name of a summary file, which is all that remains on disk of a segment that was evicted to the
// object store. The file holds the result of segment.ReadSummary, so the log can open without the object store.
const summarySuffix = ".runs"

// ErrInUse is returned by Evict while a merge, a backup or a peer needs the local copy.
var ErrInUse = errors.New("log: the local copy of the segment is in use")

// SummaryName returns the base name of a segment's summary file.
func SummaryName(id uint64) string { return fmt.Sprintf("%016x%s", id, summarySuffix) }

func (l *Log) summaryPath(id uint64) string { return path.Join(l.dir, SummaryName(id)) }

// segmentOfSummary returns the name of the segment that a summary file belongs to.
func segmentOfSummary(name string) (segment string, ok bool) {
	stem, ok := strings.CutSuffix(name, summarySuffix)
	return stem + suffix, ok
}

// evictedReader reads an evicted segment: the summary from its file, the rest from the object
// store. It keeps no file open, because there may be very many.
type evictedReader struct {
	fs       vfs.FS
	summary  string
	remote   Remote
	meta     SegmentMeta
	tablePos int64
}

func (r *evictedReader) ReadAt(b []byte, pos int64) (int, error) {
	if pos >= segment.HeaderSize && pos < r.tablePos {
		if pending := r.remote.Read(r.meta, b, pos); pending != nil {
			return 0, pending
		}
		return len(b), nil
	}

	if pos >= r.tablePos {
		pos -= r.tablePos - segment.HeaderSize
	}
	file, err := r.fs.Open(r.summary)
	if err != nil {
		return 0, err
	}
	n, err := file.ReadAt(b, pos)
	return n, errors.Join(err, file.Close())
}

// Close implements segment.Content.
func (r *evictedReader) Close() error { return nil }

// readSummary verifies the summary file of a segment in dir, and returns its run table.
func readSummary(fsys vfs.FS, dir string, meta SegmentMeta) (segment.Table, error) {
	name := path.Join(dir, SummaryName(meta.ID))
	size, err := fsys.Size(name)
	if err != nil {
		return segment.Table{}, err
	}
	if size < segment.HeaderSize+segment.FooterSize || size > meta.Size {
		return segment.Table{}, fmt.Errorf("%w: %s has %d bytes", ErrCorrupt, name, size)
	}

	r := &evictedReader{fs: fsys, summary: name, remote: noRemote{}, meta: meta, tablePos: meta.Size - size + segment.HeaderSize}
	file, table, err := segment.OpenReader(name, r, meta.Size)
	if err != nil {
		return segment.Table{}, err
	}
	return table, meta.match(file)
}

// SummaryRuns returns the runs of a segment from its summary file in dir.
func SummaryRuns(fsys vfs.FS, dir string, meta SegmentMeta) ([]segment.Run, error) {
	table, err := readSummary(fsys, dir, meta)
	return table.Runs, err
}

// CheckSummary verifies the summary of an evicted segment. If the summary is damaged, CheckSummary reports that to
// Options.Remote, which can save the summary again, and returns an error.
func (l *Log) CheckSummary(meta SegmentMeta) error {
	_, err := readSummary(l.fs, l.dir, meta)
	if s, _ := l.wanted(meta.ID); err == nil || refused(err) || s == nil || !s.evicted.Load() {
		return nil
	}
	_ = l.remote.Damaged(meta, &CorruptionError{File: l.summaryPath(meta.ID), Last: -1, Err: err}) // no reader waits
	return err
}

// SaveSummary writes a segment's summary file, unless an intact summary exists. It reads the segment from r, or from
// the local copy if r is nil. Once its summary is saved, a missing segment can be passed to Adopt.
func (l *Log) SaveSummary(meta SegmentMeta, r io.ReaderAt) error {
	l.summaryMu.Lock()
	defer l.summaryMu.Unlock()

	if _, err := readSummary(l.fs, l.dir, meta); err == nil {
		return nil
	}
	if r == nil {
		local, release, err := l.Send(meta.ID)
		if err != nil {
			return err
		}
		defer release()
		r = local
	}

	summary, err := segment.ReadSummary(r, meta.Size)
	if err == nil {
		err = vfs.ReplaceFile(l.fs, l.summaryPath(meta.ID), summary)
	}
	if err == nil {
		_, err = readSummary(l.fs, l.dir, meta)
	}
	if err != nil {
		return fmt.Errorf("log: save %s: %w", SummaryName(meta.ID), err)
	}
	return nil
}

// Evict makes readers use the object of a remote segment, whose summary must be saved. The caller
// then calls remove to delete the local copy, which is slow and may run in any goroutine. Writer only.
func (l *Log) Evict(meta SegmentMeta) (remove func() error, err error) {
	table, err := readSummary(l.fs, l.dir, meta)
	if err != nil {
		return nil, fmt.Errorf("log: evict %s: %w", SegmentName(meta.ID), err)
	}

	s, missing := l.wanted(meta.ID)
	l.mu.Lock()
	defer l.mu.Unlock()

	switch {
	case s == nil || missing || s.evicted.Load() || !s.remote || s.removed:
		return nil, fmt.Errorf("log: evict %s: %w", SegmentName(meta.ID), fs.ErrNotExist)
	case s.localPins > 0 || slices.ContainsFunc(l.plans, func(p *Plan) bool { return p.merge }):
		return nil, ErrInUse
	}

	// Readers of the old file get vfs.ErrClosed and retry.
	old := l.setFile(s, segmentInfo{tablePos: table.Pos, saved: table.Saved}, true)
	return func() error { return errors.Join(old.Close(), l.removeIfExists(l.path(meta.ID))) }, nil
}

// removeIfExists deletes the file of a segment, and its links.
func (l *Log) removeIfExists(name string) error {
	if err := segment.Remove(l.fs, name); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// PinLocal prevents the eviction of the segments in m until release is called.
func (l *Log) PinLocal(m *Manifest) (release func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.pinLocal(l.listedIn(m)...)
}

// pinLocal prevents the removal and the eviction of segments. The caller holds mu.
func (l *Log) pinLocal(segments ...*segmentFile) (release func()) {
	for _, s := range segments {
		s.pins++
		s.localPins++
	}
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		for _, s := range segments {
			s.pins--
			s.localPins--
		}
	}
}

// waitingFile returns the segment's file for merges and compactions. If the segment is evicted, reads wait until the
// bytes have arrived from the object store or the store has failed, instead of returning a PendingError at once.
func (s *segmentFile) waitingFile() *segment.File {
	file := s.file()
	if !s.evicted.Load() {
		return file
	}
	return file.WithReader(waitingReader{file.Reader()})
}

type waitingReader struct{ io.ReaderAt }

func (r waitingReader) ReadAt(b []byte, pos int64) (n int, err error) {
	err = Await(context.Background(), func() (err error) {
		n, err = r.ReaderAt.ReadAt(b, pos)
		return err
	})
	return n, err
}

// rewriteError returns the error with which a merge or a compaction step fails. If err names a corrupt segment,
// rewriteError reports the damage through Log.readError.
func (p *Plan) rewriteError(err error) error {
	if pending := AsPending(err); pending != nil {
		return pending
	}
	if e, ok := errors.AsType[*CorruptionError](err); ok {
		name := path.Base(e.File)
		if whole, evicted := segmentOfSummary(name); evicted {
			name = whole
		}
		id, _ := SegmentID(name)
		if s, _ := p.log.wanted(id); s != nil {
			return p.log.readError(s, err)
		}
	}
	return err
}

// PinnedLocal reports whether a backup or a peer needs the local copy of a segment.
func (l *Log) PinnedLocal(id uint64) bool {
	s, _ := l.wanted(id)
	l.mu.RLock()
	defer l.mu.RUnlock()
	return s != nil && s.localPins > 0
}
