package repair

import (
	"context"
	"errors"
	"fmt"
	"io"
)

// If peers have compacted or deleted a missing segment, a replica cannot complete its
// current checkpoint. It installs a peer's newest checkpoint instead and continues from
// there.

// stuck reports whether a missing segment is unavailable and this node may install
// another checkpoint.
func (p *Fetcher) stuck() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.install == nil || p.Serving() {
		return false
	}
	for _, missing := range p.store.Log().Missing() {
		if _, lost := p.unavailable[missing.ID]; lost {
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
		return fmt.Errorf("repair: fetch a peer's checkpoint: %w", err)
	}
	if err := errors.Join(p.install(r), r.Close()); err != nil {
		return fmt.Errorf("repair: install a peer's checkpoint: %w", err)
	}
	p.mu.Lock()
	clear(p.unavailable)
	p.mu.Unlock()
	p.metrics.Rebased.Add(1)
	p.Logger.Info().Uint32("placement", p.Group).Msg("installed a peer's checkpoint because no peer has the missing segments")
	return nil
}
