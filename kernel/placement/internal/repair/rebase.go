package repair

import (
	"context"
	"errors"
	"fmt"
	"io"
)

// A replica that lacks segments which no other one has any more, because they were
// merged or nothing lived in them, cannot become whole from the checkpoint it has. It
// takes the newest one of another replica instead, and goes on with its log from there.

// stuck says whether a missing segment is nowhere else, and this node may start from
// another checkpoint.
func (p *Fetcher) stuck() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.install == nil || p.Serving() {
		return false
	}
	for _, missing := range p.store.Log().Missing() {
		if _, lost := p.nowhere[missing.ID]; lost {
			return true
		}
	}
	return false
}

func (p *Fetcher) SetInstall(fn func(io.Reader) error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.install = fn
}

// rebase gets the newest checkpoint of another replica.
func (p *Fetcher) rebase(ctx context.Context) error {
	r, err := p.source.Segment(ctx, p.Group, CheckpointID, 0)
	if err != nil {
		return fmt.Errorf("placement: another checkpoint: %w", err)
	}
	if err := errors.Join(p.install(r), r.Close()); err != nil {
		return fmt.Errorf("placement: another checkpoint: %w", err)
	}
	p.mu.Lock()
	clear(p.nowhere)
	p.mu.Unlock()
	p.metrics.Rebased.Add(1)
	p.Logger.Info().Uint32("placement", p.Group).Msg("segments that were missing are nowhere any more: the checkpoint of another replica has been taken")
	return nil
}
