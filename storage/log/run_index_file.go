package log

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"path"
	"slices"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"github.com/trivium-mq/trivium/storage/codec"
	"github.com/trivium-mq/trivium/storage/segment"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// An index file holds the run tables of some segments, its members, ordered by partition:
//
//	pages | directory | position of the directory | magic
//
// An index file depends only on the members' immutable content and says nothing about what is live, so it is valid with
// any checkpoint. Each replica writes its own index files, and can write them again at any time. A file's name is the
// XXH64 of its directory section.
const (
	indexSuffix      = ".idx"
	indexMagic       = "TRIVIDX1"
	indexTrailerSize = 8 + len(indexMagic)
	pageCRCSize      = 4
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// runIndex is an index file in use.
type runIndex struct {
	log      *Log
	id       uint64
	file     *lazyFile
	segments []*segmentFile // the members; nil for a member that the log does not use through this file

	damaged   atomic.Bool // the file must be written again
	placement atomic.Pointer[placement]
}

func indexName(id uint64) string { return fmt.Sprintf("%016x%s", id, indexSuffix) }

func (x *runIndex) markDamaged() {
	if !x.damaged.Swap(true) {
		x.log.changes.Add(1)
	}
}

// member describes a segment in an index file, with all that the log needs to use the segment without opening it.
type member struct {
	meta                SegmentMeta
	info                segmentInfo
	runs, bytes, stored int64 // totals of its run table
}

// directory is the decoded directory of an index file.
type directory struct {
	members []member
	spans   []run // one for each page, by partition
}

// page returns the verified page of a span, without its CRC.
func (x *runIndex) page(r *run) ([]byte, error) {
	return x.log.cache.block(blockKey{x.log, blockRunPage, x.id, r.IndexPos}, func() ([]byte, error) { return x.readPage(r) })
}

// readPage reads and verifies the page of a span, bypassing the cache.
func (x *runIndex) readPage(r *run) ([]byte, error) {
	b := make([]byte, r.IndexBytes)
	if _, err := x.file.ReadAt(b, r.IndexPos); err != nil {
		return nil, fmt.Errorf("read %s: %w", indexName(x.id), err)
	}

	end := len(b) - pageCRCSize
	if binary.BigEndian.Uint32(b[end:]) != crc32.Checksum(b[:end], castagnoli) {
		return nil, fmt.Errorf("%w: page at %d of %s", ErrCorrupt, r.IndexPos, indexName(x.id))
	}
	return b[:end], nil
}

// decodeRunPage calls fn for the runs of a page that are in members, until fn returns false.
func decodeRunPage(page []byte, members memberSet, fn func(member int, one *segment.Run) bool) error {
	var one segment.Run
	for d := (codec.Reader{B: page}); len(d.B) > 0; {
		member := int(d.Byte())
		one.ReadNext(&d)
		if err := d.Err(); err != nil {
			return fmt.Errorf("%w: %w", errSpan, err)
		}
		if members.has(member) && !fn(member, &one) {
			break
		}
	}
	return nil
}

// indexPage is a page that is being encoded.
type indexPage struct {
	span run
	last segment.Run
	data []byte
}

// unreadableTable is the error for a segment whose run table cannot be read.
type unreadableTable struct {
	seg *segmentFile
	error
}

func (e unreadableTable) Unwrap() error { return e.error }

// readTables reads the run tables of x's members and groups the runs into pages, by partition. A page
// ends where the offsets have a gap.
func (x *runIndex) readTables() (members []member, pages []*indexPage, err error) {
	byPartition := make(map[uint64][]*indexPage)
	for i, s := range x.segments {
		table, err := s.file().Runs()
		if err != nil {
			return nil, nil, unreadableTable{s, err}
		}

		m := member{meta: s.meta, info: *s.info.Load(), runs: int64(len(table))}
		for j := range table {
			one := &table[j]
			m.bytes += one.Bytes
			m.stored += one.Stored

			var page *indexPage
			if list := byPartition[one.Partition]; len(list) > 0 && list[len(list)-1].last.End == one.Base {
				page = list[len(list)-1]
				page.span.extend(i, one)
			} else {
				page = &indexPage{span: newSpan(x, i, one)}
				byPartition[one.Partition] = append(list, page)
			}
			page.data = one.Append(append(page.data, byte(i)), &page.last)
			page.last = *one
		}
		members = append(members, m)
	}

	for _, partition := range slices.Sorted(maps.Keys(byPartition)) {
		pages = append(pages, byPartition[partition]...)
	}
	return members, pages, nil
}

// writeIndex writes the index file of up to maxMembers segments, and returns it with its spans.
func (l *Log) writeIndex(segments []*segmentFile) (*runIndex, []run, error) {
	x := &runIndex{log: l, segments: slices.Clone(segments)}
	members, pages, err := x.readTables()
	if err != nil {
		return nil, nil, err
	}

	dir := directory{members: members, spans: make([]run, len(pages))}
	parts := make([][]byte, len(pages), len(pages)+1)
	var pos int64
	for i, page := range pages {
		parts[i] = binary.BigEndian.AppendUint32(page.data, crc32.Checksum(page.data, castagnoli))
		dir.spans[i] = page.span
		dir.spans[i].IndexPos, dir.spans[i].IndexBytes = pos, uint32(len(parts[i]))
		pos += int64(len(parts[i]))
	}

	end := dir.append(nil)
	x.id = xxhash.Sum64(end)
	end = append(binary.BigEndian.AppendUint64(end, uint64(pos)), indexMagic...)
	name := path.Join(l.dir, indexName(x.id))
	if err := vfs.ReplaceFile(l.fs, name, slices.Concat(append(parts, end)...)); err != nil {
		_ = l.fs.Remove(name + ".tmp") // it may not exist
		return nil, nil, err
	}
	x.file = l.newLazyFile(name, pos+int64(len(end)))
	return x, dir.spans, nil
}

func (dir *directory) append(b []byte) []byte {
	b = codec.AppendUint(b, uint64(len(dir.members)))
	for _, m := range dir.members {
		b = codec.AppendUint(b, m.meta.ID)
		b = codec.AppendUint(b, m.meta.Checksum)
		for _, n := range []int64{m.meta.Size, m.info.tablePos, m.info.saved, m.runs, m.bytes, m.stored} {
			b = codec.AppendInt(b, n)
		}
		b = codec.AppendUint(b, uint64(len(m.info.links)))
		for _, use := range m.info.links {
			b = codec.AppendInt(codec.AppendInt(codec.AppendUint(b, use.File), use.Size), use.Used)
		}
	}

	b = codec.AppendUint(b, uint64(len(dir.spans)))
	var previous segment.Run
	for i := range dir.spans {
		r := &dir.spans[i]
		b = codec.AppendInt(r.Append(b, &previous), r.span.firstEnd-r.Base)
		for _, word := range r.span.members {
			b = codec.AppendUint(b, ^word) // most words have all bits set, so their complement encodes in one byte
		}
		previous = r.Run
	}
	return b
}

// minSpanSize is the least size of a span in a directory.
const minSpanSize = 16

// decodeDirectory decodes the directory of x, whose pages end at pos.
func (x *runIndex) decodeDirectory(b []byte, pos int64) (*directory, error) {
	d := codec.Reader{B: b}
	dir := &directory{members: make([]member, d.UpTo(maxMembers))}
	var known memberSet
	for i := range dir.members {
		m := &dir.members[i]
		m.meta.ID, m.meta.Checksum = d.Uint(), d.Uint()
		for _, n := range []*int64{&m.meta.Size, &m.info.tablePos, &m.info.saved, &m.runs, &m.bytes, &m.stored} {
			*n = d.Int()
		}
		for range d.UpTo(segment.MaxLinks) {
			m.info.links = append(m.info.links, segment.LinkUse{File: d.Uint(), Size: d.Int(), Used: d.Int()})
		}
		known.add(i)
	}

	dir.spans = make([]run, d.CountOf(minSpanSize))
	var current segment.Run
	for i := range dir.spans {
		current.ReadNext(&d)
		s := &span{index: x, firstEnd: current.Base + d.Int()}
		for j := range s.members {
			s.members[j] = ^d.Uint()
		}

		badPage := current.IndexBytes <= pageCRCSize || current.IndexPos < 0 || current.IndexPos > pos-int64(current.IndexBytes)
		if badPage || s.members.and(known) != s.members {
			d.Fail("invalid page")
		}
		dir.spans[i] = run{Run: current, span: s}
	}
	return dir, d.Done()
}

// readDirectory reads and verifies the directory of x.
func (x *runIndex) readDirectory() (*directory, error) {
	end := x.file.size - int64(indexTrailerSize)
	if end < 0 {
		return nil, fmt.Errorf("%w: %s is too short", ErrCorrupt, indexName(x.id))
	}
	trailer := make([]byte, indexTrailerSize)
	if _, err := x.file.ReadAt(trailer, end); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}

	pos := int64(binary.BigEndian.Uint64(trailer))
	if string(trailer[8:]) != indexMagic || pos < 0 || pos > end {
		return nil, fmt.Errorf("%w: %s has no trailer", ErrCorrupt, indexName(x.id))
	}
	b := make([]byte, end-pos)
	if _, err := x.file.ReadAt(b, pos); err != nil || xxhash.Sum64(b) != x.id {
		return nil, cmp.Or(err, fmt.Errorf("%w: directory of %s", ErrCorrupt, indexName(x.id)))
	}
	return x.decodeDirectory(b, pos)
}

// runsOf reads the runs of a member from the pages. It does not use the cache.
func (x *runIndex) runsOf(member int) (runs []segment.Run, err error) {
	dir, err := x.readDirectory()
	if err != nil {
		return nil, err
	}

	var wanted memberSet
	wanted.add(member)
	for i := range dir.spans {
		if !dir.spans[i].span.members.has(member) {
			continue
		}
		page, err := x.readPage(&dir.spans[i])
		if err != nil {
			return nil, err
		}
		err = decodeRunPage(page, wanted, func(_ int, one *segment.Run) bool {
			runs = append(runs, *one)
			return false
		})
		if err != nil {
			return nil, err
		}
	}
	return runs, nil
}

// runTable returns all runs of a segment. If the segment's own run table is corrupt, runTable uses the copy in an index
// file, so that a merge can still write the records to an intact segment.
func (l *Log) runTable(s *segmentFile) ([]segment.Run, error) {
	runs, err := s.file().Runs()
	if !errors.Is(err, ErrCorrupt) {
		return runs, err
	}

	for _, x := range l.indexes.list() {
		member := slices.Index(x.segments, s)
		if member < 0 {
			continue
		}
		if copied, err := x.runsOf(member); err == nil || segment.Transient(err) {
			return copied, err
		}
	}
	return nil, err
}
