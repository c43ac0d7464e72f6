package status

import (
	"slices"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
)

// report returns a node's answer: its run has published n messages, at 10 per second.
func report(node string, started, n int64, groups ...*statuspb.GroupTotals) *statuspb.NodeTotals {
	m := &statuspb.Measure{Counts: make([]int64, statuspb.NumCounters), Rates: make([]float64, statuspb.NumCounters)}
	m.Counts[statuspb.Published], m.Rates[statuspb.Published] = n, 10
	m.Counts[statuspb.Opened], m.Counts[statuspb.Closed] = 5, 2
	run := &statuspb.Traffic{Node: node, Started: started, Measured: n, Protocols: map[string]*statuspb.Measure{"mqtt": m}}
	return &statuspb.NodeTotals{Traffic: []*statuspb.Traffic{run}, Groups: groups}
}

// TestTotalsSurviveFailures checks that the totals do not jump when a node fails, its group gets
// another leader and the node restarts, and that the restarted node arrives at the same totals.
func TestTotalsSurviveFailures(t *testing.T) {
	one, two := &statuspb.GroupTotals{Group: 1, Ready: 3}, &statuspb.GroupTotals{Group: 2, Ready: 4}
	locations := []kernel.Location{{Group: 1}, {Group: 2}}
	var cache totalsCache
	check := func(
		when string,
		c *totalsCache,
		published int64,
		rate float64,
		missing []uint32,
		responses ...*statuspb.NodeTotals,
	) {
		t.Helper()
		got := c.merge(time.Now(), responses, locations)
		if m := got.Measure; m.Count(statuspb.Published) != published || m.Rate(statuspb.Published) != rate ||
			m.Count(statuspb.Ready) != 7 || !slices.Equal(got.MissingGroups, missing) {
			t.Errorf("%s: got %v and missing groups %v; want %d published at %v/s, 7 ready and missing groups %v",
				when, m, got.MissingGroups, published, rate, missing)
		}
	}

	check("both nodes up", &cache, 300, 20, nil, report("1", 1, 100, one), report("2", 2, 200, two))
	check("node 2 down", &cache, 310, 10, []uint32{2}, report("1", 1, 110, one))
	check("after the failover", &cache, 320, 10, nil, report("1", 1, 120, one, two))
	check("after the restart", &cache, 335, 20, nil, report("1", 1, 130, one), report("2", 9, 5, two))

	withPast := report("1", 1, 140, one)
	withPast.Traffic = append(withPast.Traffic, cache.pastTraffic()...)
	check("on the restarted node", new(totalsCache), 346, 20, nil, report("2", 9, 6, two), withPast)
}

func TestPastRunsAreBounded(t *testing.T) {
	var cache totalsCache
	for started := range int64(2 * maxPastRuns) {
		cache.merge(time.Now(), []*statuspb.NodeTotals{report("1", 0, 1), report("2", started, 1)}, nil)
	}
	if got := len(cache.runs); got != maxPastRuns+2 || cache.runs[runKey{"1", 0}] == nil {
		t.Errorf("got %d runs, want %d including that of the oldest running node", got, maxPastRuns+2)
	}
}

// TestHistory checks that the history keeps one hour and sums the traffic of all nodes.
func TestHistory(t *testing.T) {
	const perHour = int(time.Hour / sampleEvery)
	var s Service
	now := time.Now()
	responses := []*statuspb.NodeTotals{report("1", 1, 1<<40, &statuspb.GroupTotals{Group: 1, Ready: 7}), report("2", 2, 1)}
	totals := s.totals.merge(now, responses, []kernel.Location{{Group: 1}})
	for _, samples := range []int{perHour + 1, perHour} {
		for range samples {
			now = now.Add(sampleEvery)
			s.history.add(now, &totals)
		}

		points := s.History(0)
		if len(points) != perHour {
			t.Fatalf("got %d points, want %d", len(points), perHour)
		}
		if got, want := points[0].Protocols["mqtt"], (ProtocolPoint{PublishRate: 20, Connections: 6}); got != want ||
			points[0].Ready != 7 {
			t.Errorf("oldest point: got %+v, want %+v and 7 ready messages", points[0], want)
		}
		if got := len(s.History(points[perHour-3].Time)); got != 2 {
			t.Errorf("points after the third newest: got %d, want 2", got)
		}
	}
}
