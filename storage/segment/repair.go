package segment

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/cespare/xxhash/v2"

	"github.com/trivium-mq/trivium/storage/vfs"
)

// Repair rewrites the header and footer of a file, which can both be derived from the
// rest, if the rest matches the given size and checksum. Otherwise it leaves the file
// unchanged and returns an error matching ErrCorrupt.
func Repair(fs vfs.FS, name string, id uint64, size int64, checksum uint64) error {
	file, err := openContent(fs, name, fs.OpenFile)
	if err != nil {
		return fmt.Errorf("segment: repair: %w", err)
	}
	f := &File{name: name, file: file, size: size, checksum: checksum}
	if err := errors.Join(f.repair(file, encodeHeader(id)), file.Close()); err != nil {
		return fmt.Errorf("segment: repair %s: %w", name, err)
	}
	return nil
}

func (f *File) repair(file vfs.File, head []byte) error {
	if n, err := file.Size(); err != nil || n != f.size || n < HeaderSize+tableEndSize+FooterSize {
		return errors.Join(err, fmt.Errorf("%w: %d bytes, want %d", ErrCorrupt, n, f.size))
	}

	h := xxhash.New()
	_, _ = h.Write(head) // never fails
	if _, err := io.Copy(h, io.NewSectionReader(f.file, HeaderSize, f.size-HeaderSize-FooterSize)); err != nil {
		return err
	}
	if got := h.Sum64(); got != f.checksum {
		return fmt.Errorf("%w: checksum %016x, want %016x", ErrCorrupt, got, f.checksum)
	}

	foot, err := f.findFooter()
	if err != nil {
		return err
	}
	if _, err := file.WriteAt(head, 0); err != nil {
		return err
	}

	if _, err := file.WriteAt(foot.encode(), f.size-FooterSize); err != nil {
		return err
	}
	return file.Sync()
}

// findFooter reconstructs the footer of a file that is otherwise intact.
func (f *File) findFooter() (footer, error) {
	end := f.size - FooterSize
	b, err := f.read(end-8, 8)
	if err != nil {
		return footer{}, err
	}

	at := int64(binary.BigEndian.Uint64(b))
	if at < HeaderSize || at > end-tableEndSize {
		return footer{}, fmt.Errorf("%w: run table at %d", ErrCorrupt, at)
	}
	table, err := f.read(at, end-at)
	return footer{tablePos: at, tableCRC: crc(table), checksum: f.checksum}, err
}
