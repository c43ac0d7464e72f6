package log

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/segment"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// If no intact copy of a segment exists, a merge gives up the unreadable records by omitting them. The merge
// leaves gaps in the offsets, as compaction does. All readers skip such gaps, so the log keeps no other state about a loss.

// maxLossRanges limits Loss.Ranges, and so the size of the command.
const maxLossRanges = 1024

// Loss is the unreadable part of a partition's run in a segment.
type Loss struct {
	Partition uint64
	Ranges    []OffsetRange // ascending; they begin and end at batch boundaries
	Pages     []int         // unreadable index pages, ascending

	// ReadFailed means that some of the bytes could not be read at all, so they may be intact.
	ReadFailed bool
	// Shared means that the offsets may also be in another missing segment.
	Shared bool
}

// covers reports whether first to last are lost. l may be nil.
func (l *Loss) covers(first, last int64) bool {
	if l == nil {
		return false
	}
	ranges := overlapping(l.Ranges, first, last+1)
	return len(ranges) == 1 && ranges[0].First <= first && last <= ranges[0].Last
}

// skipsPage reports whether an index page of r must not be read. l may be nil.
func (l *Loss) skipsPage(r *segment.Run, page int) bool {
	return l != nil && (slices.Contains(l.Pages, page) || l.covers(r.Base, r.End-1))
}

// FindLosses reads a segment and returns the unreadable parts of its live runs. It reads the local copy. If that copy
// was evicted, it reads object, the copy in the object store, and every read error of object counts as a loss. If
// object is nil, all of an evicted segment is lost.
//
// The returned error matches fs.ErrNotExist if the segment's run table is missing too; use WholeLosses then.
func (l *Log) FindLosses(id uint64, object io.ReaderAt) (losses []Loss, err error) {
	runs, err := l.LiveRuns(id)
	s, _ := l.wanted(id)
	if errors.Is(err, ErrCorrupt) && s != nil {
		runs, err = heldRuns(s, l.captureAll(), err)
	}
	if err != nil || s == nil {
		return nil, err
	}

	l.mu.Lock()
	release := l.pinLocal(s)
	l.mu.Unlock()

	defer release()
	file, evicted := s.file(), s.evicted.Load()
	if evicted && object != nil {
		file = file.WithReader(object)
	}

	for _, r := range runs {
		loss := Loss{Partition: r.Partition, Ranges: []OffsetRange{{r.Base, r.End - 1}}}
		if !evicted || object != nil {
			if loss, err = findLoss(file, &r); err != nil {
				return nil, fmt.Errorf("log: read segment %x: %w: %w", id, ErrInUse, err)
			}
		}
		if len(loss.Ranges) > 0 {
			losses = append(losses, loss)
		}
	}

	if s.file() != file && !evicted {
		return nil, fmt.Errorf("log: segment %x was replaced while it was read: %w", id, ErrInUse)
	}
	return losses, nil
}

// findLoss reads the index of a run and then its batches, so that the reads are sequential. It fails
// only with a transient error (see segment.Transient), which does not show that the file is damaged.
func findLoss(file *segment.File, r *segment.Run) (Loss, error) {
	loss := Loss{Partition: r.Partition}
	pages := make([][]segment.Entry, r.Pages())
	for n := range pages {
		var err error
		if pages[n], err = file.Page(r, n); segment.Transient(err) { // the page stays nil if it is lost
			return loss, err
		}
		loss.note(err)
	}

	// next is the offset after the last intact batch. lost reports whether batches were lost since then.
	next, lost := r.Base, false
	var buf []byte
	var blocks segment.RecentBlocks
	for n, page := range pages {
		if page == nil {
			loss.Pages = append(loss.Pages, n)
			lost = true
		}
		for _, e := range page {
			var err error
			if buf, err = file.Batches(buf[:0], &blocks, e); segment.Transient(err) {
				return loss, err
			}
			if err != nil {
				loss.note(err)
				lost = true
				continue
			}

			if lost {
				loss.Ranges = append(loss.Ranges, OffsetRange{next, e.Base - 1})
			}
			next, lost = e.Last()+1, false
		}
	}

	if lost {
		loss.Ranges = append(loss.Ranges, OffsetRange{next, r.End - 1})
	}
	loss.Ranges = joinRanges(loss.Ranges, maxLossRanges)
	return loss, nil
}

// note sets ReadFailed if err is a CorruptionError that is not permanent. err may be nil.
func (l *Loss) note(err error) {
	if corrupt, ok := errors.AsType[*CorruptionError](err); ok && !corrupt.Permanent {
		l.ReadFailed = true
	}
}

// captureAll returns the runs that the partitions have now, by partition.
func (l *Log) captureAll() []capture {
	l.mu.RLock()
	partitions := maps.Clone(l.parts)
	l.mu.RUnlock()

	all := make([]capture, 0, len(partitions))
	for _, id := range slices.Sorted(maps.Keys(partitions)) {
		all = append(all, capture{p: partitions[id], held: partitions[id].snapshot().runs})
	}
	return all
}

// heldRuns reconstructs the run table of a segment whose own table cannot be read, from the runs that the partitions
// hold in memory. It returns cause if one of the segment's runs is in a span, and thus not in memory.
func heldRuns(s *segmentFile, parts []capture, cause error) (table []segment.Run, err error) {
	for i := range parts {
		for _, r := range parts[i].held {
			switch {
			case r.seg == s:
				table = append(table, r.Run)
			case r.span != nil && r.isIn(func(member *segmentFile) bool { return member == s }):
				return nil, cause
			}
		}
	}
	return table, nil
}

// WholeLosses returns the offsets that are lost if a missing segment is dropped, by partition. The content of the
// segment is unknown, so the result has every gap that the segment may fill, including gaps that compaction has left.
func (l *Log) WholeLosses(id uint64) (losses []Loss, err error) {
	for _, c := range l.captureAll() {
		loss := Loss{Partition: c.p.id}
		if err := c.p.addGaps(&loss, id); err != nil {
			return nil, fmt.Errorf("log: find the records of segment %x: %w", id, err)
		}
		if len(loss.Ranges) > 0 {
			losses = append(losses, loss)
		}
	}

	if _, missing := l.wanted(id); !missing {
		return nil, fmt.Errorf("log: segment %x is not missing: %w", id, ErrInUse)
	}
	return losses, nil
}

// addGaps adds to loss the gaps in the partition's offsets that the missing segment id may have filled.
func (p *Partition) addGaps(loss *Loss, id uint64) error {
	s := p.snapshot()
	for i := range len(s.runs) + 1 {
		g, ok := s.gapBefore(i)
		if !ok {
			continue
		}

		ids, err := p.log.missingIn(p.id, &s, g)
		if err != nil {
			return err
		}
		if slices.Contains(ids, id) {
			loss.Ranges = append(loss.Ranges, g.OffsetRange)
			loss.Shared = loss.Shared || len(ids) > 1
		}
	}
	return nil
}

// OmitAll makes the merge of one segment drop it, with all its records. The merge then reads nothing and
// writes no file, so the segment may be missing. Call it before Write.
func (p *Plan) OmitAll() { p.drops = true }

// prepareDrop resolves the source of a merge that drops it.
func (p *Plan) prepareDrop() error {
	p.log.mu.RLock()
	defer p.log.mu.RUnlock()
	if s := p.log.byID[p.ids[0]]; s != nil && !s.replaced {
		p.sources = []*segmentFile{s}
	}
	return nil
}

// drop removes a segment's runs from the partitions, and the segment from the manifests of later plans. Only the
// log's writer may call drop.
func (l *Log) drop(s *segmentFile) {
	for _, p := range l.parts { // check every partition, because the segment may have been adopted since the plan began
		p.mu.Lock()
		if from, to := p.runsIn([]*segmentFile{s}); from < to {
			p.releaseRuns(p.runs[from:to])
			p.setRuns(slices.Concat(p.runs[:from], p.runs[to:]))
		}
		p.mu.Unlock()
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	id := s.meta.ID
	for _, later := range l.plans {
		later.manifest.Segments = slices.DeleteFunc(later.manifest.Segments, func(meta SegmentMeta) bool { return meta.ID == id })
	}
	if l.missing[id] == nil {
		return // Sweep removes it like any other source
	}

	l.segments = slices.DeleteFunc(slices.Clone(l.segments), func(other *segmentFile) bool { return other == s })
	l.spare = append(l.spare, id)
	delete(l.byID, id)
	delete(l.missing, id)
	l.absent.Add(-1)
	l.placements.Add(1)
	l.changes.Add(1)
}

// Omit makes the merge of one segment leave out its losses. Call it before Write.
func (p *Plan) Omit(losses []Loss) {
	byPartition := make(map[uint64]*Loss, len(losses))
	for i := range losses {
		byPartition[losses[i].Partition] = &losses[i]
	}
	for i := range p.parts {
		p.parts[i].loss = byPartition[p.parts[i].p.id]
	}
}

// emptyPos is the source position of an empty batch. If the last batch of a run is lost, a merge writes an empty
// batch at the run's last offset, so that readers still reach the end of the run.
const emptyPos = -1

func emptyEntry(r *segment.Run) segment.Entry {
	return segment.Entry{Base: r.End - 1, Length: record.HeaderSize, MaxTime: r.MaxTime, Appended: r.LastAppended}
}

// lostSuffix ends the name of a file which says that an operator has accepted the losses of a segment
// while no broker ran.
const lostSuffix = ".lost"

// LostName returns the base name of the file that MarkLost writes.
func LostName(id uint64) string { return fmt.Sprintf("%016x%s", id, lostSuffix) }

// MarkLost records that the unreadable records of a segment may be given up; see MarkedLost. file is
// the path of the segment, whose log is closed.
func MarkLost(fsys vfs.FS, file string) error {
	id, ok := SegmentID(path.Base(file))
	if !ok {
		return fmt.Errorf("log: mark %s as lost: %w", file, fs.ErrInvalid)
	}
	if err := fsys.MkdirAll(path.Dir(file)); err != nil {
		return err
	}
	return vfs.ReplaceFile(fsys, path.Join(path.Dir(file), LostName(id)), []byte(SegmentName(id)+"\n"))
}

// MarkedLost lists the segments that MarkLost had marked when the log was opened. The caller must not
// modify the result.
func (l *Log) MarkedLost() []uint64 { return l.markedLost }

// readLostMarks finds the marks among the directory's entries, and removes those of unknown segments.
func (l *Log) readLostMarks(names []string) error {
	for _, name := range names {
		stem, marks := strings.CutSuffix(name, lostSuffix)
		id, ok := SegmentID(stem + suffix)
		switch {
		case !marks || !ok:
		case l.byID[id] != nil:
			l.markedLost = append(l.markedLost, id)
		default:
			if err := l.fs.Remove(path.Join(l.dir, name)); err != nil {
				return fmt.Errorf("remove the mark of an unknown segment: %w", err)
			}
		}
	}
	return nil
}
