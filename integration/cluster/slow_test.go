package cluster

import (
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/harness"
)

// A leader with slow fsyncs transfers both Raft groups and does not get one back.
// Several delays cover different timings.
func TestASlowLeaderIsRelievedOnce(t *testing.T) {
	full(t)
	for round, delay := range []time.Duration{1500 * time.Millisecond, 2 * time.Second, 3 * time.Second} {
		t.Run(delay.String(), func(t *testing.T) {
			a := newArena(t, harness.ClusterConfig{Nodes: 3, Faults: true}, uint64(round))
			slow, begin := a.leader(), time.Now()
			a.must(slow.InjectFault(harness.Rule{Op: "sync", Name: "*.wal", Delay: delay}), "break node %d", slow.ID)
			// Two syncs show that it is slow, and each of two groups may wait for two.
			_, err := a.c.NextLeader(slow, 6*delay+3*time.Second)
			a.must(err, "failover from a slow disk")
			t.Logf("another node serves after %.1f s", time.Since(begin).Seconds())
			a.servedAt(a.without(slow)...)
			a.must(slow.ClearFaults(), "clear faults of node %d", slow.ID)
			a.whole()
			a.judge()
		})
	}
}
