package cluster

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

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

var smallSegments = []string{"--storage-flush-size", "1MiB"}

func orderTag(i int) []byte { return fmt.Appendf(nil, "<order %06d>", i) }

// fillOrders declares queues, and publishes the orders from..to-1 to each with confirms.
func fillOrders(t *testing.T, n *harness.Node, from, to, size int, queues ...string) {
	t.Helper()
	c := openAMQP(t, n, true)
	for _, q := range queues {
		_, err := c.ch.QueueDeclare(q, true, false, false, false, nil)
		harness.Must(t, err)
	}

	noise := bulk(0)
	for i := from; i < to; i++ {
		for j, q := range queues {
			at := (i*len(queues) + j) * 977 % (bulkSize - size)
			m := amqp.Publishing{Body: slices.Concat([]byte(q), orderTag(i), noise[at:at+size]), DeliveryMode: amqp.Persistent}
			if i%10 == 9 {
				harness.PublishConfirmed(t, c.ch, "", q, m)
			} else {
				harness.Must(t, c.ch.Publish("", q, false, false, m))
			}
		}
	}
	c.close()
}

// wantOrders consumes the queue orders, which must have the first count orders in order.
func wantOrders(t *testing.T, n *harness.Node, count int) {
	t.Helper()
	c := openAMQP(t, n, false)
	harness.Must(t, c.ch.Qos(200, 0, false))
	deliveries, err := c.ch.Consume("orders", "", false, false, false, false, nil)
	harness.Must(t, err)

	for i := range count {
		select {
		case d := <-deliveries:
			if !bytes.Contains(d.Body, orderTag(i)) {
				t.Fatalf("got %.20q, want order %d", d.Body, i)
			}
			harness.Must(t, d.Ack(false))
		case <-time.After(recoveryTimeout):
			t.Fatalf("got %d of %d orders", i, count)
		}
	}
}

// findOrder returns the file of a node that has an order of the queue orders, and its position there.
func findOrder(t *testing.T, n *harness.Node, ending string, i int) (name string, at int64) {
	t.Helper()
	wait.For(t, "a file "+ending+" has the order", func() bool {
		for _, name = range files(t, n, ending) {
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

func (a *testCluster) stop(n *harness.Node) {
	a.t.Helper()
	_, err := n.Stop()
	harness.Must(a.t, err)
}

func TestCorruptSegmentThatThePeersHaveMergedLosesNothing(t *testing.T) {
	slow.Skip(t)
	a := newIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Args: smallSegments})
	n, other := a.c.Nodes[2], a.c.Nodes[0]
	fillOrders(t, other, 0, 3000, 1000, "orders", "a", "b")
	name, at := findOrder(t, n, ".seg", 100)
	a.stop(n)
	harness.Must(t, flipAt(name, at+40))

	harness.Must(t, other.Delete("/api/queues/%2F/a"))
	harness.Must(t, other.Delete("/api/queues/%2F/b"))
	wait.For(wait.Within(t, 2*recoveryTimeout), "the peers have merged the segment", func() bool {
		return !slices.ContainsFunc(a.without(n), func(peer *harness.Node) bool {
			_, err := os.Stat(strings.Replace(name, n.Dir, peer.Dir, 1))
			return err == nil
		})
	})

	harness.Must(t, n.Run())
	a.waitHealthy()
	a.serveFrom(n)
	wantOrders(t, n, 3000)
}

func TestLeaderWithACorruptLogGivesWay(t *testing.T) {
	slow.Skip(t)
	a := newIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Args: []string{"--memory-cache", "8MiB"}})
	leader := a.leader()
	other := a.without(leader)[0]
	fillOrders(t, other, 0, 500, 1000, "orders")
	fillOrders(t, other, 500, 3000, 10000, "orders")

	leader.ExpectExit()
	name, at := findOrder(t, leader, ".wal", 100)
	harness.Must(t, flipAt(name, at+40))
	wantOrders(t, other, 3000)
}

func TestTruncatedLogDoesNotOutvoteAnIntactOne(t *testing.T) {
	slow.Skip(t)
	a := newIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1})

	intact := a.leader()
	truncated, behind := a.without(intact)[0], a.without(intact)[1]
	a.stop(behind)
	fillOrders(t, intact, 0, 100, 1000, "orders")
	intact.Kill()
	truncated.Kill()
	harness.Must(t, os.Truncate(findOrder(t, truncated, ".wal", 50)))

	started := make(chan error, 1)
	go func() { started <- a.c.RunAll(truncated, behind) }()
	a.hold(5 * time.Second) // they must not elect a leader
	harness.Must(t, intact.Run())
	harness.Must(t, <-started)
	wantOrders(t, intact, 100)
}

func TestCorruptWatermarksStopNoOtherNode(t *testing.T) {
	slow.Skip(t)
	a := newIdleCluster(t, harness.ClusterConfig{Nodes: 3})
	n := a.c.Nodes[0]
	a.stop(n)
	name := filepath.Join(n.Dir, "watermarks.json")
	b, err := os.ReadFile(name)
	harness.Must(t, err)
	harness.Must(t, os.WriteFile(name, bytes.ReplaceAll(b, []byte(`"term":`), []byte(`"term":9`)), 0o600))

	harness.Must(t, n.Run())
	a.hold(5 * time.Second)
	a.waitHealthy()
}

func TestReadErrorsDiscardNothing(t *testing.T) {
	requireNemeses(t)
	n := harness.StartCluster(t, harness.ClusterConfig{Nodes: 1, Faults: true, Args: smallSegments}).Nodes[0]
	fillOrders(t, n, 0, 10000, 1000, "orders")
	n.Kill()
	harness.Must(t, n.Run())

	harness.Must(t, n.InjectFault(harness.Rule{Op: "read", Name: "*.seg", Error: "EIO"}))
	defer time.AfterFunc(10*time.Second, func() { _ = n.ClearFaults() }).Stop()
	wantOrders(t, n, 10000)
}
