// Package log stores the records of one data group. A partition consists of runs, followed by a head. A run is the
// batches of one partition in one segment file. The head is a list of references to batches in Raft log entries, which
// a flush has not yet written to a segment.
//
// There is a single writer, the group's state machine. It creates and drops partitions, links batches, trims, and
// begins and installs flushes, all without I/O. Only the writer may call the methods marked "Writer only". Any number
// of readers may run concurrently. Segment contents depend only on the log entries, so replicas that apply the same
// entries write identical files.
package log

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/segment"
	"github.com/trivium-mq/trivium/storage/vfs"
)

var (
	// ErrOutOfRange is returned for an offset below Start or above End.
	ErrOutOfRange = errors.New("log: offset out of range")
	// ErrDropped is returned after the partition was dropped.
	ErrDropped = errors.New("log: partition dropped")
	// ErrMissing reports that records cannot be read at present. A read returns it wrapped in a *PendingError.
	ErrMissing = errors.New("log: segment file missing")
	// ErrExists is returned by Create for an existing partition.
	ErrExists = errors.New("log: partition exists")
	// ErrCorrupt matches errors caused by damaged data on disk. In the error of a read it is
	// the cause of a *PendingError.
	ErrCorrupt = segment.ErrCorrupt
)

// CorruptionError identifies bytes of a segment that cannot be read.
type CorruptionError = segment.CorruptionError

// MissingError identifies the offsets that cannot be read while a segment file is
// missing. It matches ErrMissing.
type MissingError struct {
	First, Last int64
}

func (e *MissingError) Error() string {
	return fmt.Sprintf("%v: offsets %d to %d", ErrMissing, e.First, e.Last)
}

func (e *MissingError) Unwrap() error { return ErrMissing }

// Options configures a Log.
type Options struct {
	// Cache is shared by the logs of a node. If nil, the log creates a cache of the
	// default size.
	Cache *Cache
	// Source rereads evicted entries. A log without a Source is volatile: a
	// body stays in memory until all its batches are trimmed or flushed.
	Source Source
	// Retained lists the manifests of older checkpoints that are kept for fallback.
	// Their segment files stay on disk until Sweep is called without them.
	Retained []*Manifest
	// Repairer is told what readers wait for. It may be nil.
	Repairer Repairer
	// Decompressor limits the decompressed size of batches. If nil, the defaults of
	// package record apply.
	Decompressor *record.Decompressor
	// Remote reads evicted segments. If nil, their readers wait.
	Remote Remote
}

// Log holds the records of one data group on this node.
type Log struct {
	fs       vfs.FS
	dir      string
	cache    *Cache
	source   Source
	decomp   *record.Decompressor
	repairer Repairer

	readFailed  atomic.Bool   // a reader has waited for local data
	failedEntry atomic.Uint64 // see CheckEntries

	remote    Remote
	tiered    atomic.Bool // see Tiered
	summaryMu sync.Mutex  // held by SaveSummary

	headBytes atomic.Int64 // see HeadBytes
	bytes     atomic.Int64 // memory used by the heads of a volatile log
	absent    atomic.Int32 // number of missing segments

	repaired   []uint64 // segments repaired by Open
	markedLost []uint64 // see MarkedLost
	abandoned  []uint64 // merges that Open found marked as abandoned; see Plan.Abandon

	indexes    runIndexes
	placements atomic.Uint64 // counts the changes of where segments are stored; see placement
	// changes is incremented after each change of the segments or their counters; see derived.
	changes      atomic.Uint64
	listing      derived[listing]
	order        derived[map[*segmentFile]int] // position of each segment in segments
	linkOverhead derived[map[uint64]int64]
	// largeShrinks means that the last flush compressed many large batches; see Plan.link.
	largeShrinks atomic.Bool

	// Owned by the compaction step that is being written.
	offsets        *offsetMap // kept between the steps of a pass
	compactionKeys int        // limit of an offsetMap

	// Owned by the writer.
	dirty   []*Partition // partitions with a non-empty head
	plans   []*Plan      // begun but not installed, oldest first
	aborted uint64       // see Manifest.Aborted

	mu       sync.RWMutex // guards the maps; only the writer changes parts
	parts    map[uint64]*Partition
	segments []*segmentFile          // ordered by content, oldest first
	byID     map[uint64]*segmentFile // the same segments
	missing  map[uint64]*segmentFile // segments without a usable file
	spare    []uint64                // files that only an older checkpoint refers to
	uploaded []RemoteSegment         // remote segments by ID; manifests share the slice, so any change but an append copies it

	superseded map[uint64]supersededRanges // by partition; guarded by mu
}

// Open opens the log in dir in the state that m describes. The caller then applies the
// entries after m.Index.
//
// Open removes segment files that neither m nor Options.Retained lists, and repairs
// files in which only the header or footer is corrupt. Other corrupt or absent files are
// reported by Missing, and reads that may need them return ErrMissing. Open fails if it
// lacks the permission or the file descriptors to open a file.
//
// Open does not read the segments that an index file covers. Missing reports such a segment if its file is absent, but
// corruption is found only later, by readers and by Check.
func Open(fs vfs.FS, dir string, opts Options, m *Manifest) (*Log, error) {
	l := newLog(opts)
	l.fs, l.dir = fs, dir
	l.aborted = m.Aborted
	if err := fs.MkdirAll(dir); err != nil {
		return nil, fmt.Errorf("log: open %s: %w", dir, err)
	}

	// The previous process may have crashed after renaming a fetched segment but before syncing the directory.
	if len(m.Segments) > 0 {
		if err := fs.SyncDir(dir); err != nil {
			return nil, fmt.Errorf("log: open %s: %w", dir, err)
		}
	}

	for _, pm := range m.Partitions {
		if _, err := l.Create(pm.ID, pm.Start); err != nil {
			return nil, fmt.Errorf("log: open %s: partition %d: %w", dir, pm.ID, err)
		}
		l.parts[pm.ID].end.Store(pm.End)
		l.parts[pm.ID].captured = pm.End
	}

	for _, r := range m.Remote {
		l.AddRemote(r)
	}
	if err := l.openSegments(m, opts.Retained); err != nil {
		l.Close()
		return nil, fmt.Errorf("log: open %s: %w", dir, err)
	}
	return l, nil
}

func newLog(opts Options) *Log {
	l := &Log{
		cache:          opts.Cache,
		source:         opts.Source,
		decomp:         opts.Decompressor,
		compactionKeys: defaultCompactionKeys,
		parts:          make(map[uint64]*Partition),
		byID:           make(map[uint64]*segmentFile),
		missing:        make(map[uint64]*segmentFile),
		superseded:     make(map[uint64]supersededRanges),
	}
	l.indexes.segmentsDue = indexSegments
	l.repairer = opts.Repairer
	if l.repairer == nil {
		l.repairer = noRepairer{}
	}
	l.remote = opts.Remote
	if l.remote == nil {
		l.remote = noRemote{}
	}
	if l.cache == nil {
		l.cache = NewCache(0)
	}
	return l
}

// Create adds a partition whose first record will have offset start. Partition IDs must
// not be reused. Writer only.
func (l *Log) Create(partition uint64, start int64) (*Partition, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.parts[partition] != nil {
		return nil, fmt.Errorf("%w: %d", ErrExists, partition)
	}
	p := &Partition{id: partition, log: l, captured: start}
	p.start.Store(start)
	p.end.Store(start)
	l.parts[partition] = p
	return p, nil
}

// Drop removes a partition and wakes its waiting readers. Writer only.
func (l *Log) Drop(partition uint64) {
	l.mu.Lock()
	p := l.parts[partition]
	delete(l.parts, partition)
	l.mu.Unlock()
	if p != nil {
		p.drop()
	}
}

// Partition returns the partition with the given ID, or nil.
func (l *Log) Partition(partition uint64) *Partition {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.parts[partition]
}

// HeadBytes returns the size of the batches that are not flushed yet, as the log entries store them.
func (l *Log) HeadBytes() int64 { return l.headBytes.Load() }

// Close closes the segment files; concurrent reads fail. No call of Plan.Write may be running. Writer only.
func (l *Log) Close() error {
	l.closeIndexes()

	l.mu.Lock()
	segments := l.segments
	l.segments = nil
	clear(l.byID)
	l.changes.Add(1)
	segments = slices.Clip(segments)
	l.mu.Unlock()

	var errs []error
	for _, plan := range l.plans {
		if plan.seg != nil {
			segments = append(segments, plan.seg)
		}
	}

	l.plans = nil
	for _, s := range segments {
		if s.file() != nil {
			errs = append(errs, s.file().Close())
		}
	}
	l.cache.forget(l)
	return errors.Join(errs...)
}
