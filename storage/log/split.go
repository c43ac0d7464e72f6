package log

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"

	"github.com/trivium-mq/trivium/storage/segment"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// SegmentsOf returns the segments that hold live records of the given partitions, and the IDs of all
// other segments. A segment that it reports as unused never gets such records later. The log must be
// Complete. Only the log's writer may call it.
func (l *Log) SegmentsOf(partitions []uint64) (used []SegmentMeta, unused []uint64) {
	holds := make(map[uint64]bool)
	spanned := make(map[*runIndex]memberSet)
	for _, id := range partitions {
		p := l.Partition(id)
		if p == nil {
			continue
		}
		for _, r := range p.snapshot().runs {
			// Many partitions share an index file, so its members are collected first and resolved once.
			if r.span != nil {
				spanned[r.span.index] = spanned[r.span.index].or(r.span.members)
			} else {
				holds[r.seg.meta.ID] = true
			}
		}
	}
	for index, members := range spanned {
		for member := range members.all() {
			holds[index.segments[member].meta.ID] = true
		}
	}

	l.mu.RLock()
	defer l.mu.RUnlock()

	known := make(map[uint64]bool)
	for _, s := range l.segments {
		known[s.meta.ID] = true
		// The content of a missing segment is unknown, so that segment counts as used.
		if holds[s.meta.ID] || s.file() == nil {
			used = append(used, s.meta)
		} else {
			unused = append(unused, s.meta.ID)
		}
	}

	// A remote segment that the log no longer lists is unused, unless a plan is still about to install it.
	for _, plan := range l.plans {
		known[plan.index] = true
	}
	for _, r := range l.remoteSegments() {
		if !known[r.ID] {
			unused = append(unused, r.ID)
		}
	}
	return used, unused
}

// Without returns a copy of m for a new log that has only the given partitions. The copy omits segments, which another
// replica has found unused. It still lists those of their files that this replica may need, for example after a merge
// that this replica could not carry out. Without may run in any goroutine.
func (l *Log) Without(m *Manifest, segments, partitions []uint64) *Manifest {
	omitted := make(map[uint64]bool, len(segments))
	for _, id := range segments {
		omitted[id] = true
	}
	needed := l.holding(m, omitted, partitions)
	c := *m
	c.Segments = slices.DeleteFunc(slices.Clone(m.Segments), func(s SegmentMeta) bool { return omitted[s.ID] && !needed[s.ID] })
	c.Remote = slices.DeleteFunc(slices.Clone(m.Remote), func(r RemoteSegment) bool { return omitted[r.ID] })
	return &c
}

// holding reports which of the segments in among, as listed in m, have live records of the partitions or cannot be
// read.
func (l *Log) holding(m *Manifest, among map[uint64]bool, partitions []uint64) map[uint64]bool {
	starts := make(map[uint64]int64, len(partitions))
	for _, id := range partitions {
		if p, ok := m.partition(id); ok {
			starts[id] = p.Start
		}
	}

	superseded := m.supersededByPartition()
	files := make(map[uint64]*segment.File)
	l.mu.RLock()
	for _, s := range l.segments {
		files[s.meta.ID] = s.file()
	}
	l.mu.RUnlock()

	lacking := l.lacking(starts)
	holds := func(id uint64) bool {
		if lacking[id] {
			return false
		}
		if files[id] == nil {
			return true
		}
		runs, err := files[id].Runs()
		return err != nil || slices.ContainsFunc(runs, func(r segment.Run) bool {
			start, ok := starts[r.Partition]
			return ok && r.End > start && !superseded[r.Partition].has(id)
		})
	}

	found := make(map[uint64]bool)
	for _, s := range m.Segments {
		found[s.ID] = among[s.ID] && holds(s.ID)
	}
	return found
}

// lacking returns segments that have no records of the partitions from their starts on. It reads the
// directories of the index files, which is much faster than reading all run tables.
func (l *Log) lacking(starts map[uint64]int64) map[uint64]bool {
	found := make(map[uint64]bool)
	for _, x := range l.indexes.list() {
		dir, err := x.readDirectory()
		if err != nil {
			continue
		}

		var holding memberSet
		for _, r := range dir.spans {
			if start, ok := starts[r.Partition]; ok && r.End > start {
				holding = holding.or(r.span.members)
			}
		}
		for member, s := range x.segments {
			if s != nil && !holding.has(member) {
				found[s.meta.ID] = true
			}
		}
	}
	return found
}

// LinkSegments durably creates dir as the directory of another log that has the segments of m. It makes hard links to
// this log's files, or else copies them. A file that this log lacks is skipped. LinkSegments may run in any goroutine.
func (l *Log) LinkSegments(dir string, m *Manifest) error {
	defer l.PinLocal(m)()
	wanted := make(map[string]bool)
	// Only remote segments get their summaries. A summary without an object would keep a segment from being fetched.
	for _, r := range m.Remote {
		wanted[SummaryName(r.ID)] = true
	}

	for _, s := range m.Segments {
		wanted[SegmentName(s.ID)] = true
		wanted[LostName(s.ID)] = true
	}
	for _, x := range l.indexes.list() {
		wanted[indexName(x.id)] = true
	}

	if err := l.fs.MkdirAll(dir); err != nil {
		return err
	}
	names, err := l.fs.List(l.dir)
	if err != nil {
		return err
	}

	for _, name := range names {
		if owner, isLink := segment.LinkOwner(name); !wanted[name] && !(isLink && wanted[owner]) {
			continue
		}

		from, to := path.Join(l.dir, name), path.Join(dir, name)
		// Remove the link of an earlier attempt first. Otherwise Link would fail, and copyFile would truncate the
		// original through that link.
		if err := l.fs.Remove(to); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if vfs.Link(l.fs, from, to) == nil {
			continue
		}
		// An eviction may just have removed the file.
		if err := copyFile(l.fs, from, to); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("log: copy %s: %w", from, err)
		}
	}

	return l.fs.SyncDir(dir)
}

func copyFile(fsys vfs.FS, from, to string) error {
	in, err := fsys.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()

	size, err := in.Size()
	if err != nil {
		return err
	}

	out, err := fsys.Create(to)
	if err != nil {
		return err
	}

	_, err = io.Copy(io.NewOffsetWriter(out, 0), io.NewSectionReader(in, 0, size))
	if err == nil {
		err = out.Sync()
	}
	return errors.Join(err, out.Close())
}
