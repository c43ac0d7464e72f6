package cluster

import (
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// TestProcesses: kills, pauses, restarts and a drain, each once.
func TestProcesses(t *testing.T) {
	requireNemeses(t)
	a := newLoadedCluster(t, harness.ClusterConfig{Nodes: 3}, 1)
	for _, n := range processFaults {
		a.inject(n)
	}
	a.verify()
}

// TestLinks: partitions of all kinds, slow and lossy links, each once.
func TestLinks(t *testing.T) {
	requireNemeses(t)
	a := newLoadedCluster(t, harness.ClusterConfig{Nodes: 3, Network: true}, 2)
	for _, n := range networkFaults {
		a.inject(n)
	}
	a.verify()
}

// With smallFlushes the load writes segments every few seconds, and bulkRecords fill some that are never deleted.
// Otherwise the faults of segment files would find none.
var smallFlushes = []string{"--storage-flush-size", "1MiB"}

const bulkRecords = 20

// TestDisks injects each disk and clock fault once, and resets connections.
func TestDisks(t *testing.T) {
	requireNemeses(t)
	a := newLoadedCluster(t, harness.ClusterConfig{Nodes: 3, Faults: true, LoseUnsynced: true, Args: smallFlushes}, 3)
	for _, n := range slices.Concat(diskFaults, unnoticedFaults) {
		a.inject(n)
	}
	a.verify()
}

// TestBits: the log and the segments of a node are damaged, under load.
func TestBits(t *testing.T) {
	requireNemeses(t)
	a := newLoadedCluster(t, harness.ClusterConfig{Nodes: 3}, 9)
	produceBulk(t, a.c.Nodes, 0, 400) // enough for segments
	for _, n := range corruptionFaults {
		a.inject(n)
	}
	readBulk(t, a.leader(), 400)
	a.verify()
}

// TestChaos injects random faults for TEST_CHAOS minutes, with a new cluster every
// five. Every other fault, up to maxSplits, meets a split. In alternate rounds a kill discards unsynced writes.
func TestChaos(t *testing.T) {
	minutes, err := strconv.ParseFloat(os.Getenv("TEST_CHAOS"), 64)
	if err != nil {
		t.Skip("make chaos runs this")
	}
	s, left := seed(t), time.Duration(minutes*float64(time.Minute))
	all := slices.Concat(processFaults, networkFaults, diskFaults, longFaults, corruptionFaults, unnoticedFaults)
	for round := uint64(0); left > 0; round++ {
		length := min(left, 5*time.Minute)
		left -= length
		if !t.Run(strconv.FormatUint(s+round, 10), func(t *testing.T) {
			t.Logf("replay with TEST_SEED=%d", s+round)
			a := newSplittingCluster(t, harness.ClusterConfig{
				Nodes:        3,
				Network:      true,
				Faults:       true,
				LoseUnsynced: (s+round)%2 == 1,
				Args:         smallFlushes,
			}, s+round)

			produceBulk(t, a.nodes(), 0, bulkRecords)
			a.checksStatus = true
			rng, end := rand.New(rand.NewPCG(s+round, 7)), time.Now().Add(length)
			for i := 0; time.Now().Before(end) && !t.Failed(); i++ {
				faults := all
				if i%2 == 0 && a.splits < maxSplits {
					faults = splitFaults
				}
				a.inject(faults[rng.IntN(len(faults))])
			}

			a.verify()
			readBulk(t, a.leader(), bulkRecords)
			a.wantCleanStatus()
		}) {
			return
		}
	}
}
