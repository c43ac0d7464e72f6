package operations

import (
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// A wiped bootstrap node does not create a second cluster, and can rejoin after being
// removed.
func TestWipedBootstrapNode(t *testing.T) {
	a := clustertest.NewBulkCluster(t, 20)
	n := a.Cluster.Nodes[0]
	n.Kill()
	n.Bootstrap = true
	harness.Must(t, os.RemoveAll(n.Dir))
	for range 2 {
		if err := n.Run(); err == nil || !strings.Contains(err.Error(), "is a member with another data directory") {
			t.Fatalf("wiped node was not refused: %v", err)
		}
	}

	harness.Must(t, a.Leader().RemoveNode(n))
	harness.Must(t, n.Run())
	a.WaitHealthy()
	clustertest.ReadBulk(t, n, 20)
}

// A new cluster tolerates a node failure as soon as three nodes are ready. A fourth node
// becomes ready although another one is down.
func TestReadyClusterSurvivesBootstrapNode(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})
	ready := func(n *harness.Node) {
		wait.NoError(wait.Within(t, clustertest.RecoveryTimeout), "the node is ready", func() error { return n.Get("/health/ready", nil) })
	}
	for _, n := range c.Nodes {
		ready(n)
	}
	c.Nodes[0].Kill()
	clustertest.Confirmed(t, c.Nodes[1:], time.Now())
	fourth := c.Add()
	ready(fourth)
	wait.NoError(wait.Within(t, clustertest.RecoveryTimeout), "/health says the same", func() error { return fourth.Get("/health", nil) })
}

// Two nodes that lost their disks wait while the survivor is stopped and recovered, as the recovery
// guide says, and then join it.
func TestEmptyNodesWaitForTheSurvivor(t *testing.T) {
	clustertest.RequireNemeses(t)
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})

	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	empty, survivor := c.Nodes[:2], c.Nodes[2]
	_, ch := survivor.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))
	harness.Declare(t, ch, "orders")
	harness.PublishConfirmed(t, ch, "", "orders", amqp.Publishing{Body: []byte("confirmed"), DeliveryMode: amqp.Persistent})
	harness.Must(t, c.SameChecksums(clustertest.RecoveryTimeout))
	for _, n := range empty {
		n.Kill()
		harness.Must(t, os.RemoveAll(n.Dir))
		n.Bootstrap = true
		n.Args = []string{"--join", strings.Join([]string{empty[0].Peers, empty[1].Peers, survivor.Peers}, ",")}
	}

	started := make(chan error, len(empty))
	for _, n := range empty {
		go func() { // like a supervisor, which restarts a node that was refused
			err := n.Run()
			for err != nil && strings.Contains(err.Error(), "is a member with another data directory") &&
				t.Context().Err() == nil {
				err = n.Run()
			}
			started <- err
		}()
	}

	for _, n := range empty {
		wait.For(wait.Within(t, clustertest.RecoveryTimeout), "the empty node has met the survivor", func() bool {
			log, _ := os.ReadFile(n.Logs) // it may not exist yet
			return strings.Contains(string(log), "has met a member") ||
				strings.Contains(string(log), "is a member with another data directory")
		})
	}

	_, err := survivor.Stop()
	harness.Must(t, err)
	select {
	case err := <-started:
		t.Fatalf("an empty node stopped waiting while the survivor was down; error: %v", err)
	case <-time.After(6 * time.Second): // twice as long as a first seed waits for the other seeds
	}

	if out, err := exec.Command(harness.Binary(t), "recover", "--data", survivor.Dir,
		"--force-new-cluster", "--yes").CombinedOutput(); err != nil {
		t.Fatalf("trivium recover: %v\n%s", err, out)
	}

	harness.Must(t, survivor.Run())
	for range empty {
		harness.Must(t, <-started)
	}
	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	_, ch = empty[0].DialAMQP(t)

	if d, ok, err := ch.Get("orders", true); err != nil || !ok || string(d.Body) != "confirmed" {
		t.Errorf("basic.get after the recovery: got %q, error %v; want the confirmed message", d.Body, err)
	}
}
