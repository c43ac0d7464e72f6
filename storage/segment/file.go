package segment

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// File is an open segment. It keeps no index in memory: the caller holds the runs and
// requests index pages. It is safe for concurrent use.
type File struct {
	name     string
	file     content
	id       uint64
	size     int64
	foot     footer
	runTable []Run // until TakeRuns
}

// Open opens a segment and verifies its header, footer and run table. The error matches
// ErrCorrupt, ErrVersion or a file system error such as fs.ErrNotExist.
func Open(fs vfs.FS, name string) (*File, error) {
	file, err := OpenContent(fs, name)
	if err != nil {
		return nil, fmt.Errorf("segment: open %s: %w", name, err)
	}
	f := &File{name: name, file: file}
	if err := f.load(); err != nil {
		_ = file.Close()
		return nil, fmt.Errorf("segment: open %s: %w", name, err)
	}
	return f, nil
}

func (f *File) load() (err error) {
	if f.size, err = f.file.Size(); err != nil {
		return err
	}
	if f.size < HeaderSize+FooterSize {
		return fmt.Errorf("%w: file of %d bytes is too short", ErrCorrupt, f.size)
	}

	head, err := f.read(0, HeaderSize)
	if err != nil {
		return err
	}
	if f.id, err = decodeHeader(head); err != nil {
		return err
	}

	tail, err := f.read(f.size-FooterSize, FooterSize)
	if err != nil {
		return err
	}
	if f.foot, err = decodeFooter(tail, f.size); err != nil {
		return err
	}
	f.runTable, err = f.Runs()
	return err
}

// Runs reads the run table from disk.
func (f *File) Runs() ([]Run, error) {
	table, err := f.read(f.foot.tablePos, int64(f.foot.runs)*RunSize)
	if err != nil {
		return nil, err
	}
	if crc(table) != f.foot.tableCRC {
		return nil, fmt.Errorf("%w: run table checksum mismatch", ErrCorrupt)
	}

	runs := make([]Run, f.foot.runs)
	for i := range runs {
		runs[i] = decodeRun(table[i*RunSize:])
		if err := runs[i].check(&f.foot); err != nil {
			return nil, err
		}
	}
	return runs, nil
}

// read returns n bytes at pos. The range must be within the file.
func (f *File) read(pos, n int64) ([]byte, error) {
	b := make([]byte, n)
	if _, err := f.file.ReadAt(b, pos); err != nil {
		return nil, fmt.Errorf("read %d bytes at %d: %w", n, pos, noEOF(err))
	}
	return b, nil
}

func noEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

// ID returns the segment ID from the header.
func (f *File) ID() uint64 { return f.id }

// Name returns the path of the file.
func (f *File) Name() string { return f.name }

// Size returns the file size in bytes.
func (f *File) Size() int64 { return f.size }

// Checksum returns the XXH64 of everything before the footer, as stored in the footer.
func (f *File) Checksum() uint64 { return f.foot.checksum }

// TakeRuns returns the run table that Open read, in partition order, and passes its
// ownership to the caller. Later calls return nil.
func (f *File) TakeRuns() []Run {
	runs := f.runTable
	f.runTable = nil
	return runs
}

// Close closes the file. Concurrent reads may fail.
func (f *File) Close() error { return f.file.Close() }

// Pages returns the number of index pages of the run.
func (f *File) Pages(r *Run) int { return r.pages() }

// Page reads and verifies index page i of the run. PageLen, PageEntry and PageBase
// decode the result.
func (f *File) Page(r *Run, i int) ([]byte, error) {
	first := i * PageEntries
	n := min(PageEntries, int(r.Entries)-first) * EntrySize
	pos := r.IndexPos + int64(i)*pageSize
	b, err := f.read(pos, int64(n+crcSize))
	permanent := err == nil && binary.BigEndian.Uint32(b[n:]) != crc(b[:n])
	if permanent {
		err = errors.New("index page checksum mismatch")
	}
	if err != nil {
		if errors.Is(err, vfs.ErrClosed) {
			return nil, err
		}
		return nil, &CorruptionError{File: f.name, Pos: pos, Length: int64(n + crcSize), First: r.Base, Last: r.End - 1, Err: err, Permanent: permanent}
	}
	return b[:n:n], nil
}

// PageLen returns the number of entries in a page.
func PageLen(page []byte) int { return len(page) / EntrySize }

// PageEntry decodes entry i of a page and checks it against the run and the file size.
func (f *File) PageEntry(r *Run, page []byte, i int) (Entry, error) {
	e := decodeEntry(page[i*EntrySize:])
	if err := e.check(r, f.foot.dataEnd); err != nil {
		return e, &CorruptionError{File: f.name, Pos: r.IndexPos, Length: EntrySize, First: r.Base, Last: r.End - 1, Err: err, Permanent: true}
	}
	return e, nil
}

// PageBase returns the base offset of entry i without decoding the rest, for searches.
func PageBase(page []byte, i int) int64 {
	return int64(binary.BigEndian.Uint64(page[i*EntrySize:]))
}

// PageAppended returns Entry.Appended of entry i without decoding the rest, for searches.
func PageAppended(page []byte, i int) int64 {
	return int64(binary.BigEndian.Uint64(page[i*EntrySize+32:]))
}

// Batches appends the batches of entries to dst and stamps each with its base offset.
// The batches must be contiguous in the file. If one is corrupt, Batches returns those
// before it and a *CorruptionError.
func (f *File) Batches(dst []byte, entries ...Entry) ([]byte, error) {
	if len(entries) == 0 {
		return dst, nil
	}

	first, last := &entries[0], &entries[len(entries)-1]
	n := last.Pos + int64(last.Length) - first.Pos
	start := len(dst)
	dst = slices.Grow(dst, int(n))
	buf := dst[start : start+int(n)]
	_, err := f.file.ReadAt(buf, first.Pos)
	if err != nil && errors.Is(err, vfs.ErrClosed) {
		return dst[:start], err
	}
	if err != nil && len(entries) > 1 {
		return f.oneByOne(dst[:start], entries)
	}

	if err != nil {
		return dst[:start], f.corruption(first, noEOF(err), false)
	}

	for i := range entries {
		e := &entries[i]
		at := e.Pos - first.Pos
		batch := buf[at : at+int64(e.Length)]
		if err := record.CheckCRC(batch); err != nil {
			return dst[:start+int(at)], f.corruption(e, err, true)
		}
		record.Stamp(batch, e.Base, record.LeaderEpoch(batch))
	}
	return dst[:start+int(n)], nil
}

// oneByOne rereads the batches individually, to find the one that made a combined read
// fail.
func (f *File) oneByOne(dst []byte, entries []Entry) ([]byte, error) {
	for _, e := range entries {
		var err error
		if dst, err = f.Batches(dst, e); err != nil {
			return dst, err
		}
	}
	return dst, nil
}

func (f *File) corruption(e *Entry, err error, permanent bool) error {
	return &CorruptionError{File: f.name, Pos: e.Pos, Length: int64(e.Length), First: e.Base, Last: e.Last(), Err: err, Permanent: permanent}
}

// Verify reads the whole file and compares its checksum with the one in the
// footer.
func (f *File) Verify() error { return f.VerifyPaced(nil) }

// VerifyPaced is like Verify but calls pace, if not nil, with the byte count after every
// few hundred KiB. An error from pace stops the read.
func (f *File) VerifyPaced(pace func(bytes int) error) error {
	h := xxhash.New()
	for at := int64(0); at < f.size-FooterSize; at += verifyRead {
		n := min(verifyRead, f.size-FooterSize-at)
		if _, err := io.Copy(h, io.NewSectionReader(f.file, at, n)); err != nil {
			return fmt.Errorf("segment: verify %s: %w", f.name, err)
		}
		if pace == nil {
			continue
		}
		if err := pace(int(n)); err != nil {
			return err
		}
	}

	if got := h.Sum64(); got != f.foot.checksum {
		return &CorruptionError{File: f.name, Length: f.size, First: math.MaxInt64, Last: math.MinInt64, Err: fmt.Errorf("checksum %016x, want %016x", got, f.foot.checksum)}
	}
	return nil
}

// verifyRead is the number of bytes read between calls of pace.
const verifyRead = 256 << 10

// Reader returns the raw bytes of the file, for transfer to another node.
func (f *File) Reader() *io.SectionReader { return io.NewSectionReader(f.file, 0, f.size) }
