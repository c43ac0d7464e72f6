package disks

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

var smallSegments = []string{"--storage-flush-size", "1MiB"}

func orderTag(i int) []byte { return fmt.Appendf(nil, "<order %06d>", i) }

// fillOrders declares queues, and publishes the orders from..to-1 to each with confirms.
func fillOrders(t *testing.T, n *harness.Node, from, to, size int, queues ...string) {
	t.Helper()
	c := clustertest.OpenAMQP(t, n, true)
	for _, q := range queues {
		_, err := c.Channel.QueueDeclare(q, true, false, false, false, nil)
		harness.Must(t, err)
	}

	noise := clustertest.Bulk(0)
	for i := from; i < to; i++ {
		for j, q := range queues {
			at := (i*len(queues) + j) * 977 % (clustertest.BulkSize - size)
			m := amqp.Publishing{Body: slices.Concat([]byte(q), orderTag(i), noise[at:at+size]), DeliveryMode: amqp.Persistent}
			if i%10 == 9 {
				harness.PublishConfirmed(t, c.Channel, "", q, m)
			} else {
				harness.Must(t, c.Channel.Publish("", q, false, false, m))
			}
		}
	}
	c.Close()
}

// wantOrders consumes the queue orders, which must have the first count orders in order.
func wantOrders(t *testing.T, n *harness.Node, count int) {
	t.Helper()
	c := clustertest.OpenAMQP(t, n, false)
	harness.Must(t, c.Channel.Qos(200, 0, false))
	deliveries, err := c.Channel.Consume("orders", "", false, false, false, false, nil)
	harness.Must(t, err)

	for i := range count {
		select {
		case d := <-deliveries:
			if !bytes.Contains(d.Body, orderTag(i)) {
				t.Fatalf("got %.20q, want order %d", d.Body, i)
			}
			harness.Must(t, d.Ack(false))
		case <-time.After(clustertest.RecoveryTimeout):
			t.Fatalf("got %d of %d orders", i, count)
		}
	}
}

// findOrder returns the file of a node that has an order of the queue orders, and its position there.
func findOrder(t *testing.T, n *harness.Node, ending string, i int) (name string, at int64) {
	t.Helper()
	wait.For(t, "a file "+ending+" has the order", func() bool {
		for _, name = range clustertest.Files(t, n, ending) {
			b, _ := os.ReadFile(name) // it may be gone
			at = int64(bytes.Index(b, append([]byte("orders"), orderTag(i)...)))
			if at >= 0 {
				return true
			}
		}
		return false
	})
	return name, at
}

func stop(a *clustertest.Fixture, n *harness.Node) {
	a.T.Helper()
	_, err := n.Stop()
	harness.Must(a.T, err)
}

func TestCorruptSegmentThatThePeersHaveMergedLosesNothing(t *testing.T) {
	slow.Skip(t)
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Args: smallSegments})
	n, other := a.Cluster.Nodes[2], a.Cluster.Nodes[0]
	fillOrders(t, other, 0, 3000, 1000, "orders", "a", "b")
	name, at := findOrder(t, n, ".seg", 100)
	stop(a, n)
	harness.Must(t, clustertest.FlipAt(name, at+40))

	harness.Must(t, other.Delete("/api/queues/%2F/a"))
	harness.Must(t, other.Delete("/api/queues/%2F/b"))
	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "the peers have merged the segment", func() bool {
		return !slices.ContainsFunc(a.Without(n), func(peer *harness.Node) bool {
			_, err := os.Stat(strings.Replace(name, n.Dir, peer.Dir, 1))
			return err == nil
		})
	})

	harness.Must(t, n.Run())
	a.WaitHealthy()
	a.ServeFrom(n)
	wantOrders(t, n, 3000)
}

func TestLeaderWithACorruptLogGivesWay(t *testing.T) {
	slow.Skip(t)
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Args: []string{"--memory-cache", "8MiB"}})
	leader := a.Leader()
	other := a.Without(leader)[0]
	fillOrders(t, other, 0, 500, 1000, "orders")
	fillOrders(t, other, 500, 3000, 10000, "orders")

	leader.ExpectExit()
	name, at := findOrder(t, leader, ".wal", 100)
	harness.Must(t, clustertest.FlipAt(name, at+40))
	wantOrders(t, other, 3000)
}

func TestTruncatedLogDoesNotOutvoteAnIntactOne(t *testing.T) {
	slow.Skip(t)
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1})

	intact := a.Leader()
	truncated, behind := a.Without(intact)[0], a.Without(intact)[1]
	stop(a, behind)
	fillOrders(t, intact, 0, 100, 1000, "orders")
	intact.Kill()
	truncated.Kill()
	harness.Must(t, os.Truncate(findOrder(t, truncated, ".wal", 50)))

	started := make(chan error, 1)
	go func() { started <- a.Cluster.RunAll(truncated, behind) }()
	a.Hold(5 * time.Second) // they must not elect a leader
	harness.Must(t, intact.Run())
	harness.Must(t, <-started)
	wantOrders(t, intact, 100)
}

func TestCorruptWatermarksStopNoOtherNode(t *testing.T) {
	slow.Skip(t)
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3})
	n := a.Cluster.Nodes[0]
	stop(a, n)
	name := filepath.Join(n.Dir, "watermarks.json")
	b, err := os.ReadFile(name)
	harness.Must(t, err)
	harness.Must(t, os.WriteFile(name, bytes.ReplaceAll(b, []byte(`"term":`), []byte(`"term":9`)), 0o600))

	harness.Must(t, n.Run())
	a.Hold(5 * time.Second)
	a.WaitHealthy()
}

func TestReadErrorsDiscardNothing(t *testing.T) {
	clustertest.RequireNemeses(t)
	n := harness.StartCluster(t, harness.ClusterConfig{Nodes: 1, Faults: true, Args: smallSegments}).Nodes[0]
	fillOrders(t, n, 0, 10000, 1000, "orders")
	n.Kill()
	harness.Must(t, n.Run())

	harness.Must(t, n.InjectFault(harness.Rule{Op: "read", Name: "*.seg", Error: "EIO"}))
	defer time.AfterFunc(10*time.Second, func() { _ = n.ClearFaults() }).Stop()
	wantOrders(t, n, 10000)
}
