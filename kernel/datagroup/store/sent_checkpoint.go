package store

import (
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/repair"
	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/raftgroup"
)

// ProgressSource is an optional extension of Source. Without it, a checkpoint is kept for a minute after it was sent.
type ProgressSource interface {
	// Progress returns the last report of a peer's replica, and false if there is none. It must not block.
	Progress(group uint32, raftID string) (raftgroup.Progress, bool)
}

func (rep *Replica) peerProgress(raftID string) (raftgroup.Progress, bool) {
	if source, ok := rep.cfg.Raft.Source.(ProgressSource); ok {
		return source.Progress(rep.cfg.ID, raftID)
	}
	return raftgroup.Progress{}, false
}

// beginSending implements raftgroup.Config.OnSend. If the checkpoint has been replaced since it was opened, the newest
// one is kept in its place, because it shares most segments.
func (rep *Replica) beginSending(to string, index uint64) (end func(arrived bool)) {
	kept := rep.snapshots.Kept()
	manifest := kept[len(kept)-1].Manifest
	for _, files := range kept {
		if files.Manifest.Index == index {
			manifest = files.Manifest
		}
	}

	pin := func() func() { return rep.fsm.Log().Pin(manifest) }
	ended := rep.sent.Begin(to, repair.Checkpoint{Index: index, Pin: pin}, rep.clock.mono())
	return func(arrived bool) { ended(arrived, rep.clock.mono()) }
}

// sentCheckpoint is a checkpoint that a peer has asked for. It counts as arrived if it was read to its end.
type sentCheckpoint struct {
	*checkpoint.Transfer
	end    func(arrived bool)
	read   atomic.Bool
	closed atomic.Bool
}

func (s *sentCheckpoint) ReadAt(b []byte, pos int64) (int, error) {
	n, err := s.Transfer.ReadAt(b, pos)
	if pos+int64(n) == s.Size() {
		s.read.Store(true)
	}
	return n, err
}

func (s *sentCheckpoint) Close() error {
	if !s.closed.Swap(true) {
		s.end(s.read.Load())
	}
	return s.Transfer.Close()
}
