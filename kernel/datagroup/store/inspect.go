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

// LostRange is a range of a partition's offsets in which some records can no longer be read.
type LostRange struct {
	Topic       kernel.TopicID
	Partition   int32
	First, Last int64
}

// Inspect checks a stopped group. It reads the checkpoints and KV files under dir,
// setting corrupt ones aside, and verifies the segments against the newest intact
// checkpoint without changing them.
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

// readKeys reads the KV state of a checkpoint.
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

	covered := make(map[uint64][]segment.Run)
	var bad []*BadSegment
	for _, meta := range sv.Manifest.Segments {
		b, runs := verify(fsys, path.Join(dir, log.SegmentName(meta.ID)), meta)
		if b != nil && b.Gone {
			summary, err := log.SummaryRuns(fsys, dir, meta)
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
			bad = append(bad, b)
			continue
		}

		for _, r := range runs { // of the corrupt file itself
			if at, ok := names[r.Partition]; ok {
				b.Lost = append(b.Lost, LostRange{at.Topic, at.Partition, r.Base, r.End - 1})
			}
		}
		in.Segments = append(in.Segments, *b)
	}

	for _, b := range bad { // offsets that no other file has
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

// verify reads a segment file and returns its decodable runs, with an error if it is
// corrupt.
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

// partitionNames maps a checkpoint's partition IDs to topics and indexes.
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
