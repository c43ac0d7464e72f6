package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"path/filepath"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/storage/objectstore"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// directoryWriter is the destination for a directory on the node.
type directoryWriter struct {
	job     *job
	dir     string
	folders map[string]bool // that have files
}

// newDirectoryWriter validates and creates the directory.
func newDirectoryWriter(j *job) (*directoryWriter, error) {
	dir := j.request.Dir
	if !filepath.IsAbs(dir) {
		return nil, kernel.Errorf(kernel.CodeInvalid, "directory", dir, "the path must be absolute")
	}
	if within(j.node.DataDir, dir) {
		return nil, kernel.Errorf(kernel.CodeInvalid, "directory", dir, "the backup directory must be outside the data directory")
	}
	if err := j.fs.MkdirAll(dir); err != nil {
		return nil, kernel.Errorf(kernel.CodeInvalid, "directory", dir, "%v", err)
	}

	names, err := datadir.Contents(j.fs, dir)
	if err != nil {
		return nil, kernel.Errorf(kernel.CodeInvalid, "directory", dir, "%v", err)
	}
	if len(names) > 0 {
		return nil, kernel.Errorf(kernel.CodePrecondition, "directory", dir, "the directory is not empty")
	}
	return &directoryWriter{job: j, dir: dir, folders: map[string]bool{}}, nil
}

// within reports whether name is dir or inside it, resolving symbolic links where
// possible.
func within(dir, name string) bool {
	real := func(p string) string {
		p, err := filepath.Abs(p)
		if err != nil {
			return p
		}

		for rest := ""; ; {
			if r, err := filepath.EvalSymlinks(p); err == nil {
				return filepath.Join(r, rest)
			}
			parent := filepath.Dir(p)
			if parent == p {
				return filepath.Join(p, rest)
			}
			p, rest = parent, filepath.Join(filepath.Base(p), rest)
		}
	}
	rel, err := filepath.Rel(real(dir), real(name))
	return err == nil && rel != ".." && !strings.HasPrefix(rel, ".."+string(filepath.Separator))
}

func (d *directoryWriter) String() string { return d.dir }

// put links a file if it can, and copies it otherwise.
func (d *directoryWriter) put(in input) (objectstore.Checksum, error) {
	j := d.job
	to := path.Join(d.dir, in.Name)
	if folder := path.Dir(to); !d.folders[folder] {
		d.folders[folder] = true
		if err := j.fs.MkdirAll(folder); err != nil {
			return objectstore.Checksum{}, err
		}
	}

	switch {
	case in.path == to: // the backup has created it there
	case in.path != "" && linkLocalFile(j.fs, in.path, to) == nil:
		j.report.Linked += in.Size
	default:
		return j.readToFile(to, in)
	}
	return j.read(io.Discard, in)
}

func (d *directoryWriter) commit(manifest []byte) error {
	for folder := range d.folders {
		if err := d.job.fs.SyncDir(folder); err != nil {
			return err
		}
	}
	return vfs.ReplaceFile(d.job.fs, path.Join(d.dir, manifestName), manifest)
}

func (d *directoryWriter) abort(error) error { return datadir.ClearDir(d.job.fs, d.dir) }

// FromPath returns the backup in a directory or an archive file.
func FromPath(fsys vfs.FS, name string) Origin {
	return func(context.Context) (*contents, error) {
		if _, err := fsys.List(name); err != nil {
			return openArchive(fsys, name)
		}
		m, err := readManifest(fsys, name)
		open := func(f backupFile) (io.ReadCloser, error) { return openFile(fsys, path.Join(name, f.Name)) }
		return &contents{name: name, manifest: m, open: open}, err
	}
}

// readManifest reads the manifest in a directory. Errors other than I/O errors match ErrBackup.
func readManifest(fsys vfs.FS, dir string) (*backupManifest, error) {
	f, err := openFile(fsys, path.Join(dir, manifestName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s: %w", dir, errInterrupted)
	} else if err != nil {
		return nil, err
	}
	defer f.Close()

	m, err := decodeManifest(f)
	if err == nil {
		err = m.check()
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", dir, err)
	}
	return m, nil
}
