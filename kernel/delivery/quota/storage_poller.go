package quota

import (
	"context"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/quota/quotapb"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// minPollPause is the shortest pause between polls. It gives the admitted publishes time to commit.
	minPollPause = 10 * time.Millisecond
	// answerWait is how long a poll waits for another node. A later answer counts in the next poll.
	answerWait = 200 * time.Millisecond
	// measureTimeout bounds the Measure call to another node.
	measureTimeout = 5 * time.Second
	// renewalTime is how long a node waits for current measurements. After that, a poll renews its allowances anyway.
	renewalTime = time.Second
	// historyFill is the part of its quota up to which a tenant keeps default replay history.
	historyFill = 0.9
)

// storagePoller keeps the Storage of each tenant up to date.
type storagePoller struct {
	s       *Service
	tenants atomic.Pointer[map[string]*Storage] // immutable; nil while no tenant has the quota
	wake    chan struct{}                       // asks for a poll
	polled  atomic.Pointer[chan struct{}]       // closed when the next poll has ended
	renewed time.Time                           // when a poll last renewed the allowances; only run uses it

	mu sync.Mutex
	// groups holds the last answer for each group, which stands while the group has no leader.
	groups map[kernel.Location]*quotapb.GroupBytes
	asking map[kernel.ProcessID]bool // processes that have yet to answer
}

func newStoragePoller(s *Service) *storagePoller {
	p := &storagePoller{
		s:      s,
		wake:   make(chan struct{}, 1),
		groups: make(map[kernel.Location]*quotapb.GroupBytes),
		asking: make(map[kernel.ProcessID]bool),
	}
	p.polled.Store(new(make(chan struct{})))
	return p
}

// limited returns the tenants that have a storage quota.
func (p *storagePoller) limited() map[string]*Storage {
	if tenants := p.tenants.Load(); tenants != nil {
		return *tenants
	}
	return nil
}

// configure applies the quotas in the catalog. Calls must not overlap.
func (p *storagePoller) configure(state *catalog.State) {
	old := p.limited()
	tenants := make(map[string]*Storage)
	state.Tenants(func(t *kernel.Tenant) {
		limit, ok := t.Quotas.Limit(kernel.QuotaStoredBytes)
		if !ok {
			return
		}

		st := old[t.Name]
		if st == nil || st.limit != limit {
			next := newStorage(p, t.Name, limit)
			if st != nil {
				next.stored.Store(st.stored.Load())
			}
			st = next
		}
		tenants[t.Name] = st
	})

	if len(tenants) == 0 {
		p.tenants.Store(nil)
	} else {
		p.tenants.Store(&tenants)
	}
	wakeup.Signal(p.wake)
}

// run polls at each interval while a tenant has the quota, and sooner if a publish waits.
func (p *storagePoller) run() {
	for wakeup.Sleep(p.s.ctx, minPollPause) {
		var due <-chan time.Time
		if p.tenants.Load() != nil {
			due = time.After(interval)
		}
		select {
		case <-due:
		case <-p.wake:
		case <-p.s.ctx.Done():
			return
		}
		p.poll()
		close(*p.polled.Swap(new(make(chan struct{}))))
	}
}

// poll measures the tenants, and trims their history in the groups that this node leads.
func (p *storagePoller) poll() {
	tenants := p.limited()
	if tenants == nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		clear(p.groups)
		return
	}

	covered := make(map[string]int64, len(tenants))
	for name, st := range tenants {
		covered[name] = st.admitted.Load()
	}

	peers := p.s.peers()
	if p.ask(peers) || time.Since(p.renewed) >= renewalTime {
		p.renewed = time.Now()
	} else {
		clear(covered) // the figures may lack what this node has admitted
	}

	totals := p.totals()
	excess := make(map[string]float64)
	for name, st := range tenants {
		total := totals[name]
		p.logChange(st, total.kept)
		st.update(total.kept, covered[name], 1+len(peers))
		if room := max(historyFill*float64(st.limit)-float64(total.kept), 0); float64(total.history) > room {
			excess[name] = 1 - room/float64(total.history)
		}
	}
	p.s.trimHistory(excess)
}

// logChange logs that a tenant has become full. It does so at most once a minute, because a tenant that stays near its
// quota would flood the log.
func (p *storagePoller) logChange(st *Storage, stored int64) {
	if stored >= st.limit && st.stored.Load() < st.limit && time.Since(st.loggedAt) > time.Minute {
		st.loggedAt = time.Now()
		p.s.cfg.Logger.Warn().Str("vhost", st.tenant).Int64("stored", stored).Int64("limit", st.limit).
			Msg("tenant has reached its storage quota (max-stored-bytes); its publishes are refused")
	}
}

// ask collects the measurements of this node and the others, and reports whether all are current.
func (p *storagePoller) ask(peers []kernel.ProcessID) (current bool) {
	answered := make(chan bool, len(peers))
	asked := 0
	for _, id := range peers {
		if !p.setAsking(id, true) {
			continue
		}

		asked++
		p.s.running.Go(func() {
			ctx, cancel := context.WithTimeout(p.s.ctx, measureTimeout)
			defer cancel()
			m, _ := p.s.at(id).Measure(ctx, &kernelpb.Empty{}, rpc.Once) // without an answer, the last one stands
			p.receive(id, m)
			p.setAsking(id, false)
			answered <- m != nil && !m.Reused
		})
	}

	own := p.s.measure()
	p.receive(p.s.cfg.Controller.Process(), own)
	current = !own.Reused && asked == len(peers)
	timeout := time.After(answerWait)
	for range asked {
		select {
		case fresh := <-answered:
			current = current && fresh
		case <-timeout:
			return false
		}
	}
	return current
}

// setAsking records whether a call to a process is in progress, and reports whether that is a change.
func (p *storagePoller) setAsking(id kernel.ProcessID, asking bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	was := p.asking[id]
	if asking {
		p.asking[id] = true
	} else {
		delete(p.asking, id)
	}
	return was != asking
}

// receive stores the measurement of a process, which may be nil.
func (p *storagePoller) receive(from kernel.ProcessID, m *quotapb.Measurement) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, g := range m.GetGroups() {
		loc := kernel.Location{Group: g.Group}
		if g.Group == 0 {
			loc.Process = from
		}
		p.groups[loc] = g
	}
}

// size is what a tenant stores, in bytes.
type size struct{ kept, history int64 }

// totals adds up the groups by tenant.
func (p *storagePoller) totals() map[string]size {
	state := p.s.cfg.View.State()
	p.mu.Lock()
	defer p.mu.Unlock()

	maps.DeleteFunc(p.groups, func(loc kernel.Location, _ *quotapb.GroupBytes) bool {
		return loc.Group == 0 && state.ProcessEnded(loc.Process)
	})

	totals := make(map[string]size)
	for _, g := range p.groups {
		for _, t := range g.Tenants {
			old := totals[string(t.Tenant)]
			totals[string(t.Tenant)] = size{old.kept + t.Kept, old.history + t.History}
		}
	}
	return totals
}
