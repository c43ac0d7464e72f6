package cluster

import (
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/harness"
)

// TestASlowLeaderIsRelievedOnce: a leader whose syncs take seconds has handed the data over, kept
// the catalog, and got the data back; nobody served for twenty seconds. When the node learns of what
// depends on where in a sync it is, so there are several rounds.
func TestASlowLeaderIsRelievedOnce(t *testing.T) {
	full(t)
	for round, delay := range []time.Duration{1500 * time.Millisecond, 2 * time.Second, 3 * time.Second} {
		t.Run(delay.String(), func(t *testing.T) {
			a := newArena(t, harness.ClusterConfig{Nodes: 3, Faults: true}, uint64(round))
			slow, begin := a.leader(), time.Now()
			a.must(slow.InjectFault(harness.Rule{Op: "sync", Name: "*.wal", Delay: delay}), "break node %d", slow.ID)
			// Two syncs show that it is slow, and each of two groups may wait for two.
			_, err := a.c.NextLeader(slow, 6*delay+3*time.Second)
			a.must(err, "in place of a leader whose disk is slow")
			t.Logf("another node serves after %.1f s", time.Since(begin).Seconds())
			a.servedAt(a.without(slow)...)
			a.must(slow.ClearFaults(), "mend node %d", slow.ID)
			a.whole()
			a.judge()
		})
	}
}
