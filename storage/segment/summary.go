package segment

import (
	"fmt"
	"io"
	"slices"
)

// ReadSummary returns the header, run table and footer of the segment in r, which are all that
// Open reads. It verifies only the footer.
func ReadSummary(r io.ReaderAt, size int64) ([]byte, error) {
	if size < HeaderSize+FooterSize {
		return nil, fmt.Errorf("%w: file of %d bytes is too short", ErrCorrupt, size)
	}

	f := &File{file: sizedReader{r, size}}
	tail, err := f.read(size-FooterSize, FooterSize)
	if err != nil {
		return nil, err
	}

	foot, err := decodeFooter(tail, size)
	if err != nil {
		return nil, err
	}

	table, err := f.read(foot.tablePos, int64(foot.runs)*RunSize)
	if err != nil {
		return nil, err
	}

	head, err := f.read(0, HeaderSize)
	if err != nil {
		return nil, err
	}
	return slices.Concat(head, table, tail), nil
}

// OpenReader is Open for a segment of the given size that is not in a file. name appears in errors.
func OpenReader(name string, r io.ReaderAt, size int64) (*File, error) {
	f := &File{name: name, file: sizedReader{r, size}}
	if err := f.load(); err != nil {
		return nil, fmt.Errorf("segment: open %s: %w", name, err)
	}
	return f, nil
}

// WithReader returns a File that reads the same segment from r. It need not be closed.
func (f *File) WithReader(r io.ReaderAt) *File {
	return &File{name: f.name, file: sizedReader{r, f.size}, id: f.id, size: f.size, foot: f.foot}
}

// content is the part of vfs.File that a File needs.
type content interface {
	io.ReaderAt
	io.Closer
	Size() (int64, error)
}

type sizedReader struct {
	io.ReaderAt
	size int64
}

func (r sizedReader) Size() (int64, error) { return r.size, nil }

func (sizedReader) Close() error { return nil }
