package cluster

import (
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/seeds"
)

// TestProcesses: kills, pauses, restarts and a drain, each once.
func TestProcesses(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := clustertest.NewLoadedCluster(t, harness.ClusterConfig{Nodes: 3}, 1)
	for _, n := range clustertest.ProcessFaults {
		a.Inject(n)
	}
	a.Verify()
}

// TestLinks: partitions of all kinds, slow and lossy links, each once.
func TestLinks(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := clustertest.NewLoadedCluster(t, harness.ClusterConfig{Nodes: 3, Network: true}, 2)
	for _, n := range clustertest.NetworkFaults {
		a.Inject(n)
	}
	a.Verify()
}

// With smallFlushes the load writes segments every few seconds, and bulkRecords fill some that are never deleted.
// Otherwise the faults of segment files would find none.
var smallFlushes = []string{"--storage-flush-size", "1MiB"}

const bulkRecords = 20

// TestDisks injects each disk and clock fault once, and resets connections.
func TestDisks(t *testing.T) {
	clustertest.RequireNemeses(t)
	config := harness.ClusterConfig{Nodes: 3, Faults: true, ClockSteps: true, LoseUnsynced: true, Args: smallFlushes}
	a := clustertest.NewLoadedCluster(t, config, 3)
	for _, n := range slices.Concat(clustertest.DiskFaults, clustertest.UnnoticedFaults) {
		a.Inject(n)
	}
	a.Verify()
}

// TestBits: the log and the segments of a node are damaged, under load.
func TestBits(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := clustertest.NewLoadedCluster(t, harness.ClusterConfig{Nodes: 3}, 9)
	clustertest.ProduceBulk(t, a.Cluster.Nodes, 0, 400) // enough for segments
	for _, n := range clustertest.CorruptionFaults {
		a.Inject(n)
	}
	clustertest.ReadBulk(t, a.Leader(), 400)
	a.Verify()
}

// TestChaos injects random faults for TEST_CHAOS minutes, with a new cluster every
// five. Every other fault, up to MaxSplits, meets a split. In alternate rounds a kill discards unsynced writes.
func TestChaos(t *testing.T) {
	minutes, err := strconv.ParseFloat(os.Getenv("TEST_CHAOS"), 64)
	if err != nil {
		t.Skip("make chaos runs this")
	}
	s, left := seeds.Draw(t), time.Duration(minutes*float64(time.Minute))
	all := slices.Concat(
		clustertest.ProcessFaults,
		clustertest.NetworkFaults,
		clustertest.DiskFaults,
		clustertest.LongFaults,
		clustertest.CorruptionFaults,
		clustertest.UnnoticedFaults,
	)
	for round := uint64(0); left > 0; round++ {
		length := min(left, 5*time.Minute)
		left -= length
		if !t.Run(strconv.FormatUint(s+round, 10), func(t *testing.T) {
			t.Logf("replay with TEST_SEED=%d", s+round)
			a := clustertest.NewSplittingCluster(t, harness.ClusterConfig{
				Nodes:        3,
				Network:      true,
				Faults:       true,
				ClockSteps:   true,
				LoseUnsynced: (s+round)%2 == 1,
				Args:         smallFlushes,
			}, s+round)

			clustertest.ProduceBulk(t, a.Nodes(), 0, bulkRecords)
			verifySizes := a.StartSizedLoad(s + round)
			a.ChecksStatus = true
			rng, end := rand.New(rand.NewPCG(s+round, 7)), time.Now().Add(length)
			for i := 0; time.Now().Before(end) && !t.Failed(); i++ {
				faults := all
				if i%2 == 0 && a.Splits < clustertest.MaxSplits {
					faults = clustertest.SplitFaults
				}
				a.Inject(faults[rng.IntN(len(faults))])
			}

			verifySizes()
			a.Verify()
			clustertest.ReadBulk(t, a.Leader(), bulkRecords)
			a.WantCleanStatus()
		}) {
			return
		}
	}
}
