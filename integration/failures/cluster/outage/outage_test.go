// Package outage tests states that last: a peer stays away while ordinary traffic passes many times the retention and
// the write-ahead log.
package outage

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

const (
	mib = 1 << 20

	// The traffic has stages of so many rounds. A round writes about 16 MiB, and each kind of message has at least 1 MiB of that.
	stages         = 4
	roundsPerStage = 10

	// What a healthy node may hold after each stage.
	maxStored     = 56 * mib     // apart from the write-ahead log
	maxLog        = 4 * 64 * mib // four files
	maxHeapGrowth = 16 * mib     // since the first stage

	patience = 3 * time.Minute
)

// outage is a state that has begun.
type outage struct {
	healthy []*harness.Node // the clients use the first
	// end ends the state and waits until the peer has caught up.
	end func()
}

// states has the functions that start a cluster and put it into a lasting state.
var states = map[string]func(*testing.T) outage{
	"node down":   nodeDown,
	"node frozen": nodeFrozen,
	"disk full":   diskFull,

	"standby down": standbyDown,
	"standby slow": standbyBehindNarrowLink,
}

// smallCluster returns the configuration of three nodes that flush often and keep little.
func smallCluster() harness.ClusterConfig {
	return harness.ClusterConfig{
		Nodes:      3,
		DataGroups: 1,
		Args:       []string{"--storage-flush-size", "2MiB", "--mqtt-max-backlog-bytes", "1MiB", "--disk-low", "48MiB"},
	}
}

// ofThirdNode returns the outage of the third node, which repair ends. That node must then have the same data as the
// others, and becomes the leader.
func ofThirdNode(a *clustertest.Fixture, repair func() error) outage {
	healthy, third := a.Cluster.Nodes[:2], a.Cluster.Nodes[2]
	return outage{
		healthy: healthy,
		end: func() {
			harness.Must(a.T, repair())
			harness.Must(a.T, a.Cluster.WaitHealthy(patience))
			harness.Must(a.T, a.Cluster.SameChecksums(patience))
			a.ServeFrom(third)
		},
	}
}

func startCluster(t *testing.T, config harness.ClusterConfig) (a *clustertest.Fixture, third *harness.Node) {
	a = clustertest.NewIdleCluster(t, config)
	a.Lead(a.Cluster.Nodes[0])
	return a, a.Cluster.Nodes[2]
}

func nodeDown(t *testing.T) outage {
	a, third := startCluster(t, smallCluster())
	third.Kill()
	return ofThirdNode(a, third.Run)
}

func nodeFrozen(t *testing.T) outage {
	a, third := startCluster(t, smallCluster())
	harness.Must(t, third.Pause())
	return ofThirdNode(a, third.Continue)
}

func diskFull(t *testing.T) outage {
	volume := t.TempDir()
	harness.MountVolume(t, volume, "400m")
	config := smallCluster()
	config.Dirs = []string{t.TempDir(), t.TempDir(), filepath.Join(volume, "data")}
	a, _ := startCluster(t, config)

	filler := filepath.Join(volume, "filler")
	harness.FillVolume(t, filler, 0)
	return ofThirdNode(a, func() error { return os.Remove(filler) })
}

func TestHealthyNodesLevelOffDuringAnOutage(t *testing.T) {
	slow.Skip(t)
	for name, begin := range states {
		t.Run(name, func(t *testing.T) {
			o := begin(t)
			clients := startTraffic(t, o.healthy)

			firstHeap := map[*harness.Node]int64{}
			for stage := range stages {
				for range roundsPerStage {
					clients.round()
				}
				for _, n := range o.healthy {
					if stage == 0 {
						firstHeap[n] = liveHeap(t, n)
					}
					wantLevel(t, n, firstHeap[n]+maxHeapGrowth)
				}
			}

			o.end()
			clients.wantKept()
		})
	}
}

// wantLevel waits until a node has removed what it no longer needs.
func wantLevel(t *testing.T, n *harness.Node, maxHeap int64) {
	t.Helper()
	patient := wait.Within(t, patience)
	logDir := filepath.Join(n.Dir, "wal")
	stored := func() int64 { return sizeOf(n.Dir, logDir) }
	logged := func() int64 { return sizeOf(logDir, "") }
	heap := func() int64 { return liveHeap(t, n) }

	wait.AtMost(patient, fmt.Sprint("bytes stored on node ", n.ID), maxStored, stored)
	wait.AtMost(patient, fmt.Sprint("bytes in the write-ahead log of node ", n.ID), maxLog, logged)
	wait.AtMost(patient, fmt.Sprint("bytes of live heap on node ", n.ID), maxHeap, heap)
	t.Logf("node %d: %d MiB stored, %d MiB of log, %d MiB of heap", n.ID, stored()/mib, logged()/mib, heap()/mib)
}

// sizeOf returns the bytes of the files in a directory, without one subdirectory. Hard links count once.
func sizeOf(dir, except string) (bytes int64) {
	var seen []fs.FileInfo
	_ = filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error { // files come and go
		if path == except {
			return filepath.SkipDir
		}

		isSame := func(other fs.FileInfo) bool { return os.SameFile(info, other) }
		if err == nil && !info.IsDir() && !slices.ContainsFunc(seen, isSame) {
			seen = append(seen, info)
			bytes += info.Size()
		}
		return nil
	})
	return bytes
}

// liveHeap returns the bytes that a collection leaves, without the cache, which has a fixed limit.
func liveHeap(t *testing.T, n *harness.Node) int64 {
	t.Helper()
	for range 2 { // the second collection empties the pools
		n.API().Must(t, "GET", "/debug/pprof/heap?gc=1", nil)
	}

	page := n.API().Must(t, "GET", "/metrics", nil)
	heap, _ := harness.SumSeries(page, "go_memstats_heap_alloc_bytes")
	cache, _ := harness.SumSeries(page, "trivium_log_cache_bytes")
	return int64(heap - cache)
}
