package tiered

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/s3server"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// Two streams share their segments, which are only in the bucket, when a split separates them. Each half
// keeps its records when the other one deletes its objects, also in a backup, and no object is left in the end.
// A first split, which an outage of the bucket holds up, is withdrawn.
func TestRemoteSegmentsCarryOverASplit(t *testing.T) {
	const rounds, perRound = 8, perMiB / 4
	const n = rounds * perRound
	t.Parallel()
	s3 := s3server.Start(t)
	c := harness.StartCluster(t, harness.ClusterConfig{
		Nodes:      3,
		DataGroups: 1,
		Guest:      true,
		Args:       append(evictAtOnce(s3), "--tiered-storage-delete-delay", "0s"),
	})

	harness.Must(t, c.WaitHealthy(patience))
	at := c.Nodes[0].Addresses
	var producers []*producer
	for _, name := range []string{"stays", "leaves"} {
		declareStream(t, at, name)
		producers = append(producers, newProducer(t, at, name))
	}

	for range rounds {
		for _, p := range producers {
			p.write(t, perRound)
		}
	}

	for _, node := range c.Nodes {
		awaitEvicted(t, node.Addresses, 2)
	}

	s3.Stop() // the objects cannot be copied, so the split stays pending
	refused := make(chan error, 1)
	go func() {
		_, err := c.Nodes[0].Isolate("leaves")
		refused <- err
	}()

	wait.For(wait.Within(t, patience), "the withdrawal of the split", func() bool {
		harness.ExpectOutput(t, 0, cli(at, "cluster", "rebalance", "--withdraw"))
		return len(refused) > 0
	})
	if err := <-refused; err == nil || !strings.Contains(err.Error(), "withdrawn") {
		t.Fatalf("result of the withdrawn split: got %v, want an error that says so", err)
	}
	s3.Start()

	group, err := c.Nodes[0].Isolate("leaves")
	harness.Must(t, err)
	producers[1].write(t, perRound)
	replayKafka(t, at, "stays", n)
	_, ch := at.DialAMQP(t)
	deleteStream := func(name string, group uint32) {
		t.Helper()
		folder := fmt.Sprintf("/segments/%d/", group)
		hasObjects := func() bool {
			return slices.ContainsFunc(segmentKeys(t, s3), func(key string) bool { return strings.Contains(key, folder) })
		}
		if !hasObjects() {
			t.Fatalf("data group %d has no objects, want those of %s", group, name)
		}

		_, err := ch.QueueDelete(name, false, false, false)
		harness.Must(t, err)
		wait.For(wait.Within(t, patience), "the deletion of the objects of "+name, func() bool { return !hasObjects() })
	}
	deleteStream("stays", harness.HomeGroup)

	leader, err := c.GroupLeader(group, patience)
	harness.Must(t, err)
	leader.Kill() // so that another replica reads the objects
	harness.Must(t, leader.Run())
	harness.Must(t, c.WaitHealthy(patience))
	replayKafka(t, at, "leaves", n+perRound)
	archive := filepath.Join(t.TempDir(), "backup.tar")

	harness.ExpectOutput(t, 0, cli(at, "backup", "--file", archive, "--rate", "0"))
	_, ch = at.DialAMQP(t)
	deleteStream("leaves", group)

	dir := filepath.Join(t.TempDir(), "data")
	harness.ExpectOutput(t, 0, []string{"restore", "--from", archive, "--data", dir})
	replayAMQP(t, harness.Start(t, "--data", dir).Addresses, "leaves", n+perRound)
}
