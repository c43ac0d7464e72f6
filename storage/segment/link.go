package segment

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"sort"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/trivium-mq/trivium/storage/vfs"
)

// A linked segment leaves out byte ranges that other files on the same volume already hold, and
// keeps hard links to those files beside it. Its content, size and checksum are those of the
// ordinary file; only this node knows the difference.
//
//	content without the linked ranges | link table | trailer
const (
	// MaxLinks is the number of files that one segment can refer to.
	MaxLinks = 4
	// MinLinkedBatch is the size in bytes of the smallest batch that is linked. Each linked batch costs 32 bytes of
	// memory while its segment is open, and needs a separate read. The value is low enough for the full batches of
	// Kafka's Java producer, which are just below 16 KiB.
	MinLinkedBatch = 12 << 10

	linkMagic       = "TRSEGLNK"
	linkedRangeSize = 24
	linkTrailerSize = 16
)

// linkedRange is a part of a segment's content that is stored in a linked file.
type linkedRange struct {
	Pos    int64 // position in the content
	Offset int64 // position in the linked file
	Length uint32
	Link   uint32 // number of the linked file; see LinkName
}

func (r *linkedRange) end() int64 { return r.Pos + int64(r.Length) }

// Link is the place of a batch in a linked file.
type Link struct {
	Number uint32 // see LinkName
	Offset int64
}

// LinkName returns the name of a segment's hard link with the given number, below MaxLinks.
func LinkName(name string, link int) string { return name + "." + strconv.Itoa(link) }

// LinkOwner is the inverse of LinkName: it returns the name of the segment.
func LinkOwner(linkName string) (name string, ok bool) {
	for link := range MaxLinks {
		if name, ok := strings.CutSuffix(linkName, LinkName("", link)); ok {
			return name, true
		}
	}
	return "", false
}

// Remove deletes a segment file and its links.
func Remove(fsys vfs.FS, name string) error {
	err := fsys.Remove(name)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return errors.Join(err, RemoveLinks(fsys, name))
}

// RemoveLinks deletes the links of a segment, if it has any.
func RemoveLinks(fsys vfs.FS, name string) error {
	return eachLink(func(link int) error { return fsys.Remove(LinkName(name, link)) })
}

// Rename renames a segment file and its links. It is not atomic.
func Rename(fsys vfs.FS, from, to string) error {
	if err := eachLink(func(link int) error { return fsys.Rename(LinkName(from, link), LinkName(to, link)) }); err != nil {
		return err
	}
	return fsys.Rename(from, to)
}

// eachLink calls op for every possible link, and ignores those that do not exist.
func eachLink(op func(link int) error) error {
	for link := range MaxLinks {
		if err := op(link); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// HardLink creates a hard link to a segment file, like vfs.Link. It returns errors.ErrUnsupported for a linked segment,
// which the caller must copy with OpenContent.
func HardLink(fsys vfs.FS, from, to string) error {
	file, err := OpenContent(fsys, from)
	if err != nil {
		return err
	}
	_, linked := file.(*linkedFile)
	if err := file.Close(); err != nil {
		return err
	}
	if linked {
		return errors.ErrUnsupported
	}
	return vfs.Link(fsys, from, to)
}

// OpenContent opens a segment file for reading its content, including the linked ranges. It
// verifies only the link table. The error matches ErrCorrupt or a file system error.
func OpenContent(fsys vfs.FS, name string) (vfs.File, error) {
	return openContent(fsys, name, fsys.Open)
}

// openContent implements OpenContent. It opens the segment's own file with open.
func openContent(fsys vfs.FS, name string, open func(string) (vfs.File, error)) (vfs.File, error) {
	file, err := open(name)
	if err != nil {
		return nil, err
	}

	f := &linkedFile{File: file}
	if err = f.readTable(); err == nil {
		err = f.openLinks(fsys, name)
	}
	switch {
	case err != nil:
		_ = f.Close()
		return nil, err
	case len(f.ranges) == 0:
		return file, nil
	}
	return f, nil
}

// appendLinkTable appends the link table and the trailer.
func appendLinkTable(b []byte, ranges []linkedRange) []byte {
	start := len(b)
	for _, r := range ranges {
		b = binary.BigEndian.AppendUint64(b, uint64(r.Pos))
		b = binary.BigEndian.AppendUint64(b, uint64(r.Offset))
		b = binary.BigEndian.AppendUint32(b, r.Length)
		b = binary.BigEndian.AppendUint32(b, r.Link)
	}
	b = binary.BigEndian.AppendUint32(b, uint32(len(ranges)))
	b = binary.BigEndian.AppendUint32(b, crc(b[start:]))
	return append(b, linkMagic...)
}

// linkedFile presents the content of a linked segment. It translates positions for ReadAt,
// WriteAt and Size.
type linkedFile struct {
	vfs.File // the segment's own file
	links    [MaxLinks]vfs.File
	uses     []LinkUse
	ranges   []placedRange // ascending and disjoint
	size     int64         // size of the content
}

type placedRange struct {
	linkedRange
	omitted int64 // length of this range and all before it
}

// readTable reads the link table, if the file has one.
func (f *linkedFile) readTable() error {
	size, err := f.File.Size()
	if err != nil || size < linkTrailerSize {
		return err
	}

	trailer := make([]byte, linkTrailerSize)
	if _, err := f.File.ReadAt(trailer, size-linkTrailerSize); err != nil {
		return fmt.Errorf("read the last %d bytes: %w", linkTrailerSize, noEOF(err))
	}
	if string(trailer[8:]) != linkMagic {
		return nil
	}

	tableSize := int64(binary.BigEndian.Uint32(trailer)) * linkedRangeSize
	own := size - linkTrailerSize - tableSize
	if own < 0 {
		return fmt.Errorf("%w: the link table is larger than the file", ErrCorrupt)
	}

	table := make([]byte, tableSize+4) // the checksum also covers the 4-byte count
	if _, err := f.File.ReadAt(table, own); err != nil {
		return fmt.Errorf("read the link table: %w", noEOF(err))
	}
	if crc(table) != binary.BigEndian.Uint32(trailer[4:]) {
		return fmt.Errorf("%w: link table checksum mismatch", ErrCorrupt)
	}
	return f.decodeTable(table[:tableSize], own)
}

// decodeTable sets the ranges and the size. own is the length of the content in the file itself.
func (f *linkedFile) decodeTable(table []byte, own int64) error {
	f.ranges = make([]placedRange, 0, len(table)/linkedRangeSize)
	var end, omitted int64
	for ; len(table) > 0; table = table[linkedRangeSize:] {
		r := linkedRange{
			Pos:    int64(binary.BigEndian.Uint64(table)),
			Offset: int64(binary.BigEndian.Uint64(table[8:])),
			Length: binary.BigEndian.Uint32(table[16:]),
			Link:   binary.BigEndian.Uint32(table[20:]),
		}
		if r.Pos < end || r.Pos-omitted > own || r.Offset < 0 || r.Link >= MaxLinks {
			return fmt.Errorf("%w: invalid linked range at %d", ErrCorrupt, r.Pos)
		}

		end = r.end()
		omitted += int64(r.Length)
		f.ranges = append(f.ranges, placedRange{r, omitted})
	}
	f.size = own + omitted
	return nil
}

func (f *linkedFile) openLinks(fsys vfs.FS, name string) error {
	for _, r := range f.ranges {
		if f.links[r.Link] != nil {
			continue
		}

		link, err := fsys.Open(LinkName(name, int(r.Link)))
		if err != nil {
			return err
		}

		f.links[r.Link] = link
		use, err := f.measure(r.Link)
		if err != nil {
			return err
		}
		f.uses = append(f.uses, use)
	}
	return nil
}

// LinkUse describes a file that a segment links to. Sizes are in bytes.
type LinkUse struct {
	// File identifies the linked file, and is equal for all links to it. It is a hash of the file's first bytes.
	File uint64
	Size int64
	Used int64 // bytes of the file that this segment refers to
}

// PlausibleSize reports whether own, in bytes, is a possible size for the file of a segment whose content has the size
// content. The file size of a linked segment is not known exactly, because it depends on the number of linked ranges.
func PlausibleSize(own, content int64, links []LinkUse) bool {
	if own == content || len(links) == 0 {
		return own == content
	}

	table := own - content - linkTrailerSize
	for _, use := range links {
		table += use.Used
	}
	return table > 0 && table%linkedRangeSize == 0
}

// Links describes the files that the segment links to. The caller must not modify the result.
func (f *File) Links() []LinkUse { return LinksOf(f.file) }

// LinksOf describes the files that a result of OpenContent links to; see File.Links.
func LinksOf(content Content) []LinkUse {
	if linked, ok := content.(*linkedFile); ok {
		return linked.uses
	}
	return nil
}

func (f *linkedFile) measure(link uint32) (use LinkUse, err error) {
	if use.Size, err = f.links[link].Size(); err != nil {
		return use, err
	}
	head := make([]byte, min(use.Size, 4096))
	_, _ = f.links[link].ReadAt(head, 0) // an error must not make the intact ranges unreadable
	use.File = xxhash.Sum64(head)
	for _, r := range f.ranges {
		if r.Link == link {
			use.Used += int64(r.Length)
		}
	}
	return use, nil
}

// locate returns the file that holds the content at pos, the offset in it, and how many bytes
// continue there. pos must be within the content.
func (f *linkedFile) locate(pos int64) (file vfs.File, offset, length int64) {
	i := sort.Search(len(f.ranges), func(i int) bool { return f.ranges[i].end() > pos })
	end := f.size
	if i < len(f.ranges) {
		r := &f.ranges[i]
		if r.Pos <= pos {
			return f.links[r.Link], r.Offset + pos - r.Pos, r.end() - pos
		}
		end = r.Pos
	}

	offset = pos
	if i > 0 {
		offset -= f.ranges[i-1].omitted
	}
	return f.File, offset, end - pos
}

// ReadAt implements io.ReaderAt. A linked file that is too short gives ErrCorrupt.
func (f *linkedFile) ReadAt(p []byte, pos int64) (n int, err error) {
	own := readAhead{file: f.File}
	for n < len(p) {
		at := pos + int64(n)
		if at >= f.size {
			return n, io.EOF
		}

		file, offset, length := f.locate(at)
		part := p[n:][:min(int64(len(p)-n), length)]
		if file == f.File && len(part) == baseOffsetSize && own.read(part, offset) {
			n += len(part)
			continue
		}

		got, err := file.ReadAt(part, offset)
		n += got
		switch {
		case got == len(part):
		case errors.Is(err, io.EOF):
			return n, fmt.Errorf("%w: the linked file for position %d is too short", ErrCorrupt, at)
		default:
			return n, err
		}
	}
	return n, nil
}

// readAhead reads the base offsets of linked batches, which are adjacent in the segment's own file, with
// few system calls.
type readAhead struct {
	file   vfs.File
	offset int64 // file offset of data
	data   []byte
}

// read fills p from the given offset, and reports whether it could. The offset must not be below that of the previous
// call.
func (r *readAhead) read(p []byte, offset int64) bool {
	if offset+int64(len(p)) > r.offset+int64(len(r.data)) {
		buf := make([]byte, 64*baseOffsetSize)
		n, _ := r.file.ReadAt(buf, offset) // the caller repeats a read that fails, and gets the error
		r.offset, r.data = offset, buf[:n]
	}
	return copy(p, r.data[offset-r.offset:]) == len(p)
}

// WriteAt overwrites bytes that are not linked, for Repair.
func (f *linkedFile) WriteAt(p []byte, pos int64) (int, error) {
	file, offset, length := f.locate(pos)
	if file != f.File || length < int64(len(p)) {
		return 0, fmt.Errorf("%w: %d bytes at %d overlap a linked range", ErrCorrupt, len(p), pos)
	}
	return file.WriteAt(p, offset)
}

// Size returns the size of the content.
func (f *linkedFile) Size() (int64, error) { return f.size, nil }

// Close closes the file and its links.
func (f *linkedFile) Close() error {
	err := f.File.Close()
	for _, link := range f.links {
		if link != nil {
			err = errors.Join(err, link.Close())
		}
	}
	return err
}
