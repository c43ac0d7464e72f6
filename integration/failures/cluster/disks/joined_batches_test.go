package disks

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

func TestJoinedSegmentsAreIdenticalAfterKillsAndRepairEachOther(t *testing.T) {
	config := harness.ClusterConfig{Nodes: 3, DataGroups: 1, Args: []string{"--storage-flush-size", "1MiB"}}
	a := clustertest.NewIdleCluster(t, config)
	for _, victim := range a.Nodes() {
		survivor := a.Without(victim)[0]
		killDuringFlush(t, victim, clustertest.OpenAMQP(t, survivor, true).Channel)
		wait.Above(t, "joined batches", 0, func() float64 { return survivor.MetricOrZero(t, "trivium_log_joined_batches_total") })
		harness.Must(t, victim.Run())
		a.WaitHealthy()
	}
	awaitEqualSegments(a)

	damaged := a.Follower()
	damaged.Kill()
	for _, name := range clustertest.Files(t, damaged, ".seg") {
		clustertest.Flip(t, name)
	}
	harness.Must(t, damaged.Run())

	harness.Must(t, a.Cluster.SameChecksums(clustertest.RecoveryTimeout)) // reads every record, and so finds the damage
	awaitEqualSegments(a)
}

// killDuringFlush publishes one message at a time, and kills a node as soon as it creates a segment file.
func killDuringFlush(t *testing.T, victim *harness.Node, ch *amqp.Channel) {
	harness.Declare(t, ch, "single")
	files := func() int {
		names, _ := filepath.Glob(filepath.Join(victim.Dir, "*", "segments", "*.seg*")) // the pattern is valid
		return len(names)
	}

	var killer sync.WaitGroup
	t.Cleanup(killer.Wait)
	var killed atomic.Bool
	killer.Go(func() {
		for before := files(); files() == before && t.Context().Err() == nil; {
			wakeup.Sleep(t.Context(), time.Millisecond)
		}
		victim.Kill()
		killed.Store(true)
	})

	for !killed.Load() {
		harness.PublishConfirmed(t, ch, "", "single", amqp.Publishing{Body: harness.Incompressible(3000)})
	}
}

func awaitEqualSegments(a *clustertest.Fixture) {
	hashes := func(n *harness.Node) map[string][sha256.Size]byte {
		byName := map[string][sha256.Size]byte{}
		for _, name := range clustertest.Files(a.T, n, ".seg") {
			content, _ := os.ReadFile(name) // a repair may have removed it
			byName[filepath.Base(name)] = sha256.Sum256(content)
		}
		return byName
	}

	wait.NoError(a.T, "all nodes have the same segments", func() error {
		want := hashes(a.Nodes()[0])
		for _, n := range a.Nodes()[1:] {
			if got := hashes(n); !maps.Equal(got, want) {
				return fmt.Errorf("node %d has %x, want %x", n.ID, got, want)
			}
		}
		return nil
	})
}
