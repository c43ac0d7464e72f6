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

	f := &File{file: unclosed{r}, size: size}
	foot, err := f.readFooter()
	if err != nil {
		return nil, err
	}

	rest, err := f.read(foot.tablePos, size-foot.tablePos)
	if err != nil {
		return nil, err
	}

	head, err := f.read(0, HeaderSize)
	if err != nil {
		return nil, err
	}
	return slices.Concat(head, rest), nil
}

// OpenReader opens a segment of the given size like Open, but reads it from r instead of a file. name appears in
// errors.
func OpenReader(name string, r io.ReaderAt, size int64) (*File, Table, error) {
	f := &File{name: name, file: unclosed{r}, size: size}
	table, err := f.load()
	if err != nil {
		return nil, Table{}, fmt.Errorf("segment: open %s: %w", name, err)
	}
	return f, table, nil
}

// WithReader returns a File that reads the same segment from r. It need not be closed.
func (f *File) WithReader(r io.ReaderAt) *File {
	return NewFile(f.name, unclosed{r}, f.id, f.size, f.checksum)
}

// unclosed is Content whose Close does nothing, because the owner of the reader closes it.
type unclosed struct{ io.ReaderAt }

func (unclosed) Close() error { return nil }
