package keyfile

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"path"

	"github.com/trivium-mq/trivium/storage/vfs"
)

// Reader reads the entries of one file sequentially and holds one block in memory.
type Reader struct {
	meta Meta
	name string
	file io.Closer // nil for NewReader
	r    *bufio.Reader
	buf  []byte
	size int64 // bytes read so far
	sum  uint32

	block        []byte // entries not yet returned
	last         []byte // last returned key
	count, bytes uint64
	begun        bool
}

// Open opens a file in dir. A missing file counts as corruption. The caller must call
// Close.
func Open(fsys vfs.FS, dir string, m Meta) (*Reader, error) {
	name := path.Join(dir, m.Name())
	f, err := fsys.Open(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w: %s: %w", ErrCorrupt, name, err)
	}
	if err != nil {
		return nil, fmt.Errorf("keyfile: %w", err)
	}

	size, err := f.Size()
	if err == nil && size != m.Size {
		err = fmt.Errorf("%w: %d bytes, want %d", ErrCorrupt, size, m.Size)
	}
	if err != nil {
		return nil, fmt.Errorf("keyfile %s: %w", name, errors.Join(err, f.Close()))
	}

	r := NewReader(io.NewSectionReader(f, 0, size), m)
	r.name, r.file = name, f
	return r, nil
}

// NewReader reads the file that m describes from r. Reading to the end consumes exactly
// m.Size bytes.
func NewReader(r io.Reader, m Meta) *Reader {
	return &Reader{meta: m, name: m.Name(), r: bufio.NewReaderSize(io.LimitReader(r, m.Size), blockBytes)}
}

// Close closes the file.
func (r *Reader) Close() error {
	if r.file == nil {
		return nil
	}
	return r.file.Close()
}

// Next returns the next entry in ascending key order. Its slices are valid until the
// next call. ok is false at the end, after the whole file is verified. After an error
// matching ErrCorrupt the caller must discard all entries.
func (r *Reader) Next() (e Entry, ok bool, err error) {
	if e, ok, err = r.next(); err != nil {
		err = fmt.Errorf("keyfile %s: %w", r.name, err)
	}
	return e, ok, err
}

func (r *Reader) next() (e Entry, ok bool, err error) {
	if !r.begun {
		r.begun = true
		head, err := r.take(headerSize)
		if err == nil {
			err = r.meta.checkHeader(head)
		}
		if err != nil {
			return e, false, err
		}
	}

	if len(r.block) == 0 {
		if more, err := r.nextBlock(); err != nil || !more {
			return e, false, err
		}
	}
	if e, r.block, err = takeEntry(r.block); err != nil {
		return e, false, err
	}
	if r.count > 0 && bytes.Compare(e.Key, r.last) <= 0 {
		return e, false, fmt.Errorf("%w: keys are not in order", ErrCorrupt)
	}

	r.last = append(r.last[:0], e.Key...)
	r.count++
	return e, true, nil
}

// nextBlock reads the next block and checks it; more is false after the last one.
func (r *Reader) nextBlock() (more bool, err error) {
	head, err := r.take(blockHead)
	if err != nil {
		return false, err
	}

	n, sum := binary.BigEndian.Uint32(head), binary.BigEndian.Uint32(head[4:])
	if n == 0 {
		return false, r.end()
	}
	if int64(n) > maxBlock || int64(n) > r.meta.Size-r.size {
		return false, fmt.Errorf("%w: invalid block size %d", ErrCorrupt, n)
	}

	block, err := r.take(int(n))
	if err != nil {
		return false, err
	}
	if crc32.Checksum(block, castagnoli) != sum {
		return false, fmt.Errorf("%w: block checksum mismatch", ErrCorrupt)
	}

	r.bytes += uint64(n)
	r.block = block
	return true, nil
}

func (r *Reader) end() error {
	foot, err := r.take(footerSize)
	switch {
	case err != nil:
		return err
	case string(foot) != string(encodeFooter(r.count, r.bytes)):
		return fmt.Errorf("%w: footer does not match the content", ErrCorrupt)
	case r.size != r.meta.Size || r.sum != r.meta.Sum:
		return fmt.Errorf("%w: size or checksum does not match the checkpoint", ErrCorrupt)
	}
	return nil
}

// take reads n bytes, which are valid until the next call.
func (r *Reader) take(n int) ([]byte, error) {
	if cap(r.buf) < n {
		r.buf = make([]byte, n)
	}
	b := r.buf[:n]
	if _, err := io.ReadFull(r.r, b); errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return nil, fmt.Errorf("%w: truncated file", ErrCorrupt)
	} else if err != nil {
		return nil, err
	}
	r.size += int64(n)
	r.sum = crc32.Update(r.sum, castagnoli, b)
	return b, nil
}

// ReadChain merges a chain of files in dir, listed oldest first, and calls fn for every
// live key in ascending order with its latest value. The entry's slices are valid only
// during the call. After an error the caller must discard all entries.
func ReadChain(fs vfs.FS, dir string, chain []Meta, fn func(Entry) error) (err error) {
	c := &chainReader{}
	defer func() { err = errors.Join(err, c.close()) }()

	for _, m := range chain {
		r, err := Open(fs, dir, m)
		if err != nil {
			return err
		}
		f := &chainFile{Reader: r}
		c.files = append(c.files, f)
		if err := f.step(); err != nil {
			return err
		}
	}

	for {
		f := c.lowest()
		if f == nil {
			return nil
		}

		if !f.entry.Deleted {
			if err := fn(f.entry); err != nil {
				return err
			}
		}
		if err := c.pass(f); err != nil {
			return err
		}
	}
}

// chainReader holds the next entry of each file. Chains are short, so it uses no heap.
type chainReader struct{ files []*chainFile }

type chainFile struct {
	*Reader
	entry Entry
	more  bool
}

func (f *chainFile) step() (err error) {
	f.entry, f.more, err = f.Next()
	return err
}

// lowest returns the newest file that is positioned at the lowest key, or nil at the
// end.
func (c *chainReader) lowest() (low *chainFile) {
	for _, f := range c.files {
		if f.more && (low == nil || bytes.Compare(f.entry.Key, low.entry.Key) <= 0) {
			low = f
		}
	}
	return low
}

// pass advances all files past the current key of f. It advances f last, because the key aliases f's buffer.
func (c *chainReader) pass(f *chainFile) error {
	for _, o := range c.files {
		if o != f && o.more && bytes.Equal(o.entry.Key, f.entry.Key) {
			if err := o.step(); err != nil {
				return err
			}
		}
	}
	return f.step()
}

func (c *chainReader) close() error {
	var errs []error
	for _, f := range c.files {
		errs = append(errs, f.Close())
	}
	return errors.Join(errs...)
}
