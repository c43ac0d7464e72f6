package disks

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

const offsetsPatience = 2 * time.Minute

func kafkaAdmin(t *testing.T, n *harness.Node) *kadm.Client {
	t.Helper()
	client, err := clustertest.KafkaClient([]*harness.Node{n})
	harness.Must(t, err)
	t.Cleanup(client.Close)
	return kadm.NewClient(client)
}

// commitOffset commits an offset of the group "readers". One beyond the end stands for records that a recovery loses.
func commitOffset(t *testing.T, n *harness.Node, topic string, offset int64) {
	t.Helper()
	admin := kafkaAdmin(t, n)
	var offsets kadm.Offsets
	offsets.AddOffset(topic, 0, offset, -1)
	wait.NoError(wait.Within(t, offsetsPatience), "commit an offset", func() error {
		return admin.CommitAllOffsets(t.Context(), "readers", offsets)
	})
}

// checkOffset returns an error unless the group "readers" continues a topic at want.
func checkOffset(ctx context.Context, admin *kadm.Client, topic string, want int64) error {
	offsets, err := admin.FetchOffsets(ctx, "readers")
	if got, _ := offsets.Lookup(topic, 0); err == nil && got.At != want {
		return fmt.Errorf("the committed offset in %s: got %d, want %d", topic, got.At, want)
	}
	return err
}

// firstRecord returns the first record that a consumer of "jobs" gets from a position.
func firstRecord(t *testing.T, n *harness.Node, from kgo.Offset) *kgo.Record {
	t.Helper()
	partitions := map[string]map[int32]kgo.Offset{"jobs": {0: from}}
	client, err := clustertest.KafkaClient([]*harness.Node{n}, kgo.ConsumePartitions(partitions))
	harness.Must(t, err)
	defer client.Close()

	ctx, cancel := context.WithTimeout(t.Context(), offsetsPatience)
	defer cancel()
	for ctx.Err() == nil {
		if records := client.PollFetches(ctx).Records(); len(records) > 0 {
			return records[0]
		}
	}
	t.Fatalf("fetch from %v: got no record, want one", from)
	return nil
}

// A consumer has read records that a recovery loses, and new records pass its position before it reconnects.
func TestConsumerGoesBackToWhereARecoveredPartitionContinues(t *testing.T) {
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1})
	survivor, other := a.Cluster.Nodes[2], a.Cluster.Nodes[0]
	harness.Declare(t, clustertest.OpenAMQP(t, other, true).Channel, "jobs")
	clustertest.PublishBody(t, other, "kept", "jobs")
	firstRecord(t, other, kgo.NewOffset().AtStart())
	a.Must(a.Cluster.SameChecksums(offsetsPatience), "wait for the followers")

	survivor.Kill()
	clustertest.PublishBody(t, other, "lost", "jobs", "jobs")
	lost := firstRecord(t, other, kgo.NewOffset().At(2))
	for _, n := range a.Cluster.Nodes[:2] {
		n.Kill()
		n.Removed = true
	}
	if out, code := harness.Command(t, offsetsPatience, "recover", "--data", survivor.Dir, "--force-new-cluster", "--yes"); code != 0 {
		t.Fatalf("recover: got exit code %d, want 0: %s", code, out)
	}
	a.Must(survivor.Run(), "start the recovered node")
	clustertest.PublishBody(t, survivor, "new", "jobs", "jobs", "jobs")

	checkNext := func(what string, last *kgo.Record, want int64) *kgo.Record {
		t.Helper()
		got := firstRecord(t, survivor, kgo.NewOffset().At(last.Offset+1).WithEpoch(last.LeaderEpoch))
		if got.Offset != want {
			t.Fatalf("the offset after %s: got %d, want %d", what, got.Offset, want)
		}
		return got
	}
	fresh := checkNext("a lost record", lost, 1)

	survivor.Kill()
	a.Must(survivor.Run(), "restart the node")
	checkNext("a lost record and a restart", lost, 1)
	checkNext("a new record and a restart", fresh, 2)
}

// Messages that have become due are released as soon as the node starts, and take the offsets of the lost records.
func TestGroupSkipsNoDelayedMessageAfterARecovery(t *testing.T) {
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1})
	n := a.Leader()
	ch := clustertest.OpenAMQP(t, n, true).Channel
	harness.Declare(t, ch, "jobs")
	kind := amqp.Table{"x-delayed-type": "fanout"}
	a.Must(ch.ExchangeDeclare("later", "x-delayed-message", true, false, false, false, kind), "declare an exchange")
	a.Must(ch.QueueBind("jobs", "", "later", false, nil), "bind the queue")
	clustertest.PublishBody(t, n, "before", "jobs")
	commitOffset(t, n, "jobs", 100)
	a.Must(a.Cluster.SameChecksums(offsetsPatience), "wait for the followers")

	const delay = 10 * time.Second
	begin := time.Now()
	for range 5 {
		harness.PublishConfirmed(t, ch, "later", "", amqp.Publishing{
			DeliveryMode: amqp.Persistent,
			Headers:      amqp.Table{"x-delay": delay.Milliseconds()},
		})
	}
	for _, node := range a.Cluster.Nodes {
		node.Kill()
		node.Removed = node != n
	}
	if time.Since(begin) > delay/2 {
		t.Skip("the machine is too slow to stop the node before the messages are due")
	}

	due := time.Now().Add(delay)
	wait.For(wait.Within(t, offsetsPatience), "the messages are due", func() bool { return time.Now().After(due) })
	if out, code := harness.Command(t, offsetsPatience, "recover", "--data", n.Dir, "--force-new-cluster", "--yes"); code != 0 {
		t.Fatalf("recover: got exit code %d, want 0: %s", code, out)
	}
	a.Must(n.Run(), "start the recovered node")
	harness.Must(t, checkOffset(t.Context(), kafkaAdmin(t, n), "jobs", 1))

	// An ordinary start lowers nothing.
	commitOffset(t, n, "jobs", 100)
	n.Kill()
	a.Must(n.Run(), "restart the node")
	harness.Must(t, checkOffset(t.Context(), kafkaAdmin(t, n), "jobs", 100))
}

// A data group is recovered while the tenant's home group, which has the offsets, still lacks its quorum. Before the home
// group follows, new records pass the committed offset, and the recovered group's node crashes.
func TestGroupSkipsNoRecordAfterAForcedQuorum(t *testing.T) {
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 5})
	patient := wait.Within(t, offsetsPatience)

	var status harness.Status
	wait.For(patient, "each node has three replicas, and the catalog five voters", func() bool {
		var err error
		status, err = a.Cluster.Nodes[0].Status()
		return err == nil && len(status.Groups) == 6 && len(status.Groups[0].Voters) == 5 &&
			!slices.ContainsFunc(status.Nodes, func(n harness.StatusNode) bool { return len(n.Replicas) != 4 })
	})
	a.WaitHealthy()

	const home = 1
	var group uint32
	var lost []*harness.Node
	var survivor *harness.Node
	for _, g := range status.Groups[home+1:] {
		group = g.Group
		lost = nil
		for _, name := range g.Voters {
			id, _ := strconv.Atoi(name)
			if len(lost) < 2 && slices.Contains(status.Groups[home].Voters, name) {
				lost = append(lost, a.Cluster.Nodes[id-1])
			} else {
				survivor = a.Cluster.Nodes[id-1]
			}
		}
		if len(lost) == 2 {
			break
		}
	}
	if len(lost) != 2 {
		t.Fatalf("no group of %+v shares two nodes with the home group", status.Groups)
	}

	ch := clustertest.OpenAMQP(t, survivor, false).Channel
	_, err := ch.QueueDeclare("jobs", true, false, false, false, amqp.Table{"x-data-group": int32(group)})
	a.Must(err, "declare a queue")
	clustertest.PublishBody(t, survivor, "before", "jobs")
	commitOffset(t, survivor, "jobs", 3)
	epoch := firstRecord(t, survivor, kgo.NewOffset().AtStart()).LeaderEpoch
	a.Must(a.Cluster.SameChecksums(offsetsPatience), "wait for the followers")
	for _, n := range lost {
		n.Kill()
	}

	force := func(group uint32) {
		line := fmt.Sprintf("cluster force-quorum %d --accept-loss", group)
		wait.NoError(patient, line, func() error {
			if out, _ := clustertest.Command(t, survivor, line); !strings.Contains(out, "continues from node") {
				return fmt.Errorf("got %q, want a recovered group", out)
			}
			return nil
		})
	}
	force(group)
	clustertest.PublishBody(t, survivor, "after", "jobs", "jobs", "jobs")
	survivor.Kill()
	a.Must(survivor.Run(), "restart the survivor")
	force(home)

	admin := kafkaAdmin(t, survivor)
	wait.NoError(patient, "the group continues at the first new record", func() error {
		return checkOffset(t.Context(), admin, "jobs", 1)
	})
	if got := firstRecord(t, survivor, kgo.NewOffset().At(3).WithEpoch(epoch)); got.Offset != 1 {
		t.Errorf("the next offset of a consumer that has kept its position: got %d, want 1", got.Offset)
	}
}
