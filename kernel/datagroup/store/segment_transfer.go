package store

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"sync"

	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/repair"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/snapshot"
	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/segment"
)

// SegmentFile is the raw bytes of a segment.
type SegmentFile interface {
	io.ReaderAt
	io.Closer
}

// Raft returns the replica's Raft group, or nil for an in-memory group.
func (rep *Replica) Raft() *raftgroup.Group { return rep.raft.Load() }

// FullyReplicated reports whether this replica lacks nothing: it has every segment file, knows of no damage, and
// waits for no checkpoint.
func (rep *Replica) FullyReplicated() bool { return rep.fetcher.Whole() }

// MissingBytes returns the size of the segment files that this replica has yet to fetch.
func (rep *Replica) MissingBytes() (size int64) {
	for _, s := range rep.fsm.Log().Missing() {
		size += s.Size
	}
	return size
}

// OpenSegment opens what the peer with the Raft ID to asks for with the ID of a repair.Request: a segment or a checkpoint.
// The file is not deleted until it is closed. The error matches fs.ErrNotExist only if waiting for this
// replica would not help the peer.
func (rep *Replica) OpenSegment(to string, id uint64) (f SegmentFile, size int64, err error) {
	request := repair.ParseRequest(id)
	if request.Kind != repair.SegmentFile && request.Kind != repair.VerifiedSegment {
		return rep.openCheckpoint(to, request)
	}

	r, release, err := rep.fsm.Log().Send(request.Index)
	if err != nil {
		return nil, 0, err
	}

	// The fetcher forgets the damage of a segment without live records, so only a check can tell the peer.
	st, _ := rep.fsm.Log().Segment(request.Index)
	verify := request.Kind == repair.VerifiedSegment || st.Runs == 0

	err = rep.fetcher.Failure(request.Index)
	if verify {
		err = rep.fetcher.Verify(request.Index)
	}
	if err != nil {
		release()
		if repair.IsCorrupt(err) {
			err = errors.Join(fs.ErrNotExist, err)
		}
		return nil, 0, err
	}

	if verify {
		// The check has read the file in the directory. The log may still have an older, damaged file open that this
		// file has replaced, so the file is opened again.
		file, err := segment.OpenContent(rep.cfg.FS, rep.fsm.Log().Path(request.Index))
		if err != nil {
			release()
			//nolint:errorlint // only the check's result counts as an answer
			return nil, 0, fmt.Errorf("store: send segment: %v", err)
		}

		unpin := release
		r = io.NewSectionReader(file, 0, r.Size())
		release = func() {
			_ = file.Close() // it was only read
			unpin()
		}
	}

	return &sentSegment{
		SectionReader: r,
		release:       sync.OnceFunc(release),
		failed: func(err error) {
			rep.fsm.Log().ReportDamage(request.Index, err)
		},
	}, r.Size(), nil
}

// checkRequest returns nil if this replica's newest checkpoint satisfies a peer's request.
func (rep *Replica) checkRequest(request repair.Request) error {
	stuck := rep.fetcher.Stuck()
	newest := raftgroup.NewestCheckpoint(rep.snapshots.Store).Index
	if request.Kind == repair.CheckpointWithout {
		return rep.checkReplaces(request.Index, newest)
	}

	abandonedEarlier := stuck.Kind == repair.CheckpointAfterMerge && request.Kind == stuck.Kind && stuck.Index < request.Index
	switch {
	case rep.isLearner():
		return fmt.Errorf("store: a learner has no say in a compaction: %w", fs.ErrNotExist)
	case newest >= request.Index:
		return nil
	case stuck == request || abandonedEarlier:
		return fmt.Errorf("store: this replica is stuck at entry %d: %w", stuck.Index, fs.ErrNotExist)
	}

	rep.requestCheckpoint()
	return fmt.Errorf("store: this replica has no checkpoint after entry %d yet", request.Index)
}

// checkReplaces returns nil if the newest checkpoint, whose log index is newest, does not need the segment id.
func (rep *Replica) checkReplaces(id, newest uint64) error {
	st, listed := rep.fsm.Log().Segment(id)
	switch name := log.SegmentName(id); {
	case listed && st.Remote:
		return fmt.Errorf("store: segment %s is in the object store, as a later log entry says", name)
	case listed && !rep.isObsolete(st):
		if st.Runs == 0 && !st.Missing { // only checkpoints need it, so this replica would not repair it
			rep.requestCheckpoint()
		}
		return fmt.Errorf("store: no checkpoint replaces segment %s: %w", name, fs.ErrNotExist)
	case newest < id:
		return fmt.Errorf("store: this replica has not reached segment %s", name)
	case rep.isLearner(): // its checkpoint may follow a split whose new group it has not created
		return errors.New("store: a learner sends no checkpoint")
	}
	return nil
}

// isObsolete reports whether neither the replica nor its newest checkpoint needs a segment. The log still lists
// such a segment while an older checkpoint, a backup or a checkpoint that was sent to a peer keeps its file.
func (rep *Replica) isObsolete(st log.SegmentStat) bool {
	kept := rep.snapshots.Kept()
	newest := kept[len(kept)-1].Manifest
	return st.Runs == 0 && !st.Missing && newest.Index >= st.ID && !slices.Contains(newest.Segments, st.SegmentMeta)
}

// requestCheckpoint makes a leader log a flush, unless one is pending, because a replica waits for a checkpoint.
func (rep *Replica) requestCheckpoint() {
	if rep.leading.Load() != 0 && !rep.snapshots.Pending() {
		rep.prop.RequestFlush()
	}
}

// openCheckpoint opens the newest checkpoint for a peer, if that helps the peer.
func (rep *Replica) openCheckpoint(to string, request repair.Request) (SegmentFile, int64, error) {
	if rep.snapshots == nil {
		return nil, 0, fmt.Errorf("store: a volatile group has no checkpoint: %w", fs.ErrNotExist)
	}
	if err := rep.checkRequest(request); err != nil {
		return nil, 0, err
	}

	t, err := rep.snapshots.Store.Send()
	if err != nil {
		//nolint:errorlint // a missing file must not count as an answer
		return nil, 0, fmt.Errorf("store: send checkpoint: %v", err)
	}
	return &sentCheckpoint{Transfer: t, end: rep.beginSending(to, t.Index)}, t.Size(), nil
}

// sentSegment releases its segment when it is closed.
type sentSegment struct {
	*io.SectionReader
	release func()
	failed  func(error) // a read has failed
}

func (s *sentSegment) ReadAt(b []byte, pos int64) (int, error) {
	n, err := s.SectionReader.ReadAt(b, pos)
	if err != nil && pos+int64(n) < s.Size() {
		s.failed(err)
	}
	return n, err
}

func (s *sentSegment) Close() error {
	s.release()
	return nil
}

// installer returns a function that replaces the state with a peer's checkpoint.
func (rep *Replica) installer(rg *raftgroup.Group) func(io.Reader) error {
	return func(r io.Reader) error {
		w, err := rep.snapshots.Store.Receive(r)
		if err != nil {
			return err
		}
		return rg.Install(w)
	}
}

// attached returns the files to send after a checkpoint's payload.
func (rep *Replica) attached(m checkpoint.Meta, payload io.Reader) ([]string, error) {
	names, _, err := snapshot.Attached(rep.kv, m, payload)
	return names, err
}

// Source fetches segment files from other replicas.
type Source = repair.Source
