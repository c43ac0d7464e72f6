package store

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"sync"

	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/repair"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/snapshot"
	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/raftgroup"
)

// SegmentFile is the raw bytes of a segment.
type SegmentFile interface {
	io.ReaderAt
	io.Closer
}

// Raft returns the replica's Raft group, or nil for an in-memory group.
func (rep *Replica) Raft() *raftgroup.Group { return rep.raft.Load() }

// FullyReplicated reports whether this replica has every segment file. Reads of missing
// segments return CodeUnavailable.
func (rep *Replica) FullyReplicated() bool { return rep.fsm.Log().Complete() }

// MissingBytes returns the size of the segment files that this replica has yet to fetch.
func (rep *Replica) MissingBytes() (size int64) {
	if rep.FullyReplicated() {
		return 0
	}
	for _, s := range rep.fsm.Log().Missing() {
		size += s.Size
	}
	return size
}

// OpenSegment opens a segment file for sending to a peer. The file is not deleted until
// it is closed. The error matches fs.ErrNotExist if this replica lacks it.
func (rep *Replica) OpenSegment(id uint64) (f SegmentFile, size int64, err error) {
	if segment, ok := repair.ParseCheckpointID(id); ok {
		return rep.openCheckpoint(segment)
	}
	rep.sent.Touch(id, rep.clock.mono())
	r, release, err := rep.fsm.Log().Send(id)
	if err != nil {
		return nil, 0, err
	}
	return &sentSegment{SectionReader: r, release: sync.OnceFunc(release)}, r.Size(), nil
}

// openCheckpoint opens the newest checkpoint for a peer that cannot get a segment, if that helps the peer.
// The error matches fs.ErrNotExist only if waiting for this replica would not help the peer either.
func (rep *Replica) openCheckpoint(segment uint64) (SegmentFile, int64, error) {
	if rep.snapshots == nil {
		return nil, 0, fmt.Errorf("store: a volatile group has no checkpoint: %w", fs.ErrNotExist)
	}

	st, listed := rep.fsm.Log().Segment(segment)
	switch name := log.SegmentName(segment); {
	case listed && st.Remote:
		return nil, 0, fmt.Errorf("store: segment %s is in the object store, as a later log entry says", name)
	case listed:
		return nil, 0, fmt.Errorf("store: no checkpoint replaces segment %s: %w", name, fs.ErrNotExist)
	case raftgroup.NewestCheckpoint(rep.snapshots.Store).Index < segment:
		return nil, 0, fmt.Errorf("store: this replica has not reached segment %s", name)
	case rep.isLearner(): // it does not create the new group of a split, which its checkpoint may follow
		return nil, 0, errors.New("store: a learner sends no checkpoint")
	}

	t, err := rep.snapshots.Store.Send()
	if errors.Is(err, checkpoint.ErrNone) {
		err = fs.ErrNotExist
	}
	if err != nil {
		return nil, 0, fmt.Errorf("store: send checkpoint: %w", err)
	}
	return t, t.Size(), nil
}

// sentSegment releases its segment when it is closed.
type sentSegment struct {
	*io.SectionReader
	release func()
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

// attached returns the files to send after a checkpoint's payload and protects its
// segments.
func (rep *Replica) attached(m checkpoint.Meta, payload io.Reader) ([]string, error) {
	names, sv, err := snapshot.Attached(rep.kv, m, payload)
	if err == nil {
		rep.sent.Keep(sv.Manifest, rep.fsm.Log(), rep.clock.mono())
	}
	return names, err
}

// Source fetches segment files from other replicas.
type Source = repair.Source
