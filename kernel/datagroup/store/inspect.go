package store

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/snapshot"
	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/keyfile"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/segment"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// Inspection is the result of Inspect.
type Inspection struct {
	Index    uint64  // newest intact checkpoint; 0 if none
	Aside    []error // one for each checkpoint that is corrupt
	Segments []BadSegment
}

// BadSegment is a segment that the checkpoint names and that is missing or corrupt.
type BadSegment struct {
	File string
	Err  error
	Gone bool // the whole file is unreadable, not only some of its blocks
	Lost []LostRange
}

// LostRange is a range of a partition's offsets, First to Last inclusive, in which records may be lost.
type LostRange struct {
	Topic       kernel.TopicID
	Partition   int32
	First, Last int64
}

// Inspect checks the files of a stopped data group. It reads the checkpoints and KV files under dir, and renames each
// checkpoint that is corrupt or names a corrupt KV file. It then verifies the files in the directory segments against
// the newest intact checkpoint. It changes no segment.
//
// Inspect fails if it cannot tell whether a segment is intact, for example without the permission to read the file.
func Inspect(fsys vfs.FS, group uint32, dir, segments string) (*Inspection, error) {
	store, err := checkpoint.Open(fsys, path.Join(dir, "checkpoints"))
	if err != nil {
		return nil, fmt.Errorf("store: inspect: %w", err)
	}

	in := new(Inspection)
	var sv *snapshot.State
	for sv == nil {
		meta, r, err := store.Latest()
		if errors.Is(err, checkpoint.ErrNone) || errors.Is(err, checkpoint.ErrCorrupt) {
			break
		}
		if err != nil {
			return nil, fmt.Errorf("store: inspect: %w", err)
		}

		s, rest, err := snapshot.Read(r, meta.Size)
		if err == nil {
			err = readKeys(fsys, path.Join(dir, "keys"), s, rest)
		}
		if err = errors.Join(err, r.Close()); err == nil {
			sv, in.Index = s, meta.Index
			break
		}
		if !errors.Is(err, keyfile.ErrCorrupt) {
			return nil, fmt.Errorf("store: inspect: checkpoint %s: %w", meta.ID(), err)
		}
		if err := store.Quarantine(meta.ID(), err); err != nil {
			return nil, err
		}
	}

	in.Aside = store.Quarantined()
	if sv == nil {
		return in, nil
	}
	return in, in.verifySegments(fsys, group, segments, sv)
}

// EvictedSegments returns the segments of a stopped data group's newest checkpoint that have no file under dir. It reads
// no segment.
func EvictedSegments(fsys vfs.FS, dir string) ([]log.SegmentMeta, error) {
	store, err := checkpoint.Open(fsys, path.Join(dir, snapshot.CheckpointDir))
	if err != nil || len(store.List()) == 0 {
		return nil, err
	}
	meta, r, err := store.Latest()
	if err != nil {
		return nil, err
	}

	state, _, err := snapshot.Read(r, meta.Size)
	if err = errors.Join(err, r.Close()); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(state.Manifest.Segments, func(s log.SegmentMeta) bool {
		_, err := fsys.Size(path.Join(dir, snapshot.SegmentDir, log.SegmentName(s.ID)))
		return err == nil
	}), nil
}

// readKeys verifies the KV files that a checkpoint names, by reading them from dir. If rest has more data, the files
// are inline, as in a checkpoint from a peer. The checkpoint's checksum then covers them, and readKeys returns nil.
func readKeys(fsys vfs.FS, dir string, sv *snapshot.State, rest *bufio.Reader) error {
	if _, err := rest.Peek(1); !errors.Is(err, io.EOF) {
		return err
	}
	return keyfile.ReadChain(fsys, dir, sv.Chain, func(keyfile.Entry) error { return nil })
}

// verifySegments verifies the segments that a checkpoint names.
func (in *Inspection) verifySegments(fsys vfs.FS, group uint32, dir string, sv *snapshot.State) error {
	names, err := partitionNames(group, sv)
	if err != nil {
		return err
	}

	covered := make(map[uint64][]segment.Run) // by partition, the offsets that the readable run tables list
	var gone []*BadSegment
	for _, meta := range sv.Manifest.Segments {
		b, runs := verify(fsys, path.Join(dir, log.SegmentName(meta.ID)), meta)
		if b != nil && mayBeIntact(b.Err) {
			return fmt.Errorf("store: inspect: %w", b.Err)
		}

		// Tiered storage deletes the local copy of an uploaded segment, and leaves a summary file.
		if b != nil && b.Gone {
			summary, err := log.SummaryRuns(fsys, dir, meta)
			if mayBeIntact(err) {
				return fmt.Errorf("store: inspect: %w", err)
			}
			if err == nil || slices.ContainsFunc(sv.Manifest.Remote, func(r log.RemoteSegment) bool {
				return r.SegmentMeta == meta
			}) {
				b, runs = nil, summary // it is in the object store
			}
		}

		for _, r := range runs {
			if list := covered[r.Partition]; len(list) > 0 && list[len(list)-1].End == r.Base {
				list[len(list)-1].End = r.End // there may be millions of runs
			} else {
				covered[r.Partition] = append(list, r)
			}
		}
		if b == nil {
			continue
		}
		if b.Gone {
			gone = append(gone, b)
			continue
		}

		for _, r := range runs { // of the corrupt file itself
			if at, ok := names[r.Partition]; ok {
				b.Lost = append(b.Lost, LostRange{at.Topic, at.Partition, r.Base, r.End - 1})
			}
		}
		in.Segments = append(in.Segments, *b)
	}

	// The runs of a segment that is gone are unknown, so it is reported with all offsets that no other segment has.
	for _, b := range gone {
		for _, p := range sv.Manifest.Partitions {
			at, ok := names[p.ID]
			if !ok {
				continue
			}
			for _, gap := range gaps(p, covered[p.ID]) {
				b.Lost = append(b.Lost, LostRange{at.Topic, at.Partition, gap[0], gap[1]})
			}
		}
		in.Segments = append(in.Segments, *b)
	}
	return nil
}

// mayBeIntact reports whether reading a file failed for a reason other than its absence or damage.
func mayBeIntact(err error) bool {
	return segment.Transient(err) || errors.Is(err, segment.ErrVersion)
}

// verify checks a segment file. It returns a BadSegment if the check fails, and all runs of the file's run table if
// that is readable. The checksum covers the whole file, so it does not show which runs are damaged.
func verify(fsys vfs.FS, name string, meta log.SegmentMeta) (*BadSegment, []segment.Run) {
	f, table, err := segment.Open(fsys, name)
	if err != nil {
		return &BadSegment{File: name, Err: err, Gone: true}, nil
	}
	runs := table.Runs
	err = f.Verify()
	if err == nil && (f.Checksum() != meta.Checksum || f.Size() != meta.Size) {
		err = fmt.Errorf("%w: content differs from the checkpoint", log.ErrCorrupt)
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return &BadSegment{File: name, Err: err}, runs
	}
	return nil, runs
}

// gaps returns the inclusive ranges of a partition's offsets that no run covers.
func gaps(p log.PartitionMeta, runs []segment.Run) (out [][2]int64) {
	next := p.Start
	for next < p.End {
		reach, begin := next, p.End
		for _, r := range runs {
			switch {
			case r.Base <= next && r.End > reach:
				reach = r.End
			case r.Base > next:
				begin = min(begin, r.Base)
			}
		}
		if reach > next {
			next = reach
			continue
		}
		out = append(out, [2]int64{next, begin - 1})
		next = begin
	}
	return out
}

// partitionNames maps a checkpoint's partition IDs to LostRanges in which only Topic and Partition are set. It decodes
// the checkpoint's tables by loading them into a temporary state machine.
func partitionNames(group uint32, sv *snapshot.State) (map[uint64]LostRange, error) {
	names := make(map[uint64]LostRange)
	if sv.Tables == nil {
		return names, nil
	}

	records := log.NewVolatile()
	for _, p := range sv.Manifest.Partitions {
		if _, err := records.Create(p.ID, p.Start); err != nil {
			return nil, err
		}
	}

	m := newReplica(Config{ID: group, Shards: 1}).fsm
	m.SetLog(records)
	if err := m.Load(sv); err != nil {
		return nil, err
	}

	for _, t := range m.TopicInfos() {
		for _, p := range t.Partitions {
			names[uint64(p.ID)] = LostRange{Topic: t.ID, Partition: p.Index}
		}
	}
	return names, records.Close()
}
