// Package wal is the node's write-ahead log: one sequence of files that holds the log
// entries, terms and votes of every Raft group of the node (docs/internals/formats/wal.md).
//
// There is no writer goroutine. The first caller to find the log idle becomes the writer and also writes the requests
// that others queue meanwhile, with one pwritev and one fdatasync (group commit). One such write is called a round.
// Appends from a single goroutine are therefore deterministic. [Group.WriteLogs] defers the sync, so that a Raft leader
// can replicate while it syncs.
//
// A failed write or sync is final, because the kernel may have dropped the pages: every
// later append fails with [ErrFailed], and the process should stop. A full disk is not
// such a failure. Files are preallocated; if that is impossible, the append fails before
// writing anything, with an error matching vfs.ErrNoSpace or vfs.ErrNoFiles.
package wal

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/storage/vfs"
)

var (
	// ErrFailed is returned by all writes after a write or sync has failed.
	ErrFailed = errors.New("wal: log failed after a write error")

	// ErrCorrupt reports that data that was once durable is invalid. The message names
	// the file and offset.
	ErrCorrupt = errors.New("wal: corrupt log")

	// ErrMissing is returned if Options.MustExist is set and there is no log.
	ErrMissing = errors.New("wal: the log is missing")

	// ErrVersion is returned for files of an unknown format version.
	ErrVersion = errors.New("wal: unsupported format version")

	// ErrClosed is returned after Close.
	ErrClosed = errors.New("wal: closed")
)

// Options configures a WAL. The zero value selects the defaults.
type Options struct {
	// MustExist makes Open fail with ErrMissing instead of creating a new log.
	MustExist bool

	// FileSize is the reserved size of a file in bytes; default 64 MiB. A round
	// larger than that gets a file of its own size.
	FileSize int64

	// MaxSyncBytes bounds the bytes that are written before a sync, except
	// that one append is never divided; default 8 MiB.
	MaxSyncBytes int64

	// TailCacheBytes bounds, per group, the newest entries that are kept in
	// memory for replication; default 8 MiB.
	TailCacheBytes int64

	// NoPrecreate creates new files on demand instead of in the background, for
	// deterministic tests.
	NoPrecreate bool

	// SkipSync acknowledges entries before they are synced (durability = "os"). A power
	// loss may then lose acknowledged entries, but never leaves a gap.
	SkipSync bool

	// Rand generates the salts of files; default crypto/rand.
	Rand io.Reader

	// Now is used to time syncs; default time.Now.
	Now func() time.Time

	// SlowWrite is the duration from which a write and its sync count as slow, not
	// counting the time that their size takes (see WAL.Slow); default 1 s.
	SlowWrite time.Duration

	// OnFailure is called once with the error that fails the log, before the failing
	// append, or the read of a corrupt entry, returns.
	OnFailure func(error)

	// firstSeq is the number of the first file of a new log; default 1.
	firstSeq uint64
}

const (
	minFileSize = 4 << 10

	// maxReserve limits the result of reserve.
	maxReserve = 64 << 10
)

// reserve returns the space at the end of a file that entries may not use. It lets votes
// and truncations, which free space, succeed on a full disk.
func (o *Options) reserve() int64 { return min(o.FileSize/16, maxReserve) }

func (o Options) withDefaults() Options {
	if o.FileSize == 0 {
		o.FileSize = 64 << 20
	}
	o.FileSize = min(max(o.FileSize, minFileSize), maxFileSize)
	if o.SlowWrite == 0 {
		o.SlowWrite = time.Second
	}
	if o.MaxSyncBytes == 0 {
		o.MaxSyncBytes = 8 << 20
	}

	o.MaxSyncBytes = min(o.MaxSyncBytes, maxAppend)
	if o.TailCacheBytes == 0 {
		o.TailCacheBytes = 8 << 20
	}
	if o.Rand == nil {
		o.Rand = rand.Reader
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	return o
}

// WAL is the log of a node. All methods may be called concurrently.
type WAL struct {
	fs   vfs.FS
	dir  string
	opts Options
	lock io.Closer
	// requests pools unused requests. The pool is per log, so that a channel cannot
	// escape from one testing/synctest bubble to another.
	requests sync.Pool

	mu     sync.Mutex
	idle   sync.Cond // signalled when busy ends
	groups map[uint32]*Group
	queue  []*request
	busy   bool // a caller is the writer
	closed bool
	failed error
	files  []*file // oldest first; the last one is written to

	reclaiming sync.Mutex // held while files are removed
	dirDirty   bool       // a removal is not yet durable; under reclaiming

	// Owned by the writer.
	cur         *file          // file being appended to
	uncertain   *uncertainTail // nil once recovery has rewritten it
	round       round
	unsynced    []*Group       // groups with entries in cur that await a deferred sync
	spare       chan spareFile // capacity 1; receives the precreated file
	precreating bool
	ahead       sync.WaitGroup

	createErr atomic.Pointer[error] // why the next file could not be created, or nil
	space     atomic.Int32          // a Space

	recovery Recovery
	syncs    atomic.Int64
	syncTime atomic.Int64
	appended atomic.Int64
	times    writeTimes
}

// Recovery describes what Open found.
type Recovery struct {
	Files       int
	Entries     int
	Truncations []Truncation // at most two: of the last file, and of the end of the file before it
}

// Stats are counters since Open.
type Stats struct {
	Syncs         int64
	SyncTime      time.Duration // total time spent in syncs
	AppendedBytes int64
	Files         int
	FileBytes     int64 // disk space reserved by the files
}

// Open opens the log in dir, creates it if there is none, and recovers it. An invalid last write is removed (see
// [Truncation]); corruption anywhere else is an error matching ErrCorrupt. When Open returns, everything that it found
// is durable, unless the disk is full; see [WAL.FinishRecovery].
func Open(fs vfs.FS, dir string, opts Options) (*WAL, error) {
	if err := fs.MkdirAll(dir); err != nil {
		return nil, fmt.Errorf("wal: %w", err)
	}

	lock, err := fs.Lock(path.Join(dir, "LOCK"))
	if err != nil {
		return nil, fmt.Errorf("wal: %w", err)
	}

	w := &WAL{
		fs:     fs,
		dir:    dir,
		opts:   opts.withDefaults(),
		lock:   lock,
		groups: map[uint32]*Group{},
		spare:  make(chan spareFile, 1),
	}
	w.idle.L = &w.mu
	w.times.opened = w.opts.Now()
	if err := w.recover(); err != nil {
		_ = w.closeFiles()
		return nil, errors.Join(err, lock.Close())
	}
	return w, nil
}

// Group returns the log of one Raft group. A new one is empty; nothing is
// written for it before its first append.
func (w *WAL) Group(id uint32) *Group {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.group(id)
}

func (w *WAL) group(id uint32) *Group {
	g := w.groups[id]
	if g == nil {
		g = &Group{w: w, id: id, kv: map[string][]byte{}}
		w.groups[id] = g
	}
	return g
}

// Groups returns the IDs of all groups that were requested or found on disk, in
// ascending order.
func (w *WAL) Groups() []uint32 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Sorted(maps.Keys(w.groups))
}

// Recovery returns what Open found.
func (w *WAL) Recovery() Recovery { return w.recovery }

// Err returns the error that failed the log, or nil.
func (w *WAL) Err() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.failed
}

// Stats returns the counters.
func (w *WAL) Stats() Stats {
	w.mu.Lock()
	defer w.mu.Unlock()
	s := Stats{
		Syncs:         w.syncs.Load(),
		SyncTime:      time.Duration(w.syncTime.Load()),
		AppendedBytes: w.appended.Load(),
		Files:         len(w.files),
	}
	for _, f := range w.files {
		s.FileBytes += f.limit
	}
	return s
}

// Close waits for the current write, syncs and closes the files. Queued appends return
// ErrClosed.
func (w *WAL) Close() error {
	w.mu.Lock()
	if w.closed {
		w.mu.Unlock()
		return ErrClosed
	}
	w.closed = true
	for w.busy {
		w.idle.Wait()
	}
	failed := w.failed
	w.mu.Unlock()

	w.reclaiming.Lock() // wait for reclaim
	defer w.reclaiming.Unlock()
	w.ahead.Wait()
	var err error
	if w.precreating {
		// The empty file stays on disk; the next Open removes it.
		if s := <-w.spare; s.file != nil {
			err = s.file.release()
		}
	}
	if failed == nil {
		if serr := syncFile(w.cur); serr != nil {
			err = errors.Join(err, fmt.Errorf("wal: close: %w", serr))
		}
	}
	return errors.Join(err, w.closeFiles(), w.lock.Close())
}

func (w *WAL) closeFiles() error {
	var err error
	for _, f := range w.files {
		err = errors.Join(err, f.release())
	}
	return err
}

// salt generates the salt of a new file.
func (w *WAL) salt() (uint32, error) {
	var b [4]byte
	if _, err := io.ReadFull(w.opts.Rand, b[:]); err != nil {
		return 0, fmt.Errorf("wal: salt: %w", err)
	}
	return binary.LittleEndian.Uint32(b[:]), nil
}
