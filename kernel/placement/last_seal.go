package placement

import (
	"context"
	"slices"
	"time"
)

const (
	// lastSealBytes is the unflushed log size above which shutdown writes a checkpoint.
	// Less than that replays quickly.
	lastSealBytes = 1 << 20
	// lastSealWait bounds shutdown's wait for the checkpoint. One already being written is
	// finished.
	lastSealWait = 3 * time.Second
)

// finalFlush writes a checkpoint at shutdown to shorten the next start. Durability does
// not depend on it.
func (g *Group) finalFlush() {
	s := g.sealer
	if s == nil || !g.drivers.started || g.leading.Load() == 0 || g.disk.low.Load() || s.full.Load() || s.behind() {
		return
	}
	if g.fsm.sinceSeal.Load() < lastSealBytes && !s.pending() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), lastSealWait)
	defer cancel()
	_, err := g.do(ctx, sealCommand())
	if err == nil {
		err = g.awaitSeal(ctx)
	}
	if err != nil {
		g.cfg.Logger.Warn().Err(err).Uint32("placement", g.cfg.ID).Msg("failed to write a checkpoint at shutdown; the next start will take longer")
	}
}

// awaitSeal waits until all applied flushes have their checkpoints or have failed.
func (g *Group) awaitSeal(ctx context.Context) error {
	for _, s := range g.shards {
		s.call(func() {}) // each shard adds its part first
	}
	if err := g.out.run(func() error { return nil }); err != nil {
		return err
	}
	for g.sealer.pending() {
		select {
		case <-g.sealer.stepped:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if g.sealer.full.Load() {
		return errLowDisk
	}
	return nil
}

// pending reports whether a checkpoint is in progress.
func (s *sealer) pending() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.queue, func(c *pendingSnapshot) bool { return !c.compact })
}
