package backup

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// counters are the numbers that Kafka clients remember across a recovery.
type counters struct {
	producerID  int64
	leaderEpoch int32
}

// countersOf writes a record with a new producer, and returns its ID and the partition's leader epoch.
func countersOf(t *testing.T, at harness.Addresses) (c counters) {
	t.Helper()
	client := at.DialKafka(t, kgo.AllowAutoTopicCreation())
	defer client.Close()

	record, err := client.ProduceSync(t.Context(), &kgo.Record{Topic: "orders", Value: []byte("order")}).First()
	must(t, err)
	wait.NoError(t, "the leader epoch", func() error {
		metadata, err := kadm.NewClient(client).Metadata(t.Context(), "orders")
		partition := metadata.Topics["orders"].Partitions[0]
		if err != nil || partition.Err != nil || partition.LeaderEpoch <= 0 {
			return fmt.Errorf("got partition %+v and error %v", partition, err)
		}
		c = counters{record.ProducerID, partition.LeaderEpoch}
		return nil
	})
	return c
}

// countersAfterRestarts restarts a node three times, each of which takes a term and a block of producer IDs.
func countersAfterRestarts(t *testing.T, b *harness.Broker) (c counters) {
	t.Helper()
	for range 3 {
		b.Stop()
		b.Run()
		c = countersOf(t, b.Addresses)
	}
	return c
}

func wantAhead(t *testing.T, recovery string, got, before counters) {
	t.Helper()
	const producerBlock = 1000 // that a node may have issued
	if got.producerID < before.producerID+producerBlock || got.leaderEpoch <= before.leaderEpoch {
		t.Errorf("counters after %s = %+v, want both ahead of %+v", recovery, got, before)
	}
}

func TestCountersJumpAheadInEachRestoreOfOneBackup(t *testing.T) {
	slow.Skip(t)
	b := harness.StartAlone(t)
	countersOf(t, b.Addresses)
	backup := backupOf(t, b.HTTP)

	for _, recovery := range []string{"the first restore", "the second restore"} {
		before := countersAfterRestarts(t, b)
		b.Kill()

		b = restored(t, backup)

		wantAhead(t, recovery, countersOf(t, b.Addresses), before)
	}
}

func TestCountersJumpAheadAfterAcceptedLoss(t *testing.T) {
	slow.Skip(t)
	for name, lost := range map[string][]string{"log": {"wal"}, "everything": {"wal", "catalog", "group-1"}} {
		t.Run(name, func(t *testing.T) {
			b := harness.StartAlone(t)
			before := countersAfterRestarts(t, b)
			b.Kill()
			for _, dir := range lost {
				_, err := os.Stat(filepath.Join(b.Dir, dir))
				must(t, err)
				must(t, os.RemoveAll(filepath.Join(b.Dir, dir)))
			}

			expectOutput(t, 0, []string{"recover", "--data", b.Dir, "--accept-loss"})
			b.Run()

			wantAhead(t, "the accepted loss", countersOf(t, b.Addresses), before)
		})
	}
}

func TestCountersJumpAheadInForcedNewCluster(t *testing.T) {
	slow.Skip(t)
	cluster := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})

	must(t, cluster.WaitHealthy(3*harness.Timeout))
	first, left := cluster.Nodes[0], cluster.Nodes[2]
	guest(t, first)
	countersOf(t, first.Addresses)
	must(t, cluster.SameChecksums(harness.Timeout))
	left.Kill() // it misses the next block of producer IDs and the elections
	first.Kill()
	must(t, first.Run())
	before := countersOf(t, first.Addresses)
	killAll(cluster)

	expectOutput(t, 0, []string{"recover", "--data", left.Dir, "--force-new-cluster", "--yes"})
	must(t, left.Run())

	wantAhead(t, "the forced new cluster", countersOf(t, left.Addresses), before)
}
