package cluster

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc"
)

// Each status heartbeat carries the sender's system clock. A node keeps one reading for each peer, together with its
// own monotonic time, so a step of its own system clock changes no reading. The cluster's time is the median of the
// readings and the node's own clock, if most of them are within kernel.ClockTolerance of the median. The agreeing
// clocks must also be at least as many as a quorum of the catalog. Any cluster that can serve has that many nodes, and
// a node that is cut off does not trust its own clock.

const (
	// readingTTL is how long the reading of a silent peer counts.
	readingTTL = 30 * time.Second
	// maxRoundTrip is the longest heartbeat that gives an exact reading. The error is at most half of it.
	maxRoundTrip = time.Second
)

// clockReading is the system clock of a peer at a local time.
type clockReading struct {
	time  time.Time // without a monotonic reading
	at    time.Time
	exact bool // the delay of its heartbeat is known to be short
}

// clockComparison is the outcome of a comparison of the clocks. It is immutable.
type clockComparison struct {
	kernel.ClusterTime
	disagree bool                     // there are enough readings, but no majority agrees
	offsets  map[string]time.Duration // of each system clock from Time, by Raft ID
}

// clocks compares the system clocks of the nodes. It is safe for concurrent use.
type clocks struct {
	mu       sync.Mutex
	readings map[string]clockReading // by Raft ID
	agreed   clockReading            // the last time on which a majority agreed; zero if none has
	last     clockComparison
}

// record notes a peer's clock. An inexact reading is better than none, but replaces no exact one.
func (c *clocks) record(raftID string, r clockReading) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if old := c.readings[raftID]; old.exact && !r.exact && r.at.Sub(old.at) < readingTTL {
		return
	}
	if c.readings == nil {
		c.readings = map[string]clockReading{}
	}
	c.readings[raftID] = r
}

// compare updates c.last. own is this node's reading, and quorum the least number of clocks that must
// agree. The caller holds mu.
func (c *clocks) compare(self string, own clockReading, quorum int) {
	now := own.at
	maps.DeleteFunc(c.readings, func(_ string, r clockReading) bool { return now.Sub(r.at) > readingTTL })
	times := map[string]time.Time{self: own.time}
	for id, r := range c.readings {
		times[id] = r.time.Add(now.Sub(r.at))
	}

	sorted := slices.SortedFunc(maps.Values(times), time.Time.Compare)
	median := sorted[len(sorted)/2]
	agreeing := 0
	for _, t := range sorted {
		agreeing += count(t.Sub(median).Abs() <= kernel.ClockTolerance)
	}

	out := clockComparison{ClusterTime: kernel.ClusterTime{Time: median, At: now}, offsets: map[string]time.Duration{}}
	out.InDoubt = agreeing < quorum || 2*agreeing <= len(sorted)
	out.disagree = out.InDoubt && len(sorted) >= quorum
	switch {
	case !out.InDoubt:
		c.agreed = clockReading{time: median, at: now}
	case c.agreed.at.IsZero():
		out.Time = sorted[len(sorted)-1] // a timestamp that is too late makes nothing expire early
	default:
		out.Time = c.agreed.time.Add(now.Sub(c.agreed.at))
	}

	for id, t := range times {
		out.offsets[id] = t.Sub(out.Time)
	}
	if len(sorted) == 1 && !out.InDoubt {
		out.At = time.Time{} // a single node follows each step of its clock at once
	}
	c.last = out
}

// comparison returns the outcome of the last comparison.
func (c *clocks) comparison() clockComparison {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.last
}

// recordClock notes the clock in a peer's status. asked is when this node asked for the status, or zero
// if the peer sent it unasked.
func (mgr *Manager) recordClock(info *Info, asked time.Time) {
	r := clockReading{time: time.UnixMilli(info.Clock), at: time.Now()}
	if roundTrip := r.at.Sub(asked); !asked.IsZero() && roundTrip <= maxRoundTrip {
		r.time = r.time.Add(roundTrip / 2)
		r.exact = true
	}
	mgr.clocks.record(info.Raft, r)
	mgr.compareClocks()
}

// compareClocks passes the cluster's time to Config.OnClock, and logs changes.
func (mgr *Manager) compareClocks() {
	self, quorum := mgr.Self().Raft, mgr.clockQuorum()
	c := &mgr.clocks
	c.mu.Lock()
	defer c.mu.Unlock()

	before, now := c.last, time.Now()
	c.compare(self, clockReading{time: now.Round(0), at: now}, quorum)
	if mgr.cfg.OnClock != nil {
		mgr.cfg.OnClock(c.last.ClusterTime)
	}

	wrong := func(c clockComparison) bool { return !c.InDoubt && c.offsets[self].Abs() > kernel.ClockTolerance }
	switch {
	case c.last.disagree && !before.disagree:
		mgr.log.Error().Msg("no majority of the nodes' clocks agrees; expiry and retention wait until they are synchronized")
	case wrong(c.last) && !wrong(before):
		mgr.log.Warn().Dur("offset", c.last.offsets[self]).
			Msg("the system clock differs from those of the other nodes; this node uses their time")
	case (before.disagree || wrong(before)) && !c.last.InDoubt && !wrong(c.last):
		mgr.log.Info().Msg("the system clock agrees with the cluster's time again")
	}
}

// clockQuorum returns the number of voters in a quorum of the catalog. Before Attach it is an estimate.
func (mgr *Manager) clockQuorum() int {
	r := mgr.replicas.Load().group(metasvc.CatalogGroup)
	if r == nil {
		return min(mgr.peerCache.countFullNodes()+1, catalogVoters/2+1)
	}
	return len(r.Raft.Voters())/2 + 1
}

// ClockOffset returns by how much this node's system clock is ahead of the cluster's time. agreed is false
// while no majority of the clocks agrees.
func (mgr *Manager) ClockOffset() (offset time.Duration, agreed bool) {
	c := mgr.clocks.comparison()
	return c.offsets[mgr.Self().Raft], !c.InDoubt
}
