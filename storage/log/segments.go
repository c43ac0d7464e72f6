package log

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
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
	meta       SegmentMeta
	open       atomic.Pointer[segment.File] // nil while the file is missing; written under Log.mu
	err        error                        // why the file is missing
	runs       atomic.Int32                 // number of live runs
	live       atomic.Int64                 // Run.Bytes of the live runs
	stored     atomic.Int64                 // Run.Stored of the live runs
	info       atomic.Pointer[segmentInfo]  // nil while the file is missing
	indexed    atomic.Bool                  // an index file covers it
	unreadable atomic.Bool                  // its run table could not be read for an index file
	removed    bool                         // Sweep has removed the segment; guarded by Log.mu
	pins       int                          // plans and transfers that need the file; guarded by Log.mu
	replaced   bool                         // replaced by a merge; guarded by Log.mu
	remote     bool                         // Log.uploaded has it; guarded by Log.mu
	evicted    atomic.Bool                  // only the summary is on disk; written under Log.mu
	localPins  int                          // number of pins that need the local copy; guarded by Log.mu
}

// segmentInfo is what the log keeps of a segment's run table and links.
type segmentInfo struct {
	tablePos int64
	saved    int64 // see segment.Table
	links    []segment.LinkUse
}

// setFile makes readers use a segment's local copy or, if evicted is set, its summary file and its object. It returns
// the previous file, which the caller must close, or nil. The caller holds mu, unless s has no readers yet.
func (l *Log) setFile(s *segmentFile, info segmentInfo, evicted bool) (previous *segment.File) {
	var content segment.Content
	name := l.path(s.meta.ID)
	if evicted {
		name = l.summaryPath(s.meta.ID)
		content = &evictedReader{fs: l.fs, summary: name, remote: l.remote, meta: s.meta, tablePos: info.tablePos}
	} else {
		content = l.newLazyFile(name, s.meta.Size)
	}

	s.info.Store(&info)
	s.evicted.Store(evicted)
	s.unreadable.Store(false)
	previous = s.open.Swap(segment.NewFile(name, content, s.meta.ID, s.meta.Size, s.meta.Checksum))
	l.placements.Add(1)
	l.changes.Add(1)
	return previous
}

// count adds a live run to its segment's counters, or subtracts it if sign is -1.
func (l *Log) count(r *run, sign int64) {
	r.seg.live.Add(sign * r.Bytes)
	r.seg.stored.Add(sign * r.Stored)
	r.seg.runs.Add(int32(sign))
	l.changes.Add(1)
}

// file returns nil while the segment is missing.
func (s *segmentFile) file() *segment.File { return s.open.Load() }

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

// Path returns the name of a segment's file.
func (l *Log) Path(id uint64) string { return l.path(id) }

func (l *Log) partPath(id uint64) string { return l.path(id) + partSuffix[len(suffix):] }

// openSegments opens the segments of m and removes the files that neither m nor a
// retained manifest lists.
func (l *Log) openSegments(m *Manifest, kept []*Manifest) error {
	spare := make(map[string]uint64)
	oldest := m.Index
	for _, older := range kept {
		oldest = min(oldest, older.Index)
		if older.Index >= m.Index {
			continue // replay recreates newer segments
		}
		for _, meta := range older.Segments {
			spare[SegmentName(meta.ID)] = meta.ID
		}
	}

	l.superseded = m.supersededByPartition()
	known := make(map[string]bool, len(m.Segments))
	for _, meta := range m.Segments {
		known[SegmentName(meta.ID)] = true
		s := &segmentFile{meta: meta, remote: l.isUploaded(meta)}
		l.segments = append(l.segments, s)
		l.byID[meta.ID] = s
	}

	names, err := l.fs.List(l.dir)
	if err != nil {
		return err
	}
	listed := make(map[string]bool, len(names))
	for _, name := range names {
		listed[name] = true
	}
	if err := l.openIndexes(listed); err != nil {
		return err
	}
	if err := l.openUnindexed(); err != nil {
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
			delete(listed, file)
		}
	}

	return errors.Join(l.readLostMarks(names), l.readAbandoned(names, oldest), l.removeOrphanLinks(listed))
}

// refused reports whether opening a file failed for a reason unrelated to its content.
func refused(err error) bool {
	return segment.Transient(err) || errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// openUnindexed opens the segments that no index file covers. There are few such segments, unless the index files are
// lost. In that case openUnindexed writes new index files as it goes, to limit its memory use.
func (l *Log) openUnindexed() error {
	opened := 0
	for _, s := range l.segments {
		if s.indexed.Load() {
			continue
		}
		if err := l.openSegment(s, (*Partition).insertRunInPlace); err != nil {
			if errors.Is(err, segment.ErrVersion) || refused(err) {
				return err
			}
			s.err = err
			l.missing[s.meta.ID] = s
			l.absent.Add(1)
			continue
		}

		opened++
		if opened%maxMembers == 0 {
			_ = l.IndexRuns() // the runs stay in memory, and the next call reports the error
		}
	}
	return nil
}

// openSegment verifies a segment's file or else its summary, and adds its runs to the partitions.
func (l *Log) openSegment(s *segmentFile, add func(*Partition, run)) error {
	info, runs, err := l.inspectOrRepair(s.meta)
	evicted := err != nil
	if evicted {
		if refused(err) {
			return err
		}
		table, summaryErr := readSummary(l.fs, l.dir, s.meta)
		if refused(summaryErr) {
			return summaryErr
		}
		if summaryErr != nil {
			return err
		}
		info, runs = segmentInfo{tablePos: table.Pos, saved: table.Saved}, table.Runs
		l.tiered.Store(true)
	}

	l.mu.Lock()
	l.setFile(s, info, evicted)
	s.err = nil
	l.mu.Unlock()

	for _, r := range runs {
		if p := l.parts[r.Partition]; p != nil && r.End > p.Start() && !l.supersededOf(r.Partition).has(s.meta.ID) {
			add(p, run{Run: r, seg: s})
		}
	}
	return nil
}

// inspect verifies the header, footer and run table of a segment's file, and returns what they say.
func (l *Log) inspect(id uint64) (SegmentMeta, segmentInfo, []segment.Run, error) {
	file, table, err := segment.Open(l.fs, l.path(id))
	if err != nil {
		return SegmentMeta{}, segmentInfo{}, nil, err
	}
	info := segmentInfo{tablePos: table.Pos, saved: table.Saved, links: file.Links()}
	return SegmentMeta{file.ID(), file.Size(), file.Checksum()}, info, table.Runs, file.Close()
}

// inspectListed calls inspect, and also checks that the file matches meta.
func (l *Log) inspectListed(meta SegmentMeta) (segmentInfo, []segment.Run, error) {
	found, info, runs, err := l.inspect(meta.ID)
	if err == nil && found != meta {
		err = fmt.Errorf("%w: %s does not match the manifest", ErrCorrupt, l.path(meta.ID))
	}
	return info, runs, err
}

// inspectOrRepair calls inspectListed. If only the file's header or footer is corrupt, it rewrites them after checking
// the rest against the manifest.
func (l *Log) inspectOrRepair(meta SegmentMeta) (segmentInfo, []segment.Run, error) {
	info, runs, err := l.inspectListed(meta)
	if l.repairEnds(meta, err) {
		l.repaired = append(l.repaired, meta.ID)
		return l.inspectListed(meta)
	}
	return info, runs, err
}

// repairEnds rewrites the header and footer of a file that failed to open with cause, and reports
// whether that has repaired it.
func (l *Log) repairEnds(meta SegmentMeta, cause error) bool {
	return errors.Is(cause, ErrCorrupt) && segment.Repair(l.fs, l.path(meta.ID), meta.ID, meta.Size, meta.Checksum) == nil
}

// insertRun adds a run in offset order.
func (p *Partition) insertRun(r run) {
	p.mu.Lock()
	defer p.mu.Unlock()

	at, _ := slices.BinarySearchFunc(p.runs, r, compareRuns)
	if at == len(p.runs) {
		p.appendRun(r)
		return
	}
	p.setRuns(slices.Concat(p.runs[:at], []run{r}, p.runs[at:]))
	p.hold(&r)
}

// insertRunInPlace adds a run in offset order without copying the list. Use it only while the log has no readers.
func (p *Partition) insertRunInPlace(r run) {
	at, _ := slices.BinarySearchFunc(p.runs, r, compareRuns)
	p.setRuns(slices.Insert(p.runs, at, r))
	p.hold(&r)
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
	if len(l.missing) == 0 {
		return nil
	}

	var out []MissingSegment
	for _, s := range l.segments {
		if s.file() == nil {
			out = append(out, MissingSegment{s.meta, s.err, s.remote})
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

	if err := l.openSegment(s, (*Partition).insertRun); err != nil {
		return fmt.Errorf("log: adopt: %w", err)
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	delete(l.missing, id)
	l.changes.Add(1)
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
	if s := l.byID[id]; s != nil && s.file() != nil && !s.evicted.Load() {
		return s.file().Reader(), l.pinLocal(s), nil
	}
	return nil, nil, fmt.Errorf("log: send segment %x: %w", id, fs.ErrNotExist)
}

// Pin prevents the removal of the segments in m until release is called, so that a peer
// that received m can fetch them.
func (l *Log) Pin(m *Manifest) (release func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	pinned := l.listedIn(m)
	for _, s := range pinned {
		s.pins++
	}
	return func() { l.unpin(pinned...) }
}

// listedIn returns those of the log's segments that m lists. The caller holds mu.
func (l *Log) listedIn(m *Manifest) []*segmentFile {
	found := make([]*segmentFile, 0, len(m.Segments))
	for _, meta := range m.Segments {
		if s := l.byID[meta.ID]; s != nil {
			found = append(found, s)
		}
	}
	return found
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
	named := l.unusedIn(kept)

	var dead []*segmentFile
	l.mu.Lock()
	// A segment is removed only if it was unused when the manifests were searched, and still is. named says
	// nothing about a segment that became unused later.
	l.segments = slices.DeleteFunc(slices.Clone(l.segments), func(s *segmentFile) bool {
		if inManifest, unused := named[s.meta.ID]; !unused || inManifest || !s.isUnused() {
			return false
		}
		s.removed = true
		delete(l.byID, s.meta.ID)
		l.changes.Add(1)
		dead = append(dead, s)
		return true
	})

	var remove []uint64
	l.spare = slices.DeleteFunc(l.spare, func(id uint64) bool {
		inManifest, searched := named[id]
		if !searched || inManifest {
			return false
		}
		remove = append(remove, id)
		return true
	})
	l.mu.Unlock()

	// The files are closed and removed without the lock, so that readers do not wait for the disk.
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

// isUnused reports whether only a checkpoint can need the segment. The caller holds Log.mu.
func (s *segmentFile) isUnused() bool { return s.runs.Load() == 0 && s.pins == 0 && s.file() != nil }

// unusedIn returns the IDs of the unused and spare segments, and for each whether a manifest lists it.
func (l *Log) unusedIn(manifests []*Manifest) map[uint64]bool {
	named := make(map[uint64]bool)
	l.mu.RLock()
	for _, s := range l.segments {
		if s.isUnused() {
			named[s.meta.ID] = false
		}
	}
	for _, id := range l.spare {
		named[id] = false
	}
	l.mu.RUnlock()

	for _, m := range manifests {
		for _, s := range m.Segments {
			if _, unused := named[s.ID]; unused {
				named[s.ID] = true
			}
		}
	}
	return named
}

// removeFiles deletes a segment's file and, if the segment has a summary file, that summary and any partial download.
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
