package controller

import (
	"context"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/raftgroup/beat"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// detectCrashes probes the ports of the processes that have stopped renewing, until ctx ends. A
// process whose port is closed is fenced at once, and ended one lease later. A process that has certainly
// crashed is ended at once.
func (g *grants) detectCrashes(ctx context.Context) {
	if g.cfg.PortClosed == nil {
		return
	}
	for ctx.Err() == nil {
		changed := g.cfg.Catalog.Changed()
		if g.hasRemote() {
			g.probeWhileRemote(ctx)
			continue
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// hasRemote reports whether another node has a process.
func (g *grants) hasRemote() (found bool) {
	g.cfg.Catalog.State().Processes(func(_ kernel.ProcessID, node string) { found = found || node != g.cfg.Node })
	return found
}

func (g *grants) probeWhileRemote(ctx context.Context) {
	tick := beat.NewTicker(g.cfg.Lease / probesPerLease)
	defer tick.Stop()
	for g.hasRemote() {
		changed := g.cfg.Router.Changed()
		g.probeSilent(ctx)
		select {
		case <-changed:
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// probesPerLease gives a multiple of the period of Raft's heartbeats, so both share a wakeup.
const probesPerLease = 5

// probeSilent probes each process that has crashed or has not been heard for half a lease. It probes at once those
// that have not reported to this controller, because the crash of one of them may have caused its election.
func (g *grants) probeSilent(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, g.cfg.Lease)
	defer cancel()
	var probes sync.WaitGroup
	defer probes.Wait()
	g.mu.Lock()
	defer g.mu.Unlock()

	_, now := g.track()
	for _, p := range g.all {
		heard := p.heard
		silent := !p.reported || now.Sub(heard) >= g.cfg.Lease/2
		suspected := (silent && !p.closed) || g.hasCrashed(p)
		if suspected && !p.local && !p.ended {
			probes.Go(func() { g.probe(ctx, p, heard) })
		}
	}
}

// probe notes a closed port, unless the process has been heard again meanwhile.
func (g *grants) probe(ctx context.Context, p *grant, heard time.Time) {
	for pause := time.Millisecond; !g.cfg.PortClosed(ctx, p.node); pause *= 2 {
		if !g.hasCrashed(p) || pause > g.cfg.Lease/retriesPerLease {
			return
		}
		wakeup.Sleep(ctx, pause) // the other nodes are about to notice the crash
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	p.closed = p.heard.Equal(heard)
	wakeup.Signal(g.wake)
}

func (g *grants) hasCrashed(p *grant) bool {
	return g.cfg.Crashed != nil && g.cfg.Crashed(p.node, p.boot)
}
