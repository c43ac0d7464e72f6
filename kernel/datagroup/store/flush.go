package store

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/snapshot"
	"github.com/trivium-mq/trivium/storage/checkpoint"
)

// newSnapshotWriter connects a snapshot writer to the group.
func (g *Group) newSnapshotWriter(store *checkpoint.Store, kept []snapshot.Files) *snapshot.Writer {
	return snapshot.NewWriter(snapshot.Config{
		Machine: g.fsm, Store: store, Keys: g.keyed, Fetcher: g.fetcher, FlushBytes: g.limits.FlushBytes,
		Metrics: &g.metrics.snapshotMetrics, Logger: g.cfg.Logger,
		Now: g.clock.mono, Alone: g.alone, Sending: g.sent.Any, CheckDisk: g.disk.check,
		ProposeFlush: g.prop.RequestFlush,
		ProposeMerge: func(segments []uint64) error {
			_, err := g.prop.command(fsm.MergeCommand(segments))
			return err
		},
		CompactFailed: g.compactor.failed,
		CompactEnded:  func() { signal(g.compactor.wake) },
	}, kept)
}

// RequestFlush proposes a flush. If that fails, a later Apply retries.
func (p *proposer) RequestFlush() {
	p.command(fsm.FlushCommand()) //nolint:errcheck // see above
}

const (
	// finalFlushBytes is the unflushed log size above which shutdown writes a checkpoint.
	// Less than that replays quickly.
	finalFlushBytes = 1 << 20
	// finalFlushWait bounds shutdown's wait for the checkpoint. One already being written is
	// finished.
	finalFlushWait = 3 * time.Second
)

// finalFlush writes a checkpoint at shutdown to shorten the next start. Durability does
// not depend on it.
func (g *Group) finalFlush() {
	s := g.snapshots
	if s == nil || !g.drivers.started || g.leading.Load() == 0 || g.disk.low.Load() || s.Full() || s.Behind() {
		return
	}
	if g.fsm.Unflushed() < finalFlushBytes && !s.Pending() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), finalFlushWait)
	defer cancel()
	_, err := g.do(ctx, fsm.FlushCommand())
	if err == nil {
		err = g.awaitFlush(ctx)
	}
	if err != nil {
		g.cfg.Logger.Warn().Err(err).Uint32("data_group", g.cfg.ID).Msg("failed to write a checkpoint at shutdown; the next start will take longer")
	}
}

// awaitFlush waits until all applied flushes have their checkpoints or have failed.
func (g *Group) awaitFlush(ctx context.Context) error {
	for _, s := range g.shards {
		s.call(func() {}) // each shard adds its part first
	}
	if err := g.out.Run(func() error { return nil }); err != nil {
		return err
	}
	if err := g.snapshots.Wait(ctx); err != nil {
		return err
	}
	if g.snapshots.Full() {
		return errLowDisk
	}
	return nil
}
