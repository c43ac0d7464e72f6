package segment

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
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
	file     Content
	id       uint64
	size     int64
	checksum uint64
}

// Content is the bytes of a segment.
type Content interface {
	io.ReaderAt
	io.Closer
}

// Transient reports whether a read failed for a reason that says nothing about the file: it was
// closed, or the process may not or cannot open it at present.
func Transient(err error) bool {
	return errors.Is(err, vfs.ErrClosed) || errors.Is(err, vfs.ErrNoFiles) || errors.Is(err, fs.ErrPermission)
}

// Open opens a segment, verifies its header, footer and run table, and returns the file with its run table. The error
// matches ErrCorrupt, ErrVersion or a file system error such as fs.ErrNotExist.
func Open(fsys vfs.FS, name string) (*File, Table, error) {
	file, err := OpenContent(fsys, name)
	if err != nil {
		return nil, Table{}, fmt.Errorf("segment: open %s: %w", name, err)
	}

	f := &File{name: name, file: file}
	var table Table
	if f.size, err = file.Size(); err == nil {
		table, err = f.load()
	}
	if err != nil {
		_ = file.Close()
		return nil, Table{}, fmt.Errorf("segment: open %s: %w", name, err)
	}
	return f, table, nil
}

// NewFile returns a File for a segment whose ID, size and checksum are known. It reads nothing. name
// appears in errors.
func NewFile(name string, content Content, id uint64, size int64, checksum uint64) *File {
	return &File{name: name, file: content, id: id, size: size, checksum: checksum}
}

// load sets the ID and the checksum, and returns the run table.
func (f *File) load() (Table, error) {
	if f.size < HeaderSize+FooterSize {
		return Table{}, fmt.Errorf("%w: file of %d bytes is too short", ErrCorrupt, f.size)
	}

	head, err := f.read(0, HeaderSize)
	if err != nil {
		return Table{}, err
	}
	if f.id, err = decodeHeader(head); err != nil {
		return Table{}, err
	}

	foot, err := f.readFooter()
	if err != nil {
		return Table{}, err
	}
	f.checksum = foot.checksum
	return f.readTable(foot)
}

func (f *File) readFooter() (footer, error) {
	tail, err := f.read(f.size-FooterSize, FooterSize)
	if err != nil {
		return footer{}, err
	}
	return decodeFooter(tail, f.size)
}

func (f *File) readTable(foot footer) (Table, error) {
	b, err := f.read(foot.tablePos, f.size-FooterSize-foot.tablePos)
	if err != nil {
		return Table{}, err
	}
	if crc(b) != foot.tableCRC {
		return Table{}, fmt.Errorf("%w: run table checksum mismatch", ErrCorrupt)
	}
	return decodeTable(b, foot.tablePos)
}

// Runs reads the run table from disk. The error is a *CorruptionError without offsets, unless
// Transient is true for it.
func (f *File) Runs() ([]Run, error) {
	var table Table
	foot, err := f.readFooter()
	switch {
	case err != nil:
	case foot.checksum != f.checksum:
		err = errors.New("the footer is that of another segment")
	default:
		table, err = f.readTable(foot)
	}

	if err != nil && !Transient(err) {
		err = &CorruptionError{
			File:   f.name,
			Pos:    f.size - FooterSize,
			Length: FooterSize,
			First:  math.MaxInt64,
			Last:   math.MinInt64,
			Err:    err,
		}
	}
	return table.Runs, err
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
func (f *File) Checksum() uint64 { return f.checksum }

// Close closes the file. Concurrent reads may fail.
func (f *File) Close() error { return f.file.Close() }

// storedEpoch is the leader epoch of every stored batch. A batch's CRC does not cover that field, so reads overwrite
// the field with this value. Otherwise a merge would copy a flipped bit, and the replicas would differ.
const storedEpoch = 0

// Batches appends the batches of entries to dst and stamps each with its base offset. Batches that are contiguous in
// the file are read with one call. If a batch is corrupt, Batches returns the preceding batches and a *CorruptionError.
func (f *File) Batches(dst []byte, blocks BlockReader, entries ...Entry) (_ []byte, err error) {
	for len(entries) > 0 && err == nil {
		n := 1
		switch {
		case entries[0].Packed:
			dst, err = f.appendUnpacked(dst, &entries[0])
		case entries[0].InBlock():
			dst, err = f.appendFromBlock(dst, blocks, &entries[0])
		default:
			for n < len(entries) && entries[n].Location == entries[n-1].following() {
				n++
			}
			dst, err = f.appendContiguous(dst, entries[:n])
		}
		entries = entries[n:]
	}
	return dst, err
}

func (f *File) appendFromBlock(dst []byte, blocks BlockReader, e *Entry) ([]byte, error) {
	block, err := blocks.Block(f, e)
	if err != nil {
		return dst, err
	}
	batch, err := f.BatchIn(block, e)
	if err != nil {
		return dst, err
	}

	at := len(dst)
	dst = append(dst, batch...)
	record.Stamp(dst[at:], e.Base, storedEpoch)
	return dst, nil
}

func (f *File) appendContiguous(dst []byte, entries []Entry) ([]byte, error) {
	first, last := &entries[0], &entries[len(entries)-1]
	n := last.Pos + int64(last.Length) - first.Pos
	start := len(dst)
	dst = slices.Grow(dst, int(n))
	buf := dst[start : start+int(n)]
	if _, err := f.file.ReadAt(buf, first.Pos); err != nil {
		if len(entries) > 1 && !Transient(err) {
			return f.oneByOne(dst, entries)
		}
		return dst, f.corruption(first, noEOF(err), false)
	}

	for i := range entries {
		e := &entries[i]
		at := e.Pos - first.Pos
		batch := buf[at : at+int64(e.Length)]
		if err := record.CheckCRC(batch); err != nil {
			return dst[:start+int(at)], f.corruption(e, err, true)
		}
		record.Stamp(batch, e.Base, storedEpoch)
	}
	return dst[:start+int(n)], nil
}

// oneByOne rereads the batches individually, to find the one that made a combined read
// fail.
func (f *File) oneByOne(dst []byte, entries []Entry) ([]byte, error) {
	for i := range entries {
		var err error
		if dst, err = f.appendContiguous(dst, entries[i:i+1]); err != nil {
			return dst, err
		}
	}
	return dst, nil
}

// corruption wraps the error of reading a batch, unless it is transient.
func (f *File) corruption(e *Entry, err error, permanent bool) error {
	if Transient(err) {
		return err
	}
	return &CorruptionError{
		File:      f.name,
		Pos:       e.Pos,
		Length:    e.StoredLen(),
		First:     e.Base,
		Last:      e.Last(),
		Err:       err,
		Permanent: permanent,
	}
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

	if got := h.Sum64(); got != f.checksum {
		return &CorruptionError{
			File:   f.name,
			Length: f.size,
			First:  math.MaxInt64,
			Last:   math.MinInt64,
			Err:    fmt.Errorf("checksum %016x, want %016x", got, f.checksum),
		}
	}
	return nil
}

// verifyRead is the number of bytes read between calls of pace.
const verifyRead = 256 << 10

// Reader returns the raw bytes of the file, for transfer to another node.
func (f *File) Reader() *io.SectionReader { return io.NewSectionReader(f.file, 0, f.size) }
