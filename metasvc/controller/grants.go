package controller

import (
	"context"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller/controllerpb"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// leasesUntilFence is how many leases a process may go without a renewal before it is fenced.
const leasesUntilFence = 2

// grants tracks the processes for one controller. It decides when a change is complete (applied by every process with a
// lease), and which processes to fence and end. The controller cannot know exactly who holds a lease, because a process
// can also get one from a majority of the voters (majority.go).
type grants struct {
	cfg  *Config
	wake chan struct{} // a fenced process has renewed, a port was found closed, or a disk's speed has changed

	mu       sync.Mutex
	all      map[kernel.ProcessID]*grant
	commits  []commit      // those within the last lease duration, oldest first
	expired  uint64        // every lease that began before this revision has expired
	synced   uint64        // every process with a lease has applied this revision
	advanced chan struct{} // closed and replaced when synced grows
}

// commit records that a revision was committed no later than at.
type commit struct {
	revision uint64
	at       time.Time
}

// grant is the controller's record of a process.
type grant struct {
	node      string
	boot      uint64
	ended     bool      // it was ended as crashed, and only its lease is still awaited
	local     bool      // the controller's own process, which is always up to date
	renewed   time.Time // the last renewal, or when this controller first saw the process
	heard     time.Time // like renewed, but also for a renewal that does not count
	fenced    time.Time // when this controller first saw the fence; zero without one
	leaseless time.Time // when this controller first saw that it may take no lease; zero if it may
	reported  bool      // it has renewed with this controller
	slow      bool      // its last renewal has reported a slow disk
	returned  bool      // it has renewed since it was fenced
	closed    bool      // a majority has found its port closed since the last renewal
	applied   uint64
	due       uint64 // revision that the process must apply before the next renewal counts
}

func newGrants(cfg *Config) *grants {
	return &grants{cfg: cfg, wake: make(chan struct{}, 1), all: make(map[kernel.ProcessID]*grant), advanced: make(chan struct{})}
}

// track brings g up to date with the catalog. It returns the revision, and a time at which that
// was committed already. The caller holds mu.
func (g *grants) track() (revision uint64, now time.Time) {
	state := g.cfg.Catalog.State()
	revision = state.Revision()
	// The time is read after the state, so the revision was committed no later than now.
	now = time.Now()
	// Once the longest lease has passed since a commit, no lease from before that commit is left.
	for len(g.commits) > 0 && now.Sub(g.commits[0].at) >= g.cfg.longestLease() {
		g.expired = g.commits[0].revision
		g.commits = g.commits[1:]
	}

	// The revision has been tracked already, so the processes have not changed.
	if n := len(g.commits); revision == g.expired || (n > 0 && revision == g.commits[n-1].revision) {
		return revision, now
	}
	g.commits = append(g.commits, commit{revision, now})

	for id := range g.all {
		if state.ProcessEnded(id) && !state.ProcessCrashed(id) {
			delete(g.all, id)
		}
	}

	state.LeaseHolders(func(process catalog.Process) {
		id := process.ID
		p := g.all[id]
		// An earlier controller may just have renewed the lease of a process that is new to this controller,
		// so that lease counts as beginning now.
		if p == nil {
			p = &grant{node: process.Node, boot: process.Boot, local: process.Node == g.cfg.Node, renewed: now, heard: now}
			g.all[id] = p
		}
		p.ended = process.Crashed

		switch {
		case !state.LeaseLost(id):
			p.leaseless = time.Time{}
		case p.leaseless.IsZero():
			p.leaseless = now
		}

		switch {
		case !state.ProcessFenced(id):
			p.fenced = time.Time{}
		case p.fenced.IsZero():
			p.fenced = now
			p.returned = false
			p.due = revision
		}
	})
	return revision, now
}

// excluded reports whether a process certainly has no lease. It may have got one just before
// its fence was committed.
func (g *grants) excluded(p *grant, now time.Time) bool {
	return !p.leaseless.IsZero() && now.Sub(p.leaseless) >= g.cfg.longestLease()
}

// advance recomputes synced and returns the time that it used. The caller holds mu.
func (g *grants) advance() time.Time {
	synced, now := g.track()
	for _, p := range g.all {
		if !p.local && !g.excluded(p, now) {
			synced = min(synced, max(p.applied, g.expired))
		}
	}
	g.raise(synced)
	return now
}

// raise records that a revision is complete. The caller holds mu.
func (g *grants) raise(synced uint64) {
	if synced > g.synced {
		g.synced = synced
		close(g.advanced)
		g.advanced = make(chan struct{})
	}
}

// renew records the progress of a process.
func (g *grants) renew(req *controllerpb.RenewRequest) {
	g.mu.Lock()
	defer g.mu.Unlock()

	revision, now := g.track()
	p := g.all[kernel.ProcessID(req.Process)]
	if p == nil {
		return
	}

	p.closed = false
	p.heard = now
	if !p.reported || p.slow != req.Slow {
		p.reported = true
		p.slow = req.Slow
		wakeup.Signal(g.wake)
	}

	progressed := req.Applied > p.applied
	p.applied = max(p.applied, req.Applied)

	// A process whose replica is stuck must be fenced, or it would delay all changes. One with a slow
	// disk may never reach a revision that keeps rising, so any progress counts.
	slow := p.slow || g.cfg.Catalog.State().ProcessSlow(kernel.ProcessID(req.Process))
	if p.applied >= p.due || (progressed && slow) {
		p.renewed = now
		p.due = revision
		if !p.fenced.IsZero() {
			p.returned = true
			wakeup.Signal(g.wake)
		}
	}
	g.raise(min(req.Synced, revision)) // an earlier controller may have completed it
	g.advance()
}

// await waits until every process with a lease has applied a revision.
func (g *grants) await(ctx context.Context, revision uint64) error {
	for {
		g.mu.Lock()
		if g.synced < revision {
			g.advance()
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
	progress := &controllerpb.Progress{Revision: g.cfg.Catalog.Revision(), Synced: g.synced}
	for id, p := range g.all {
		if !p.local && (p.applied < g.expired || !p.leaseless.IsZero()) {
			progress.Lagging = append(progress.Lagging, uint32(id))
		}
	}
	return progress
}

// run completes the changes that have waited for one lease, and passes the ops that fence,
// unfence and end processes to commit. It returns when ctx ends.
func (g *grants) run(ctx context.Context, commit func(catalog.Op)) {
	timer := time.NewTimer(0)
	defer timer.Stop()

	for due := time.Now(); ctx.Err() == nil; {
		changed := g.cfg.Catalog.Changed()
		ops, next := g.expire(time.Since(due))
		due = time.Now().Add(next)
		timer.Reset(next)
		for _, op := range ops {
			commit(op)
		}

		select {
		case <-changed:
		case <-g.wake:
		case <-timer.C:
		case <-ctx.Done():
		}
	}
}

// expire returns the ops to commit and the time until it must be called again. late is how far
// this call is behind that time: a stalled controller has not heard renewals either.
func (g *grants) expire(late time.Duration) (ops []catalog.Op, next time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()

	now := g.advance()
	next = time.Hour
	pending := func(since time.Time, wait time.Duration) bool {
		left := wait - now.Sub(since)
		if left > 0 {
			next = min(next, left)
		}
		return left > 0
	}

	for _, c := range g.commits {
		if c.revision > g.synced && pending(c.at, g.cfg.longestLease()) {
			break
		}
	}

	state := g.cfg.Catalog.State()
	fewSlow := g.slowAreMinority()
	for id, p := range g.all {
		slow := p.slow && fewSlow && !p.local
		if late > 0 {
			p.renewed = p.renewed.Add(min(late, now.Sub(p.renewed)))
		}
		silent := func() bool {
			if p.slow || state.ProcessSlow(id) { // its replica may stand still for most of the node timeout
				return !pending(p.heard, leasesUntilFence*g.cfg.longestLease()) ||
					!pending(p.renewed, g.cfg.nodeTimeout()-g.cfg.longestLease())
			}
			return !pending(p.renewed, leasesUntilFence*g.cfg.longestLease())
		}

		switch fenced := !p.fenced.IsZero(); {
		case p.ended:
			if !pending(p.leaseless, g.cfg.longestLease()) {
				ops = append(ops, catalog.EndProcess{ID: id})
			}
		case p.closed && g.hasCrashed(p):
			ops = append(ops, catalog.EndCrashedProcess{ID: id})
		case fenced && p.returned:
			ops = append(ops, catalog.FenceProcess{ID: id, Slow: slow})
		case !fenced && !p.local && (p.closed || silent()):
			ops = append(ops, catalog.FenceProcess{ID: id, Fenced: true})
		case !fenced:
			if p.reported && slow != state.ProcessSlow(id) {
				ops = append(ops, catalog.FenceProcess{ID: id, Slow: slow})
			}
		case p.local:
		case !pending(p.fenced, g.cfg.longestLease()) && (p.closed || !pending(p.renewed, g.cfg.nodeTimeout())):
			ops = append(ops, catalog.EndProcess{ID: id})
		}
	}

	if len(ops) > 0 {
		next = min(next, g.cfg.longestLease()/retriesPerLease) // in case a commit fails
	}
	return ops, next
}

// slowAreMinority reports whether less than half of the processes have a slow disk. Otherwise every
// change waits for such a disk anyway. The caller holds mu.
func (g *grants) slowAreMinority() bool {
	slow := 0
	for _, p := range g.all {
		if p.slow {
			slow++
		}
	}
	return 2*slow < len(g.all)
}
