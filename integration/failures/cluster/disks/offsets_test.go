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
}
