package operations

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ledger"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// wantEven waits until a cluster is at rest, and checks that no node has more than a percentage of any kind of load.
func wantEven(t *testing.T, g *ledger.Growth, most int) {
	t.Helper()
	begun := time.Now()
	loads := g.AwaitRest()
	shares := ledger.LargestShares(loads)
	t.Logf("%d nodes with the data groups %v are at rest after %v; the busiest has the percentages %v",
		len(loads), clustertest.DataGroups(t, g.Cluster.Nodes), time.Since(begun).Round(time.Second), shares)
	for kind, share := range shares {
		if share > most {
			t.Errorf("one of %d nodes has %d %% of the %s, want at most %d %%; loads: %+v", len(loads), share, kind, most, loads)
		}
	}
}

// One filled node grows to three and six and shrinks to three. Its clients see no error, loss or repeat,
// and each time the nodes end up with about equal loads.
func TestFilledNodeGrowsAndShrinks(t *testing.T) {
	clustertest.RequireNemeses(t)
	g := ledger.StartGrowth(t, ledger.FullNode)

	a := &clustertest.Fixture{T: t, Cluster: g.Cluster}
	g.Resize(3)
	wantEven(t, g, 50)

	acrossNodes := a.StartLedger(nil)
	g.Resize(6)
	wantEven(t, g, 25)

	g.Resize(3)
	wantEven(t, g, 50)
	a.CheckLedger(g.Ledger)
	a.CheckLedger(acrossNodes)
	g.Check(g.Cluster.Nodes[1])
}

// New nodes take over queues, partitions and sessions once balancing is resumed. Pinned queues stay together.
func TestAddedNodesTakeOverLoad(t *testing.T) {
	slow.Skip(t)
	g := ledger.StartGrowth(t, ledger.Fill{Queues: 18, Sessions: 240, Messages: 2, Size: 100})

	a, first := &clustertest.Fixture{T: t, Cluster: g.Cluster}, g.Cluster.Nodes[0]
	harness.Must(t, first.Put("/api/policies/%2F/together", `{"pattern": "^by-policy", "definition": {"data-group": 1}}`))
	home := amqp.Table{"x-data-group": int32(harness.HomeGroup)}
	pinned := map[string]amqp.Table{"by-policy-1": nil, "by-policy-2": nil, "by-argument-1": home, "by-argument-2": home}
	ch := clustertest.OpenAMQP(t, first, false).Channel
	for name, arguments := range pinned {
		_, err := ch.QueueDeclare(name, true, false, false, false, arguments)
		harness.Must(t, err)
	}

	clustertest.WantCommand(t, first, "cluster rebalance --pause", 0, "paused")
	g.Resize(3)
	a.WaitHealthy()
	wait.Equal(wait.Within(t, clustertest.RecoveryTimeout), "the plan is known", 0, func() int {
		_, code := clustertest.Command(t, first, "cluster rebalance --dry-run")
		return code
	})
	clustertest.WantCommand(t, first, "cluster rebalance --dry-run", 0, "split data group 4 off data group 1")
	if groups := clustertest.DataGroups(t, g.Cluster.Nodes); len(groups) != 3 {
		t.Errorf("data groups while balancing is paused = %v, want one for each node", groups)
	}

	clustertest.WantCommand(t, first, "cluster rebalance --resume", 0, "resumed")
	wantEven(t, g, 50)
	for name := range pinned {
		if group := a.QueueGroup(name); group != harness.HomeGroup {
			t.Errorf("the pinned queue %s is in data group %d, want %d", name, group, harness.HomeGroup)
		}
	}

	a.CheckLedger(g.Ledger)
	g.Check(g.Cluster.Nodes[1])
}

// Balancing that has begun goes on when a pause of all nodes causes elections.
func TestBalancingOutlastsElections(t *testing.T) {
	clustertest.RequireNemeses(t)
	g := ledger.StartGrowth(t, ledger.Fill{Queues: 60, Sessions: 240, Messages: 2, Size: 100})
	g.Resize(2)
	wait.Contains(t, "the status", `"step":`, func() string {
		return g.Cluster.Nodes[0].API().Must(t, "GET", "/api/cluster", nil)
	})

	for _, n := range g.Cluster.Nodes {
		harness.Must(t, n.Pause())
	}
	wakeup.Sleep(t.Context(), 2*time.Second) // longer than a lease
	for _, n := range g.Cluster.Nodes {
		harness.Must(t, n.Continue())
	}
	wantEven(t, g, 60)
}

// A listing that meets a split waits for it, and never shows a queue as empty.
func TestListingsHaveAllMessagesDuringSplits(t *testing.T) {
	slow.Skip(t)
	g := harness.StartCluster(t, harness.ClusterConfig{Nodes: 1, Growing: true})

	n, names := g.Nodes[0], []string{"a", "b", "c", "d"}
	ch := clustertest.OpenAMQP(t, n, false).Channel
	for _, name := range names {
		harness.Declare(t, ch, name)
	}
	clustertest.PublishBody(t, n, "x", names...)
	split := make(chan error, 1)
	go func() {
		var err error
		for _, name := range names[1:] {
			_, failed := n.Isolate(name)
			err = errors.Join(err, failed)
		}
		split <- err
	}()

	for len(split) == 0 {
		var queues []struct {
			Name, State string
			Messages    int
		}

		begun := time.Now()
		harness.Must(t, n.Get("/api/queues", &queues))
		for _, q := range queues {
			if q.Messages != 1 && (q.State != "down" || time.Since(begun) < time.Second) {
				t.Fatalf("after %v a listing has %+v, want one message", time.Since(begun), q)
			}
		}
	}
	harness.Must(t, <-split)
}

// A data group is deleted on all nodes some time after its last queue, and stays deleted.
func TestEmptyDataGroupIsDeleted(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3})

	first := a.Cluster.Nodes[0]
	ch := clustertest.OpenAMQP(t, first, false).Channel
	harness.Declare(t, ch, "hot")
	clustertest.PublishBody(t, first, "x", "hot")
	clustertest.WantCommand(t, first, "cluster isolate hot", 0, "alone")

	group, err := first.QueueGroup("hot")
	harness.Must(t, err)
	pinned := amqp.Table{"x-data-group": int32(group)}
	if _, err := clustertest.OpenAMQP(t, first, false).Channel.QueueDeclare("pinned", true,
		false, false, false, pinned); !clustertest.Answered(err, amqp.PreconditionFailed) {
		t.Errorf("declare in the group of an isolated queue: got %v, want 406", err)
	}

	_, err = ch.QueueDelete("hot", false, false, false)
	harness.Must(t, err)
	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "no node has the group's directory", func() bool {
		return !slices.ContainsFunc(a.Cluster.Nodes, func(n *harness.Node) bool {
			_, err := os.Stat(filepath.Join(n.Dir, fmt.Sprint("group-", group)))
			return err == nil
		}) && !slices.Contains(clustertest.DataGroups(t, a.Cluster.Nodes), group)
	})

	for _, n := range a.Cluster.Nodes {
		n.Kill()
		harness.Must(t, n.Run())
	}

	a.WaitHealthy()
	if groups := clustertest.DataGroups(t, a.Cluster.Nodes); !slices.Equal(groups, []uint32{1, 2, 3}) {
		t.Errorf("data groups after restarts = %v, want 1, 2 and 3", groups)
	}
	if queues := a.DeclareSpread(first, "q", 6); len(queues) != 3 {
		t.Errorf("new queues by data group = %v, want them in three", queues)
	}

	if _, err := clustertest.OpenAMQP(t, first, false).Channel.QueueDeclare("pinned", true, false, false, false, pinned); err != nil {
		t.Errorf("declare in a deleted group: got %v, want success", err)
	}
}
