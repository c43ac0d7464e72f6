// Package load measures the data groups of a node for the planner that balances the cluster.
package load

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/node"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/cluster"
	"github.com/trivium-mq/trivium/metasvc/placement"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// sampleEvery is the interval between measurements, and sampleAgain the one while a group that this
	// node leads cannot be measured yet.
	sampleEvery = 5 * time.Second
	sampleAgain = 500 * time.Millisecond
	// maxSamplingShare limits measuring to about 1/maxSamplingShare of one core.
	maxSamplingShare = 100
	// maxLag is the number of log entries by which a replica may lag while its rates are measured.
	maxLag = 1000
	// vacantTime is how long a group must store nothing before it may be deleted. By then no call
	// waits for the outcome of an earlier append.
	vacantTime = rpc.Timeout + sampleEvery
)

// Config holds the dependencies of a Meter. All are required.
type Config struct {
	Node     *node.Node
	View     *metacache.View
	Host     *leader.Host
	Sessions *session.Service
}

// Meter implements cluster.Meter. It measures rates on every replica, so that they survive a change
// of the leader and a split. It is safe for concurrent use.
type Meter struct {
	cfg     Config
	wake    chan struct{} // capacity 1
	stop    context.CancelFunc
	running sync.WaitGroup

	mu      sync.Mutex // guards the fields below; the maps are immutable
	rates   map[partitionKey]rate
	sizes   map[uint32]int64               // disk bytes of the replicas
	reports map[uint32]*cluster.LoadReport // of the groups that this node leads

	observed map[uint32]observation // owned by run
}

// observation holds two times of a replica: since is when it became up to date, and vacant is when it became empty.
// vacant is zero while the replica stores something.
type observation struct{ since, vacant time.Time }

// New starts to measure. Call it before the Host runs leaders. It returns nil on a node without a
// cluster listener.
func New(cfg Config) *Meter {
	if cfg.Node.Cluster == nil {
		return nil
	}

	m := &Meter{cfg: cfg, wake: make(chan struct{}, 1)}
	leader.NewTerms(cfg.Host, leader.TermConfig[struct{}]{
		Open: func(context.Context, *leader.Leader) struct{} { return struct{}{} },
		Run:  func(struct{}) { m.sampleSoon() },
	})
	cfg.View.Watch(func(_, _ *catalog.State, changes []catalog.Op) {
		if changes == nil || slices.ContainsFunc(changes, changesGroup) {
			m.sampleSoon()
		}
	})
	var ctx context.Context
	ctx, m.stop = context.WithCancel(context.Background())
	m.running.Go(func() { m.run(ctx) })
	cfg.Node.Cluster.SetMeter(m)
	return m
}

func changesGroup(op catalog.Op) bool {
	_, ok := op.(catalog.PutDataGroup)
	return ok
}

// Close stops measuring. It does nothing on a nil Meter.
func (m *Meter) Close() {
	if m != nil {
		m.stop()
		m.running.Wait()
	}
}

func (m *Meter) sampleSoon() {
	wakeup.Signal(m.wake)
}

func (m *Meter) run(ctx context.Context) {
	var cycle kernel.DutyCycle
	for {
		begun, pause := time.Now(), sampleEvery
		if !m.sample(begun) {
			pause = sampleAgain
		}
		rest := cycle.Pause(time.Since(begun), maxSamplingShare)
		if !wakeup.Sleep(ctx, min(rest/10, sampleEvery)) { // a minimum pause that m.wake cannot cut short
			return
		}

		select {
		case <-time.After(max(pause, min(rest, time.Minute))):
		case <-m.wake:
		case <-ctx.Done():
			return
		}
	}
}

// sample measures all replicas. complete is false if a group that this node leads has no report yet.
func (m *Meter) sample(now time.Time) (complete bool) {
	state := m.cfg.View.State()
	rates := make(map[partitionKey]rate, len(m.rates)) // only this goroutine replaces it
	reports, observed := map[uint32]*cluster.LoadReport{}, map[uint32]observation{}
	sizes := map[uint32]int64{}
	complete = true
	for _, r := range m.cfg.Node.Replicas() {
		sizes[r.ID] = r.Store.TotalDiskBytes()
		loc := kernel.Location{Group: r.ID}
		l, leads := m.cfg.Host.Leader(loc)
		if raft := r.Store.Raft(); !leads &&
			(!r.Store.FullyReplicated() || raft.AppliedIndex() == 0 || raft.AppliedIndex()+maxLag < raft.CommitIndex()) {
			continue // catching up is not load
		}

		o := m.observe(r, now)
		observed[r.ID] = o
		report := &cluster.LoadReport{
			GroupRecords: state.DataGroupRecords(),
			Vacant:       !o.vacant.IsZero() && now.Sub(o.vacant) >= vacantTime,
		}
		state.TopicsAt(loc, func(t *kernel.Topic) {
			for _, index := range t.PartitionsAt(loc) {
				key := partitionKey{t.ID, index}
				if usage := r.Store.Usage(t.ID, index); usage.End > 0 {
					rates[key] = m.rates[key].next(now, usage.End, usage.Appended)
					report.Load = report.Load.Plus(rates[key].load(usage.Bytes))
				}
			}
		})

		if !leads {
			continue
		}
		slots, counted := m.cfg.Sessions.SlotSizes(l)
		if !counted || (now.Sub(o.since) < minInterval && report.Load != (kernel.Load{})) {
			complete = false
			continue
		}

		for _, s := range slots {
			report.Load[kernel.LoadSessions] += float64(s.Sessions)
		}
		reports[r.ID] = report
	}

	m.observed = observed
	m.publish(rates, sizes, reports)
	return complete
}

func (m *Meter) observe(r node.Replica, now time.Time) observation {
	o, ok := m.observed[r.ID]
	if !ok {
		o.since = now
	}
	switch {
	case !r.Store.Vacant():
		o.vacant = time.Time{}
	case o.vacant.IsZero():
		o.vacant = now
	}
	return o
}

// publish replaces the results, and sends them at once if the planner may be waiting for them.
func (m *Meter) publish(rates map[partitionKey]rate, sizes map[uint32]int64, reports map[uint32]*cluster.LoadReport) {
	m.mu.Lock()
	awaited := !maps.EqualFunc(m.reports, reports, func(a, b *cluster.LoadReport) bool {
		return a.GroupRecords == b.GroupRecords
	})
	m.rates, m.sizes, m.reports = rates, sizes, reports
	m.mu.Unlock()
	if awaited {
		m.cfg.Node.Cluster.SendLoads()
	}
}

// Report implements cluster.Meter.
func (m *Meter) Report(group uint32) *cluster.LoadReport {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.reports[group]
}

// DiskBytes implements cluster.Meter.
func (m *Meter) DiskBytes(group uint32) int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.sizes[group]
}

// Units implements cluster.Meter. It leaves out the tenants' homes and the topics that are pinned to the group. The
// records of an inbox are not counted towards its slots, because after a split both groups may need all of them.
func (m *Meter) Units(group uint32) (units []placement.Unit) {
	state, loc := m.cfg.View.State(), kernel.Location{Group: group}
	l, leads := m.cfg.Host.Leader(loc)
	if !leads {
		return nil
	}

	m.mu.Lock()
	rates := m.rates
	m.mu.Unlock()

	state.TopicsAt(loc, func(t *kernel.Topic) {
		tenant, ok := m.cfg.View.Tenant(t.Tenant)
		if !ok || !leavesAlone(state, t) || (t.Spread == nil && topology.Pinned(tenant, t)) {
			return
		}

		kind, _ := t.CountsAs()
		whole := placement.Unit{Topic: t.ID}
		for _, index := range t.PartitionsAt(loc) {
			load := rates[partitionKey{t.ID, index}].load(l.Store().Usage(t.ID, index).Bytes)
			load[kind] = 1
			whole.Load = whole.Load.Plus(load)
			if t.Spread != nil {
				units = append(units, placement.Unit{Kind: placement.Partition, Topic: t.ID, Index: index, Load: load})
			}
		}

		if t.Spread == nil {
			units = append(units, whole)
		}
	})

	slots, _ := m.cfg.Sessions.SlotSizes(l)
	for _, s := range slots {
		units = append(units, placement.Unit{
			Kind:   placement.Slot,
			Tenant: s.Tenant,
			Index:  int32(s.Slot),
			Empty:  s.Empty,
			Load:   kernel.Load{kernel.LoadSessions: float64(s.Sessions)},
		})
	}
	return units
}

// leavesAlone reports whether a topic can leave its data group without another one. A linked topic
// goes with its plain topic.
func leavesAlone(state *catalog.State, t *kernel.Topic) bool {
	plain, ok := state.Topic(t.Tenant, kernel.Plain, t.Name)
	return state.CanLeave(t) && (t.Kind != kernel.Linked || !ok || plain.Location != t.Location)
}
