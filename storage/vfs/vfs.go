// Package vfs is the file system interface of the storage layer. [OS] is the real disk;
// package vfstest has in-memory and fault-injecting implementations.
//
// Durability follows POSIX strictly: written bytes are durable after [File.Sync], and a
// created, renamed or removed name is durable after [FS.SyncDir] of its directory.
// vfstest.MemFS.CrashClone exposes code that omits a sync.
package vfs

import (
	"errors"
	"io"
	"path"
)

var (
	// ErrLocked is returned by [FS.Lock] if another process holds the lock.
	ErrLocked = errors.New("vfs: locked by another process")

	// ErrNoSpace matches the disk-full errors of all implementations.
	ErrNoSpace = errors.New("vfs: no space left on device")

	// ErrNoFiles matches the errors for the process or system limit on open files. The
	// operation had no effect.
	ErrNoFiles = errors.New("vfs: too many open files")

	// ErrClosed is returned by operations on a closed file.
	ErrClosed = errors.New("vfs: file is closed")
)

// FS is a file system. Names are slash-separated paths. A missing file is
// reported as an error matching [io/fs.ErrNotExist], a full disk as one
// matching [ErrNoSpace]. All methods may be called concurrently.
type FS interface {
	// Create creates or truncates a file and opens it for reading and writing.
	Create(name string) (File, error)

	// Open opens an existing file for reading only.
	Open(name string) (File, error)

	// OpenFile opens an existing file for reading and writing.
	OpenFile(name string) (File, error)

	// Remove deletes a file or an empty directory.
	Remove(name string) error

	// Rename renames a file, replacing any file named to.
	Rename(from, to string) error

	// MkdirAll makes a directory and its missing parents. They are durable
	// when it returns.
	MkdirAll(dir string) error

	// List returns the base names of the entries of dir, sorted.
	List(dir string) ([]string, error)

	// Size returns the size of a file in bytes.
	Size(name string) (int64, error)

	// Free returns the bytes that this process can still allocate on the volume of dir,
	// or math.MaxInt64 if unknown. It is 0 if the volume has run out of inodes.
	Free(dir string) (int64, error)

	// Capacity returns the total size of the volume of dir in bytes, or math.MaxInt64 if
	// unknown.
	Capacity(dir string) (int64, error)

	// SyncDir makes the names in dir durable.
	SyncDir(dir string) error

	// Lock takes an exclusive lock on the named file, which it creates if needed. It
	// returns ErrLocked instead of waiting. Close releases the lock.
	Lock(name string) (io.Closer, error)
}

// File is an open file without a position: every read and write names its
// offset. Reads and writes may run concurrently.
type File interface {
	io.ReaderAt
	io.WriterAt

	// WritevAt writes bufs one after the other beginning at off, in as few
	// system calls as possible. It keeps no reference to bufs after it returns.
	// Like io.WriterAt it returns an error when it wrote less than all.
	WritevAt(bufs [][]byte, off int64) (int, error)

	// Sync makes the content and size durable (fdatasync). An error is final: the kernel
	// may have dropped the pages, so a later successful Sync does not cover them.
	Sync() error

	// Truncate shortens the file or extends it with zeros.
	Truncate(size int64) error

	// Preallocate makes the file at least size bytes long and reserves the disk
	// space, so that writes below size cannot fail for lack of it. New bytes
	// read as zero.
	Preallocate(size int64) error

	// Size returns the current size in bytes.
	Size() (int64, error)

	// Close closes the file. It does not sync.
	Close() error
}

// ReplaceFile atomically replaces a small file: after a crash, either the old or the new
// content exists. It syncs the content before the rename and the directory after it.
func ReplaceFile(fsys FS, name string, data []byte) error {
	f, err := fsys.Create(name + ".tmp")
	if err != nil {
		return err
	}

	_, err = f.WriteAt(data, 0)
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	if err := fsys.Rename(name+".tmp", name); err != nil {
		return err
	}
	return fsys.SyncDir(path.Dir(name))
}
