package controller

import (
	"context"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller/controllerpb"
)

// grants holds the leases that one controller has granted or inherited.
type grants struct {
	cfg   *Config
	first uint64 // revision at the start of the term; earlier controllers synced no later one

	mu       sync.Mutex
	all      map[kernel.ProcessID]*grant
	synced   uint64        // every process with a lease has applied this revision
	advanced chan struct{} // closed and replaced when synced grows
}

// grant is the controller's record of a process.
type grant struct {
	local   bool      // the controller's own process, which is always up to date
	until   time.Time // changes wait for the process until then
	applied uint64
	due     uint64 // revision that the process must apply before the next extension
	ending  bool
}

// newGrants assumes that the previous controller has just renewed every lease.
func newGrants(cfg *Config) *grants {
	state := cfg.Catalog.State()
	g := &grants{cfg: cfg, first: state.Revision(), all: make(map[kernel.ProcessID]*grant), advanced: make(chan struct{})}
	g.track(state, time.Now().Add(cfg.Lease))
	return g
}

// track makes g.all match the running processes. The caller holds mu.
func (g *grants) track(state *catalog.State, until time.Time) {
	for id := range g.all {
		if state.ProcessEnded(id) {
			delete(g.all, id)
		}
	}
	state.Processes(func(id kernel.ProcessID, node string) {
		if g.all[id] == nil {
			g.all[id] = &grant{local: node == g.cfg.Node, until: until}
		}
	})
}

// advance recomputes synced. The caller holds mu.
func (g *grants) advance(now time.Time) {
	state := g.cfg.Catalog.State()
	g.track(state, now)
	synced := state.Revision()
	for _, p := range g.all {
		if !p.local && now.Before(p.until) {
			synced = min(synced, p.applied)
		}
	}
	if synced > g.synced {
		g.synced = synced
		close(g.advanced)
		g.advanced = make(chan struct{})
	}
}

// renew records the progress of a process and reports whether it has a new lease.
func (g *grants) renew(id kernel.ProcessID, applied uint64) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	now, state := time.Now(), g.cfg.Catalog.State()
	g.track(state, now)
	p := g.all[id]
	if p == nil || p.ending {
		return false
	}
	p.applied = max(p.applied, applied)
	// A process whose replica is stuck gets no extension, or it would block all changes. One
	// that is catching up gets an extension before its lease, so that synced waits for it.
	extended := p.applied >= p.due
	if extended {
		p.until, p.due = now.Add(g.cfg.Lease), state.Revision()
	}
	g.advance(now)
	return p.local || extended && p.applied >= max(g.first, g.synced)
}

// await waits until every process with a lease has applied a revision.
func (g *grants) await(ctx context.Context, revision uint64) error {
	for {
		g.mu.Lock()
		if g.synced < revision {
			g.advance(time.Now())
		}
		synced, advanced := g.synced, g.advanced
		g.mu.Unlock()
		if synced >= revision {
			return nil
		}
		select {
		case <-advanced:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (g *grants) progress() *controllerpb.Progress {
	g.mu.Lock()
	defer g.mu.Unlock()
	return &controllerpb.Progress{Revision: g.cfg.Catalog.Revision(), Synced: g.synced}
}

// leased returns the processes that may hold a lease, in order.
func (g *grants) leased() (ids []uint32) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now, state := time.Now(), g.cfg.Catalog.State()
	state.Processes(func(id kernel.ProcessID, _ string) {
		if p := g.all[id]; p != nil && (p.local || now.Before(p.until)) {
			ids = append(ids, uint32(id))
		}
	})
	return ids
}

// run releases the changes that wait for expired leases, and calls end for the processes whose
// grace period is over. It returns when ctx ends.
func (g *grants) run(ctx context.Context, end func(kernel.ProcessID) error) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for ctx.Err() == nil {
		changed := g.cfg.Catalog.Changed()
		overdue, next := g.expire()
		for _, id := range overdue {
			node, _ := g.cfg.Catalog.State().Process(id)
			if err := end(id); err == nil {
				g.cfg.Logger.Warn().Str("raft_id", node).Uint32("process", uint32(id)).
					Msg("node did not renew its lease; its exclusive queues are deleted and its sessions are disconnected")
			}
		}
		timer.Reset(next)
		select {
		case <-changed:
		case <-timer.C:
		case <-ctx.Done():
		}
	}
}

// expire returns the processes to end and the time until it must be called again.
func (g *grants) expire() (overdue []kernel.ProcessID, next time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := time.Now()
	g.advance(now)
	next = g.cfg.Lease // no lease that is granted meanwhile expires earlier
	for id, p := range g.all {
		switch left := p.until.Sub(now); {
		case p.local:
		case left > 0:
			next = min(next, left)
		case left+g.cfg.Grace > 0:
			next = min(next, left+g.cfg.Grace)
		default:
			p.ending = true
			overdue = append(overdue, id)
		}
	}
	return overdue, next
}
