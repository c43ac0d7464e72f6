package backup

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"

	"github.com/trivium-mq/trivium/storage/objectstore"
	"github.com/trivium-mq/trivium/storage/vfs"
)

const (
	// failureName is the last file in the archive of a failed backup. It holds the reason.
	failureName = "error.txt"
	maxFailure  = 4 << 10
)

// archiveWriter is the destination for a tar archive with the layout of a backup directory.
type archiveWriter struct {
	job     *job
	tar     *tar.Writer
	started bool
}

func newArchiveWriter(j *job) *archiveWriter {
	return &archiveWriter{job: j, tar: tar.NewWriter(j.request.Archive)}
}

func (a *archiveWriter) String() string { return "an archive" }

func (a *archiveWriter) begin(name string, size int64) error {
	a.started = true
	return a.tar.WriteHeader(&tar.Header{
		Typeflag: tar.TypeReg,
		Name:     name,
		Size:     size,
		Mode:     0o600,
		ModTime:  a.job.manifest.Begun,
	})
}

func (a *archiveWriter) put(in input) (objectstore.Checksum, error) {
	if err := a.begin(in.Name, in.Size); err != nil {
		return objectstore.Checksum{}, err
	}
	return a.job.read(a.tar, in)
}

func (a *archiveWriter) write(name string, data []byte) error {
	if err := a.begin(name, int64(len(data))); err != nil {
		return err
	}
	_, err := a.tar.Write(data)
	return err
}

func (a *archiveWriter) commit(manifest []byte) error {
	if err := a.write(manifestName, manifest); err != nil {
		return err
	}
	return a.tar.Close()
}

// abort appends a file with the cause, so that the reader learns it. That works only between two files of the archive.
func (a *archiveWriter) abort(cause error) error {
	if a.started {
		_ = a.write(failureName, []byte(cause.Error())) // the missing manifest marks the failure anyway
	}
	return nil
}

// scanArchive calls fn for each file before the manifest, and returns the manifest.
func scanArchive(r io.Reader, fn func(h *tar.Header, content io.Reader) error) (*backupManifest, error) {
	archive := tar.NewReader(r)
	for range maxBackupFiles + 1 {
		h, err := archive.Next()
		switch {
		case err != nil:
		case h.Name == manifestName:
			var m *backupManifest
			if m, err = decodeManifest(archive); err == nil {
				return m, nil
			}
		case h.Name == failureName:
			reason, _ := io.ReadAll(io.LimitReader(archive, maxFailure)) // a part is better than nothing
			return nil, fmt.Errorf("%w: the node reported %q", ErrBackup, reason)
		default:
			err = fn(h, archive)
		}

		switch {
		case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
			return nil, errInterrupted
		case errors.Is(err, tar.ErrHeader):
			return nil, fmt.Errorf("%w: %w", ErrBackup, err)
		case err != nil:
			return nil, err
		}
	}

	return nil, fmt.Errorf("%w: the archive has too many files", ErrBackup)
}

// VerifyArchive reads an archive to its end and checks that it is complete and that every file
// matches its checksum. Errors other than those of r match ErrBackup. The backup may have a data
// format that this program cannot restore.
func VerifyArchive(r io.Reader) (Summary, error) {
	sums := map[string]objectstore.Checksum{}
	m, err := scanArchive(r, func(h *tar.Header, content io.Reader) (err error) {
		sums[h.Name], _, err = objectstore.Sum(content)
		return err
	})
	if err != nil {
		return Summary{}, err
	}

	for _, f := range m.Files {
		if sums[f.Name] != f.Sum {
			return Summary{}, fmt.Errorf("%w: %s is missing or corrupt", ErrBackup, f.Name)
		}
	}
	_, err = io.Copy(io.Discard, r)
	return m.summary(), err
}

// openArchive locates the files in an archive file.
func openArchive(fsys vfs.FS, name string) (*contents, error) {
	f, err := fsys.Open(name)
	if err != nil {
		return nil, err
	}

	whole := io.NewSectionReader(f, 0, math.MaxInt64)
	files := map[string]*io.SectionReader{}
	m, err := scanArchive(whole, func(h *tar.Header, _ io.Reader) error {
		offset, err := whole.Seek(0, io.SeekCurrent)
		files[h.Name] = io.NewSectionReader(f, offset, h.Size)
		return err
	})
	if err == nil {
		err = m.check()
	}

	if err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", name, err), f.Close())
	}
	open := func(file backupFile) (io.ReadCloser, error) {
		if files[file.Name] == nil {
			return nil, fs.ErrNotExist
		}
		return io.NopCloser(files[file.Name]), nil
	}
	return &contents{name: name, manifest: m, open: open, closer: f}, nil
}
