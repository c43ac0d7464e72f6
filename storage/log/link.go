package log

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/storage/segment"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// FileSource is a Source whose files a segment can link to, so that large batches are written
// to disk only once. See package wal for the methods.
type FileSource interface {
	Source
	FileSize() int64
	Locate(index uint64) (name string, offset int64, ok bool)
	Shareable(name string) bool
}

// sourceFile is a file of the FileSource with large batches of a flush.
type sourceFile struct {
	name    string
	bytes   int64           // of those batches
	offsets map[*Body]int64 // positions of their entries
}

// link creates hard links to the write-ahead log files that hold the plan's large batches. It returns the position of
// each of those log entries in the linked files. Batches in other files, or on a file system without hard links, are
// copied into the segment.
//
// A link keeps a whole file on disk, so link creates none for a small segment, or for a file from which the segment
// needs little. A batch that the flush compresses is not linked either. It is not known yet which batches will compress, so
// link creates no links if the previous flush compressed many large batches.
func (p *Plan) link() (map[*Body]segment.Link, error) {
	l := p.log
	source, ok := l.source.(FileSource)
	if !ok || p.merge || !vfs.CanLink(l.fs) {
		return nil, nil
	}

	name := l.path(p.index)
	if err := segment.RemoveLinks(l.fs, name); err != nil { // an earlier attempt may have left links
		return nil, err
	}

	if l.largeShrinks.Load() {
		return nil, nil
	}
	files, total := p.sourceFiles(source)
	if total < source.FileSize()/4*3 {
		return nil, nil
	}

	bodies := make(map[*Body]segment.Link)
	links := 0
	for _, f := range files {
		if links == segment.MaxLinks || f.bytes < source.FileSize()/16 || !source.Shareable(f.name) {
			continue
		}
		if vfs.Link(l.fs, f.name, segment.LinkName(name, links)) != nil {
			continue // the file may be gone, or on another volume
		}
		for body, offset := range f.offsets {
			bodies[body] = segment.Link{Number: uint32(links), Offset: offset}
		}
		links++
	}
	return bodies, nil
}

// sourceFiles returns the files that hold the plan's large batches, in the order of their
// names, and the size of those batches.
func (p *Plan) sourceFiles(source FileSource) (files []*sourceFile, total int64) {
	type batch struct {
		body *Body
		off  int
	}

	counted := make(map[batch]bool) // a batch may have several targets
	for i := range p.parts {
		for _, r := range p.parts[i].refs {
			body, off, length := r.stored()
			if length < segment.MinLinkedBatch || counted[batch{body, off}] {
				continue
			}

			counted[batch{body, off}] = true
			name, offset, ok := source.Locate(body.index)
			if !ok {
				continue
			}

			at, found := slices.BinarySearchFunc(files, name, func(f *sourceFile, name string) int {
				return strings.Compare(f.name, name)
			})
			if !found {
				files = slices.Insert(files, at, &sourceFile{name: name, offsets: make(map[*Body]int64)})
			}
			files[at].offsets[body] = offset
			files[at].bytes += int64(length)
			total += int64(length)
		}
	}
	return files, total
}

// removeUnusedLinks removes the links whose batches were all compressed instead.
func (p *Plan) removeUnusedLinks(used [segment.MaxLinks]bool) error {
	for link, needed := range used {
		if needed {
			continue
		}
		if err := p.log.fs.Remove(segment.LinkName(p.log.path(p.index), link)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// LinkOverhead returns the bytes that linked files keep on disk beyond the size of the live
// segments, by the ID of the newest segment that links to each file. It is nil if there are none.
// The caller must not modify it.
func (l *Log) LinkOverhead() map[uint64]int64 {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.linkOverhead.get(l, l.sumLinkOverhead)
}

// sumLinkOverhead computes LinkOverhead. The caller holds mu.
func (l *Log) sumLinkOverhead() (overhead map[uint64]int64) {
	owners := make(map[uint64]uint64) // by LinkUse.File
	for _, s := range slices.Backward(l.segments) {
		if s.file() == nil || s.runs.Load() == 0 {
			continue
		}
		for _, use := range s.info.Load().links {
			if overhead == nil {
				overhead = make(map[uint64]int64)
			}
			if _, ok := owners[use.File]; !ok {
				owners[use.File] = s.meta.ID
				overhead[s.meta.ID] += use.Size
			}
			overhead[owners[use.File]] -= use.Used
		}
	}
	return overhead
}

// removeOrphanLinks removes the links among names whose segment file does not exist.
func (l *Log) removeOrphanLinks(names map[string]bool) error {
	for name := range names {
		owner, ok := segment.LinkOwner(name)
		if !ok || !strings.HasSuffix(owner, suffix) || names[owner] {
			continue
		}
		if err := l.fs.Remove(path.Join(l.dir, name)); err != nil {
			return fmt.Errorf("remove the link of an unknown segment: %w", err)
		}
	}
	return nil
}
