package cluster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
)

const (
	restQueues, restTopics, restPartitions = 5000, 10, 100
	// restartTime is how long a node may take to be ready again.
	restartTime = 20 * time.Second
)

// A cluster with 5,000 queues and 1,000 partitions shares fsyncs and restarts quickly.
func TestManyQueuesShareFsyncsAndRestart(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := &clustertest.Fixture{T: t, Cluster: harness.StartCluster(t, harness.ClusterConfig{Nodes: 3}), Rand: rand.New(rand.NewPCG(6, 0))}
	a.WaitHealthy()
	begin := time.Now()
	declareMany(t, a.Cluster.Nodes)
	partitionMany(t, a.Cluster.Nodes)
	t.Logf("declared in %v", time.Since(begin).Round(time.Millisecond))

	leader := a.Leader()
	before := leader.Metric(t, "trivium_wal_syncs_total")
	publishMany(t, leader)
	made := leader.Metric(t, "trivium_wal_syncs_total") - before
	t.Logf("%.0f syncs for %d messages to as many queues", made, restQueues)
	if made > restQueues/5 {
		t.Error("fsyncs are not batched across queues")
	}

	a.WaitHealthy()
	for _, n := range []*harness.Node{a.Follower(), a.Leader()} {
		n.Kill()
		begin := time.Now()
		a.Must(n.Run(), "start node %d", n.ID)
		took := time.Since(begin)
		t.Logf("node %d is ready after %v", n.ID, took.Round(time.Millisecond))
		if took > restartTime {
			t.Errorf("restart took more than %v", restartTime)
		}
		a.WaitHealthy()
	}
}

func restQueue(i int) string { return fmt.Sprintf("rest-%04d", i) }

// declareMany declares the queues concurrently through all nodes.
func declareMany(t *testing.T, nodes []*harness.Node) {
	t.Helper()
	const clients = 15
	var all sync.WaitGroup
	for k := range clients {
		c := clustertest.OpenAMQP(t, nodes[k%len(nodes)], false)
		all.Go(func() {
			for i := k; i < restQueues; i += clients {
				if _, err := c.Channel.QueueDeclare(restQueue(i), true, false, false, false, nil); err != nil {
					t.Errorf("declare %d: %v", i, err)
					return
				}
			}
		})
	}
	all.Wait()
}

// partitionMany makes the topics.
func partitionMany(t *testing.T, nodes []*harness.Node) {
	t.Helper()
	c, err := clustertest.KafkaClient(nodes)
	harness.Must(t, err)
	defer c.Close()
	for i := range restTopics {
		_, err := kadm.NewClient(c).CreateTopic(t.Context(), restPartitions, 1, nil, fmt.Sprint("rest-topic-", i))
		harness.Must(t, err)
	}
}

// publishMany publishes a message to each queue, and waits for the confirms of all.
func publishMany(t *testing.T, n *harness.Node) {
	t.Helper()
	c := clustertest.OpenAMQP(t, n, true)

	var last []*amqp.DeferredConfirmation
	for i := range restQueues {
		d, err := c.Channel.PublishWithDeferredConfirm("", restQueue(i), true, false, amqp.Publishing{
			DeliveryMode: amqp.Persistent,
			Body:         []byte("x"),
		})
		harness.Must(t, err)
		last = append(last, d)
	}

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for i, d := range last {
		if ok, err := d.WaitContext(ctx); err != nil || !ok {
			t.Fatalf("message %d is not confirmed: %v", i, err)
		}
	}
}
