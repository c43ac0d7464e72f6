package log

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/trivium-mq/trivium/storage/segment"
)

const (
	suffix     = ".seg"
	tempSuffix = ".seg.tmp"
	partSuffix = ".seg.part" // see Fetch
)

// segmentFile is a segment that the log refers to.
type segmentFile struct {
	meta      SegmentMeta
	open      atomic.Pointer[segment.File] // nil while the file is missing; written under Log.mu
	err       error                        // why the file is missing
	runs      atomic.Int32                 // number of live runs
	live      atomic.Int64                 // size of the batches in live runs
	pins      int                          // plans and transfers that need the file; guarded by Log.mu
	replaced  bool                         // replaced by a merge; guarded by Log.mu
	evicted   atomic.Bool                  // only the summary is on disk; written under Log.mu
	localPins int                          // those of pins that need the local copy; guarded by Log.mu
	// superseded holds the partitions whose runs in this file were rewritten by compaction.
	// Install writes it; later plans and the writer read it.
	superseded map[uint64]bool
}

// file returns nil while the segment is missing.
func (s *segmentFile) file() *segment.File { return s.open.Load() }

func (s *segmentFile) supersede(partition uint64) {
	if s.superseded == nil {
		s.superseded = make(map[uint64]bool)
	}
	s.superseded[partition] = true
}

// supersededRuns lists the superseded runs of segments for a manifest.
func supersededRuns(segments []*segmentFile) (list []RunID) {
	for _, s := range segments {
		for _, partition := range slices.Sorted(maps.Keys(s.superseded)) {
			list = append(list, RunID{s.meta.ID, partition})
		}
	}
	return list
}

// SegmentName returns the base name of a segment file.
func SegmentName(id uint64) string { return fmt.Sprintf("%016x%s", id, suffix) }

// SegmentID is the inverse of SegmentName.
func SegmentID(name string) (id uint64, ok bool) {
	digits, ok := strings.CutSuffix(name, suffix)
	if !ok {
		return 0, false
	}
	id, err := strconv.ParseUint(digits, 16, 64)
	return id, err == nil && SegmentName(id) == name
}

func (l *Log) path(id uint64) string { return path.Join(l.dir, SegmentName(id)) }

func (l *Log) partPath(id uint64) string { return l.path(id) + partSuffix[len(suffix):] }

// openSegments opens the segments of m and removes the files that neither m nor a
// retained manifest lists.
func (l *Log) openSegments(m *Manifest, kept []*Manifest) error {
	spare := make(map[string]uint64)
	for _, older := range kept {
		if older.Index >= m.Index {
			continue // replay recreates newer segments
		}
		for _, meta := range older.Segments {
			spare[SegmentName(meta.ID)] = meta.ID
		}
	}

	superseded := make(map[uint64][]uint64)
	for _, r := range m.Superseded {
		superseded[r.Segment] = append(superseded[r.Segment], r.Partition)
	}

	known := make(map[string]bool, len(m.Segments))
	for _, meta := range m.Segments {
		known[SegmentName(meta.ID)] = true
		s := &segmentFile{meta: meta}
		for _, partition := range superseded[meta.ID] {
			s.supersede(partition)
		}

		l.segments = append(l.segments, s)
		if err := l.openSegment(s); err != nil {
			if errors.Is(err, segment.ErrVersion) || refused(err) {
				return err
			}
			s.err = err
			l.missing[meta.ID] = s
			l.absent.Add(1)
		}
	}

	names, err := l.fs.List(l.dir)
	if err != nil {
		return err
	}

	for _, file := range names {
		name := file
		if whole, ok := segmentOfSummary(file); ok {
			name = whole
		} else if whole, ok := segmentOfSummary(strings.TrimSuffix(file, ".tmp")); ok {
			name = whole + ".tmp"
		}

		if id, ok := spare[name]; ok && !known[name] {
			l.spare = append(l.spare, id)
		} else if whole, ok := strings.CutSuffix(name, partSuffix); ok && l.wants(whole+suffix) {
			continue
		} else if !known[name] && (strings.HasSuffix(name, suffix) || strings.HasSuffix(name, tempSuffix) || ok) {
			if err := l.fs.Remove(path.Join(l.dir, file)); err != nil {
				return fmt.Errorf("remove unknown segment: %w", err)
			}
		}
	}

	return errors.Join(l.readLostMarks(names), l.removeOrphanLinks(names))
}

// refused reports whether opening a file failed for a reason unrelated to its content.
func refused(err error) bool {
	return errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// openSegment opens a segment file and adds its runs to the partitions.
func (l *Log) openSegment(s *segmentFile) error {
	file, err := l.openFile(s.meta)
	if err == nil {
		if err = s.meta.match(file); err != nil {
			_ = file.Close()
		}
	}

	evicted := err != nil
	if evicted {
		if refused(err) {
			return err
		}
		var summaryErr error
		if file, summaryErr = openSummary(l.fs, l.dir, s.meta, l.remote); summaryErr != nil {
			return err
		}
		l.tiered.Store(true)
	}

	l.mu.Lock()
	s.evicted.Store(evicted)
	s.open.Store(file)
	s.err = nil
	l.mu.Unlock()

	for _, r := range file.TakeRuns() {
		if p := l.parts[r.Partition]; p != nil && !s.superseded[r.Partition] {
			p.addRun(run{r, s})
		}
	}
	return nil
}

// openFile opens a segment file. If only the header or footer is corrupt, it rewrites
// them after checking the rest against the manifest.
func (l *Log) openFile(meta SegmentMeta) (*segment.File, error) {
	name := l.path(meta.ID)
	file, err := segment.Open(l.fs, name)
	if errors.Is(err, ErrCorrupt) || errors.Is(err, segment.ErrVersion) {
		if segment.Repair(l.fs, name, meta.ID, meta.Size, meta.Checksum) == nil {
			l.repaired = append(l.repaired, meta.ID)
			return segment.Open(l.fs, name)
		}
	}
	return file, err
}

// addRun inserts a run in offset order, unless it is below Start.
func (p *Partition) addRun(r run) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if r.End <= p.start.Load() {
		return
	}
	at, _ := slices.BinarySearchFunc(p.runs, r.Base, func(a run, base int64) int {
		if a.Base < base {
			return -1
		}
		return 1
	})
	p.runs = slices.Insert(slices.Clone(p.runs), at, r)
	p.hold(&r)
}

// hold adds a run to the size counters; release is the inverse.
func (p *Partition) hold(r *run) {
	p.size.Add(r.Bytes)
	r.seg.runs.Add(1)
	r.seg.live.Add(r.Bytes)
}

// MissingSegment is a segment of the manifest whose file is unusable.
type MissingSegment struct {
	SegmentMeta
	Err error // matches fs.ErrNotExist or ErrCorrupt
	// Remote means that the object store has the segment, so that only its summary is needed.
	Remote bool
}

// Missing lists the segments whose files are absent or cannot be opened. The caller
// restores them from another node with Fetch and Adopt.
func (l *Log) Missing() []MissingSegment {
	l.mu.RLock()
	defer l.mu.RUnlock()
	var out []MissingSegment
	for _, s := range l.segments {
		if s.file() == nil {
			out = append(out, MissingSegment{s.meta, s.err, l.isRemote(s)})
		}
	}
	return out
}

// Complete reports whether no segment is missing.
func (l *Log) Complete() bool { return l.absent.Load() == 0 }

// Repaired lists the segments whose header or footer Open rewrote. Their data is intact,
// but the disk may be failing. Writer only.
func (l *Log) Repaired() []uint64 { return l.repaired }

// Adopt starts using a fetched file in place of a missing or corrupt one. If the segment
// is no longer needed, Adopt removes the file and returns an error matching
// fs.ErrNotExist. Writer only.
func (l *Log) Adopt(id uint64) error {
	s, missing := l.wanted(id)
	switch {
	case s == nil:
		return errors.Join(fmt.Errorf("log: adopt segment %x: %w", id, fs.ErrNotExist), l.removeIfExists(l.path(id)))
	case !missing:
		return l.reopen(s)
	}

	if err := l.openSegment(s); err != nil {
		return fmt.Errorf("log: adopt: %w", err)
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	delete(l.missing, id)
	l.absent.Add(-1)
	return nil
}

// Check reads a whole segment file and compares its checksum with the footer and the
// manifest. The error matches ErrCorrupt if they differ.
func (l *Log) Check(id uint64) error { return l.CheckPaced(id, nil) }

// Send returns the raw bytes of a segment, for transfer to another node. The segment is
// not removed or evicted until close is called.
func (l *Log) Send(id uint64) (r *io.SectionReader, close func(), err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.segments {
		if s.meta.ID == id && s.file() != nil && !s.evicted.Load() {
			return s.file().Reader(), l.pinLocal(s), nil
		}
	}
	return nil, nil, fmt.Errorf("log: send segment %x: %w", id, fs.ErrNotExist)
}

// Pin prevents the removal of the segments in m until release is called, so that a peer
// that received m can fetch them.
func (l *Log) Pin(m *Manifest) (release func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var pinned []*segmentFile
	for _, s := range l.segments {
		if slices.ContainsFunc(m.Segments, func(meta SegmentMeta) bool { return meta.ID == s.meta.ID }) {
			s.pins++
			pinned = append(pinned, s)
		}
	}
	return func() { l.unpin(pinned...) }
}

func (l *Log) unpin(segments ...*segmentFile) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range segments {
		s.pins--
	}
}

// Sweep removes the segment files that have no live runs and are not listed in the
// manifests of the retained checkpoints. It may be called from any goroutine after a
// checkpoint is written.
func (l *Log) Sweep(kept ...*Manifest) error {
	named := make(map[uint64]bool)
	for _, m := range kept {
		for _, s := range m.Segments {
			named[s.ID] = true
		}
	}

	var dead []*segmentFile
	l.mu.Lock()
	l.segments = slices.DeleteFunc(slices.Clone(l.segments), func(s *segmentFile) bool {
		if s.file() == nil || s.runs.Load() > 0 || s.pins > 0 || named[s.meta.ID] {
			return false
		}
		dead = append(dead, s)
		return true
	})

	var remove []uint64
	l.spare = slices.DeleteFunc(l.spare, func(id uint64) bool {
		if !named[id] {
			remove = append(remove, id)
		}
		return !named[id]
	})
	l.mu.Unlock()

	var errs []error
	for _, s := range dead {
		errs = append(errs, s.file().Close())
		remove = append(remove, s.meta.ID)
	}

	for _, id := range remove {
		errs = append(errs, l.removeFiles(id))
	}
	if len(remove) > 0 {
		errs = append(errs, l.fs.SyncDir(l.dir))
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("log: sweep %s: %w", l.dir, err)
	}
	return nil
}

// removeFiles deletes a segment's file, its summary, and what is left of a download of a remote one.
func (l *Log) removeFiles(id uint64) error {
	err := l.removeIfExists(l.path(id))
	if _, sizeErr := l.fs.Size(l.summaryPath(id)); sizeErr == nil {
		err = errors.Join(err, l.fs.Remove(l.summaryPath(id)))
		if _, sizeErr := l.fs.Size(l.partPath(id)); sizeErr == nil {
			err = errors.Join(err, l.fs.Remove(l.partPath(id)))
		}
	}
	return err
}

// SegmentStat describes a segment, for metrics and for selecting merges.
type SegmentStat struct {
	SegmentMeta
	Runs      int   // live runs
	LiveBytes int64 // size of their batches; a shared batch counts once per run
	Missing   bool  // see Log.Missing
	Remote    bool  // the object store has it
	Evicted   bool  // this replica has no copy of its own
}

// Segments lists the segments, oldest content first.
func (l *Log) Segments() []SegmentStat {
	l.mu.RLock()
	defer l.mu.RUnlock()
	out := make([]SegmentStat, len(l.segments))
	for i, s := range l.segments {
		out[i] = SegmentStat{s.meta, int(s.runs.Load()), s.live.Load(), s.file() == nil, l.isRemote(s), s.evicted.Load()}
	}
	return out
}
