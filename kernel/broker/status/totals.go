package status

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// maxPastRuns limits how many earlier runs of nodes count towards the totals.
const maxPastRuns = 256

// Totals holds the sums over the cluster.
//
// So that a failure does not make the totals jump, counters include the last known values of nodes that have stopped,
// and gauges include the last known values of data groups without a leader.
type Totals struct {
	// Measure sums the traffic of all protocols. Its Ready and Unacked cover MQTT sessions and
	// all share groups except routes.
	Measure *statuspb.Measure
	// Protocols holds the traffic of the nodes that answered.
	Protocols map[kernel.Protocol]*statuspb.Measure

	Connections, Channels, Consumers, Queues, Exchanges int64

	// Unrouted is the latest example of an MQTT publish that has reached nobody, or nil.
	Unrouted *statuspb.Unrouted

	MissingNodes  []string // did not answer
	MissingGroups []uint32 // no leader answered
}

// Totals asks all nodes for their current totals.
func (s *Service) Totals(ctx context.Context) Totals {
	t := s.collectTotals(ctx, &statuspb.TotalsRequest{Exact: true, Past: true})
	s.cfg.View.State().ShareGroups(func(g *catalog.ShareGroup) {
		if !g.Address.IsPrivate() {
			t.Queues++
		}
	})
	t.Exchanges = s.exchangeCount()
	return t
}

func (s *Service) collectTotals(ctx context.Context, req *statuspb.TotalsRequest) Totals {
	responses, missing := askProcesses(ctx, s, req, nil, s.process.Totals, statuspb.ProcessClient.Totals)
	var locations []kernel.Location
	state := s.cfg.View.State()
	state.DataGroups(func(g *catalog.DataGroup) {
		if g.Ready {
			locations = append(locations, kernel.Location{Group: g.ID})
		}
	})
	state.Processes(func(id kernel.ProcessID, _ string) { locations = append(locations, kernel.Location{Process: id}) })
	t := s.totals.merge(time.Now(), responses, locations)
	t.MissingNodes = missing
	return t
}

// totalsCache remembers what other nodes last reported. It is safe for concurrent use.
type totalsCache struct {
	depth series[struct{}]

	mu     sync.Mutex
	runs   map[runKey]*statuspb.Traffic
	groups map[kernel.Location]*statuspb.GroupTotals
}

// runKey identifies one run of a node. A ProcessID would not do: a run keeps its counters when it
// registers again.
type runKey struct {
	node    string
	started int64
}

// pastTraffic returns the remembered counters. The caller must not modify them.
func (c *totalsCache) pastTraffic() []*statuspb.Traffic {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Values(c.runs))
}

// merge remembers responses and returns the totals of the data groups at locations.
func (c *totalsCache) merge(now time.Time, responses []*statuspb.NodeTotals, locations []kernel.Location) Totals {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := Totals{Measure: &statuspb.Measure{}, Protocols: map[kernel.Protocol]*statuspb.Measure{}}
	groups := map[kernel.Location]*statuspb.GroupTotals{}
	for _, r := range responses {
		t.Connections, t.Channels = t.Connections+r.Connections, t.Channels+r.Channels
		if r.Unrouted.GetTime() > t.Unrouted.GetTime() {
			t.Unrouted = r.Unrouted
		}
		for _, g := range r.Groups {
			groups[kernel.Location{Group: g.Group, Process: kernel.ProcessID(g.Process)}] = g
		}

		c.remember(r.Traffic)
		for name, m := range r.Traffic[0].Protocols {
			// Rates come only from this response. Counts are added below from all remembered runs, so that
			// the totals do not fall when a node restarts or does not answer.
			t.Measure.Add(&statuspb.Measure{Rates: m.Rates})
			if p := kernel.Protocol(name); p != "" {
				t.Protocols[p] = cmp.Or(t.Protocols[p], &statuspb.Measure{})
				t.Protocols[p].Add(m)
			}
		}
	}
	c.forgetOldRuns()
	for _, run := range c.runs {
		for _, m := range run.Protocols {
			t.Measure.Add(&statuspb.Measure{Counts: m.Counts})
		}
	}

	var depth counts
	for _, loc := range locations {
		// A data group that did not answer keeps its last figures, so that its messages do not seem to
		// vanish.
		if groups[loc] == nil {
			groups[loc] = c.groups[loc]
			if loc.Group != 0 {
				t.MissingGroups = append(t.MissingGroups, loc.Group)
			}
		}
		depth[statuspb.Ready] += groups[loc].GetReady()
		depth[statuspb.Unacked] += groups[loc].GetUnacked()
		depth[statuspb.Delayed] += groups[loc].GetDelayed()
		t.Consumers += groups[loc].GetConsumers()
	}
	c.groups = groups
	slices.Sort(t.MissingGroups)
	t.Measure.Add(c.depth.measure(struct{}{}, now, depth))
	return t
}

// remember keeps the newest counters of each run. c.mu is held.
func (c *totalsCache) remember(runs []*statuspb.Traffic) {
	if c.runs == nil {
		c.runs = map[runKey]*statuspb.Traffic{}
	}
	for _, run := range runs {
		if key := (runKey{run.Node, run.Started}); c.runs[key].GetMeasured() <= run.Measured {
			c.runs[key] = run
		}
	}
}

// forgetOldRuns enforces maxPastRuns. It keeps the latest run of each node. c.mu is held.
func (c *totalsCache) forgetOldRuns() {
	if len(c.runs) <= maxPastRuns {
		return
	}

	hasLater, past := map[string]bool{}, 0
	for _, key := range slices.SortedFunc(maps.Keys(c.runs), func(x, y runKey) int { return cmp.Compare(y.started, x.started) }) {
		if !hasLater[key.node] {
			hasLater[key.node] = true
			continue
		}
		past++
		if past > maxPastRuns {
			delete(c.runs, key)
		}
	}
}
