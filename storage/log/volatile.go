package log

import "github.com/trivium-mq/trivium/storage/vfs"

// Estimated memory use in bytes of a Body without its data, and of a reference to it.
const (
	bodyOverhead = 160
	refOverhead  = 48
)

// NewVolatile returns a log that keeps its records in memory and has no files. It must not be flushed.
func NewVolatile() *Log { return newLog(Options{}) }

// NewScratch returns a volatile log whose flushes and merges write segment files to dir.
// The files are not synced and cannot be opened as a log again. NewScratch does no I/O:
// the caller creates dir before the first Write and removes it after Close. cache and
// repairer may be nil, as in Options.
func NewScratch(fs vfs.FS, dir string, cache *Cache, repairer Repairer) *Log {
	l := newLog(Options{Cache: cache, Repairer: repairer})
	l.fs = unsyncedFS{fs}
	l.dir = dir
	return l
}

// Bytes returns the memory that a volatile log uses for the batches that are not flushed.
func (l *Log) Bytes() int64 { return l.bytes.Load() }

// unsyncedFS ignores syncs of directories and of the files that it creates.
type unsyncedFS struct{ vfs.FS }

func (fs unsyncedFS) Create(name string) (vfs.File, error) {
	f, err := fs.FS.Create(name)
	if err != nil {
		return nil, err
	}
	return unsyncedFile{f}, nil
}

func (unsyncedFS) SyncDir(string) error { return nil }

type unsyncedFile struct{ vfs.File }

func (unsyncedFile) Sync() error { return nil }
