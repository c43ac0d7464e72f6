package operations

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/seeds"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/metasvc/controller"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// Each of three nodes leads some queues, and the loss of one node, even of the catalog leader,
// fails no publish to the queues that the others lead. `make bench ONLY=failures` measures the delay.
func TestKillFailsNoPublishToOtherQueues(t *testing.T) {
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3})
	victim := a.GroupLeader(harness.CatalogGroup)
	led := map[*harness.Node]string{}
	for group, names := range a.DeclareSpread(victim, "q", 6) {
		led[a.GroupLeader(group)] = names[0]
	}

	if len(led) != 3 {
		t.Fatalf("%d nodes lead a queue, want 3", len(led))
	}

	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var publishers sync.WaitGroup
	others := a.Without(victim)
	for i, n := range others {
		c, queue := clustertest.OpenAMQP(t, others[1-i], true), led[n] // through the other node
		publishers.Go(func() {
			var longest time.Duration
			for ; ctx.Err() == nil; wakeup.Sleep(ctx, 5*time.Millisecond) {
				begun := time.Now()
				confirm, err := c.Channel.PublishWithDeferredConfirm("", queue, true, false,
					amqp.Publishing{DeliveryMode: amqp.Persistent})
				if err != nil || !confirm.Wait() {
					t.Errorf("a publish to %s was not confirmed: %v", queue, err)
					return
				}
				longest = max(longest, time.Since(begun))
			}
			t.Logf("the slowest confirm on %s took %v", queue, longest)
		})
	}

	group := a.QueueGroup(led[victim])
	victim.Kill()
	leasesEnd := time.Now().Add(controller.DefaultLease)
	for _, id := range []uint32{harness.CatalogGroup, group} {
		_, err := a.Cluster.NextGroupLeader(id, victim, clustertest.RecoveryTimeout)
		a.Must(err, "elect a leader")
	}

	wakeup.Sleep(ctx, time.Until(leasesEnd)+time.Second) // those that the former catalog leader granted
	stop()
	publishers.Wait()
	harness.PublishConfirmed(
		t,
		clustertest.OpenAMQP(t, others[0], true).Channel,
		"",
		led[victim],
		amqp.Publishing{DeliveryMode: amqp.Persistent},
	)
}

// A cluster that grows from three to six nodes under load loses nothing, and afterwards no
// node stores more than 60 % of new data.
func TestGrowToSixNodes(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := clustertest.NewLoadedCluster(t, harness.ClusterConfig{Nodes: 3}, seeds.Draw(t))

	for range 3 {
		a.Inject(clustertest.Nemesis{Name: "add a node", Run: func(a *clustertest.Fixture) { a.Cluster.Add() }})
	}
	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "each node has three replicas and leads one group", func() bool {
		s, err := a.Cluster.Nodes[5].Status()
		leaders := map[string]bool{}
		for _, g := range s.Groups {
			leaders[g.Leader] = leaders[g.Leader] || g.Group != harness.CatalogGroup
		}
		return err == nil && len(s.Groups) == 7 && !slices.ContainsFunc(s.Nodes, func(n harness.StatusNode) bool {
			return len(n.Replicas) != 4 || !leaders[n.Name] // with the catalog
		})
	})
	a.Verify()

	// New queues fill the emptiest groups first, so take one from each group.
	queues := a.DeclareSpread(a.Cluster.Nodes[0], "new", 120)
	if len(queues) != 6 {
		t.Fatalf("new queues were placed on %d groups, want 6", len(queues))
	}

	const messages, size = 40, 100 << 10
	appended := func(n *harness.Node) float64 { return n.Metric(t, "trivium_wal_appended_bytes_total") }
	var before []float64
	for _, n := range a.Cluster.Nodes {
		before = append(before, appended(n))
	}
	c := clustertest.OpenAMQP(t, a.Cluster.Nodes[0], true)

	for _, names := range queues {
		for range messages {
			harness.PublishConfirmed(t, c.Channel, "", names[0], amqp.Publishing{
				DeliveryMode: amqp.Persistent,
				Body:         harness.Incompressible(size),
			})
		}
	}

	a.Must(a.Cluster.SameChecksums(clustertest.RecoveryTimeout), "wait for the followers")
	for i, n := range a.Cluster.Nodes {
		if share := (appended(n) - before[i]) / (6 * messages * size); share > 0.6 {
			t.Errorf("node %d stored %.0f %% of the new data, want at most 60 %%", n.ID, 100*share)
		}
	}
}

// The replicas of a dead node are replaced, after which the cluster survives the loss of
// another node with all messages.
func TestDeadNodeIsReplaced(t *testing.T) {
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 4, Args: []string{"--cluster-replace-after", "2s"}})
	queues := a.DeclareSpread(a.Cluster.Nodes[3], "q", 4)
	c := clustertest.OpenAMQP(t, a.Cluster.Nodes[3], true)
	for _, names := range queues {
		harness.PublishConfirmed(t, c.Channel, "", names[0], amqp.Publishing{DeliveryMode: amqp.Persistent})
	}
	dead := a.Cluster.Nodes[0]
	dead.Kill()

	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "every group has three voters without the dead node", func() bool {
		s, err := a.Cluster.Nodes[3].Status()
		return err == nil && !slices.ContainsFunc(s.Groups, func(g harness.StatusGroup) bool {
			return len(g.Voters) != 3 || slices.Contains(g.Voters, strconv.Itoa(dead.ID))
		})
	})

	a.Cluster.Nodes[1].Kill()
	a.WaitAvailable(a.Cluster.Nodes[3])
	for _, names := range queues {
		wait.For(wait.Within(t, clustertest.RecoveryTimeout), "the message of "+names[0]+" is still there", func() bool {
			q, err := clustertest.OpenAMQP(
				t,
				a.Cluster.Nodes[3],
				false,
			).Channel.QueueDeclarePassive(
				names[0],
				true,
				false,
				false,
				false,
				nil,
			)
			return err == nil && q.Messages == 1
		})
	}
}

// Replicas whose records are in segments move to new nodes, which keep all records after the
// original nodes have been removed.
func TestReplicasMoveWithSegments(t *testing.T) {
	a := clustertest.NewBulkCluster(t, behind)
	first := a.Cluster.Nodes[:3:3]
	wait.Above(wait.Within(t, clustertest.RecoveryTimeout), "records are flushed to segments", 0, func() int {
		return len(clustertest.Files(t, first[0], ".seg"))
	})

	for range first {
		a.Cluster.Add()
	}
	for _, n := range first {
		a.WaitHealthy()
		wait.For(wait.Within(t, 2*clustertest.RecoveryTimeout), fmt.Sprintf("node %d is removed", n.ID), func() bool {
			_ = a.Cluster.Nodes[5].RemoveNode(n) // it fails while the move takes long, and after it
			s, err := a.Cluster.Nodes[5].Status()
			return err == nil && !slices.ContainsFunc(s.Nodes, func(m harness.StatusNode) bool {
				return m.Name == strconv.Itoa(n.ID)
			})
		})

		n.Kill()
		n.Removed = true
	}

	a.WaitHealthy()
	clustertest.ReadBulk(t, a.Cluster.Nodes[5], behind)
	a.Must(a.Cluster.SameChecksums(clustertest.RecoveryTimeout), "compare the replicas")
}
