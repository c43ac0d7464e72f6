package store

import (
	"context"
	"math"
	"time"

	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/snapshot"
	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// newSnapshotWriter connects a snapshot writer to the group.
func (rep *Replica) newSnapshotWriter(store *checkpoint.Store, kept []snapshot.Files) *snapshot.Writer {
	return snapshot.NewWriter(snapshot.Config{
		FS:          rep.cfg.FS,
		NodeID:      rep.cfg.Raft.NodeID,
		Create:      rep.cfg.CreateReplica,
		FormerIndex: raftgroup.FormerIndex(rep.cfg.WAL),
		Machine:     rep.fsm,
		Store:       store,
		Keys:        rep.kv,
		Fetcher:     rep.fetcher,
		FlushBytes:  rep.limits.FlushBytes,
		Metrics:     &rep.metrics.snapshotMetrics,
		Logger:      rep.cfg.Logger,
		Tasks:       &rep.tasks,
		Now:         rep.clock.mono,
		OnlyCopy:    rep.onlyCopy,
		Sending:     rep.sent.Any,
		CheckDisk: func() {
			rep.shrinkLog()
			rep.disk.check()
			if rep.tier != nil {
				rep.tier.Wake() // there may be a new segment
			}
		},
		ProposeFlush: rep.prop.RequestFlush,
		ProposeMerge: func(segments []uint64) error {
			_, err := rep.prop.command(fsm.MergeCommand(segments))
			return err
		},
		ProposeCancel: func(index uint64) {
			rep.prop.command(fsm.CancelMergeCommand(index)) //nolint:errcheck // it fails on a follower, and the Writer asks again
		},
		CompactFailed: rep.compactor.failed,
		CompactEnded:  func() { wakeup.Signal(rep.compactor.wake) },
	}, kept)
}

// The delay service writes during a disk alarm, and stops at half of disk.low. The write-ahead log alone can take that
// much, and is usually truncated only by later writes, which would then never come. So while the disk is low, logIsWasteful
// asks for the checkpoints that release the log, and shrinkLog removes its files.

// minReleasedFraction is the part of Limits.FlushBytes that the log must hold to be worth a checkpoint.
const minReleasedFraction = 8

// logIsWasteful reports whether checkpoints would release much more of the write-ahead log than they write. The log is
// kept from the older checkpoint on, so that can take two.
func (rep *Replica) logIsWasteful() bool {
	if rep.snapshots.Pending() || rep.snapshots.Full() {
		return false
	}

	kept := rep.keptLogBytes()
	needed := rep.fsm.Log().HeadBytes()
	free, _ := rep.Disk()
	return kept >= rep.limits.FlushBytes/minReleasedFraction && min(kept, free) > 2*needed
}

// keptLogBytes returns the size of the group's entries since the older checkpoint.
func (rep *Replica) keptLogBytes() int64 {
	return rep.cfg.WAL.Bytes(rep.snapshots.Kept()[0].Manifest.Index+1, math.MaxUint64)
}

// CheckpointBytes estimates the free disk space that the next checkpoint needs. Deleted records leave the disk only after it.
func (rep *Replica) CheckpointBytes() int64 {
	bytes := flushSize(rep.fsm)
	if rep.snapshots.Failing() && rep.snapshots.Pending() { // such a flush also writes the records deleted since it began
		bytes = rep.keptLogBytes()
	}
	return bytes + rep.disk.floor/checkpointShare
}

func (rep *Replica) shrinkLog() {
	if !rep.disk.low.Load() {
		return
	}
	if err := rep.cfg.WAL.Shrink(); err != nil {
		rep.cfg.Logger.Warn().Err(err).Msg("failed to remove old files of the write-ahead log; will retry at the next checkpoint")
	}
}

// RequestFlush proposes a flush. If that fails, a later Apply retries.
func (p *proposer) RequestFlush() {
	p.command(fsm.FlushCommand()) //nolint:errcheck // see above
}

const (
	// finalFlushBytes is the unflushed log size above which shutdown writes a checkpoint.
	// Less than that replays quickly.
	finalFlushBytes = 1 << 20
	// finalFlushWait bounds shutdown's wait for the checkpoint. A checkpoint that is already being written is still
	// finished.
	finalFlushWait = 3 * time.Second
)

// finalFlush writes a checkpoint at shutdown to shorten the next start. Durability does
// not depend on it.
func (rep *Replica) finalFlush() {
	s := rep.snapshots
	if s == nil || !rep.drivers.started || rep.leading.Load() == 0 || rep.disk.low.Load() || s.Full() || s.Behind() {
		return
	}
	if rep.fsm.Unflushed() < finalFlushBytes && !s.Pending() {
		return
	}

	ctx, cancel := context.WithTimeout(context.Background(), finalFlushWait)
	defer cancel()

	_, err := rep.do(ctx, fsm.FlushCommand())
	if err == nil {
		err = rep.awaitFlush(ctx)
	}
	if err != nil {
		rep.cfg.Logger.Warn().Err(err).Uint32("data_group", rep.cfg.ID).
			Msg("failed to write a checkpoint at shutdown; the next start will take longer")
	}
}

// awaitFlush waits until all applied flushes have their checkpoints or have failed.
func (rep *Replica) awaitFlush(ctx context.Context) error {
	for _, s := range rep.shards {
		s.call(func() {}) // each shard adds its part first
	}
	if err := rep.out.Run(func() error { return nil }); err != nil {
		return err
	}
	if err := rep.snapshots.Wait(ctx); err != nil {
		return err
	}
	if rep.snapshots.Full() {
		return errLowDisk
	}
	return nil
}
