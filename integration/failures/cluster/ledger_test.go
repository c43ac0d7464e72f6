package cluster

import (
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ledger"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// pauseNodes stops nodes for a time, and waits until all flows have recovered.
func pauseNodes(a *clustertest.Fixture, l *ledger.Ledger, d time.Duration, nodes ...*harness.Node) {
	for _, n := range nodes {
		harness.Must(a.T, n.Pause())
	}
	wakeup.Sleep(a.T.Context(), d)
	for _, n := range nodes {
		harness.Must(a.T, n.Continue())
	}
	l.AwaitProgress()
}

// Pauses give no client an error or a repeated message. Nor does a crash, except for the clients of
// that node.
func TestLedgerOverPausesAndACrash(t *testing.T) {
	slow.Skip(t)
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3})

	victim := a.Cluster.Nodes[2]
	l := a.StartLedger(victim)
	pauseNodes(a, l, 3*time.Second, a.Cluster.Nodes[0])
	pauseNodes(a, l, 2*time.Second, a.Cluster.Nodes...)
	a.WaitHealthy()
	l.Lose(victim.Kill)
	a.CheckLedger(l)
}

func TestLedger(t *testing.T) {
	clustertest.RequireNemeses(t)
	config := harness.ClusterConfig{Nodes: 3}
	t.Run("pauses of one node", func(t *testing.T) {
		a := clustertest.NewIdleCluster(t, config)
		l := a.StartLedger(nil)
		for _, d := range []time.Duration{400 * time.Millisecond, 1200 * time.Millisecond, 3 * time.Second} {
			for _, n := range a.Cluster.Nodes {
				pauseNodes(a, l, d, n)
			}
		}
		a.CheckLedger(l)
	})

	t.Run("pauses of all nodes", func(t *testing.T) {
		a := clustertest.NewIdleCluster(t, config)
		l := a.StartLedger(nil)
		before := a.Terms()
		for _, d := range []time.Duration{time.Second, 2 * time.Second, 3 * time.Second} {
			pauseNodes(a, l, d, a.Cluster.Nodes...)
		}
		t.Logf("%d new terms", a.Terms()-before)
		a.CheckLedger(l)
	})

	for name, fail := range map[string]func(*harness.Node) error{
		"kill": func(n *harness.Node) error { n.Kill(); return nil },
		"stop": func(n *harness.Node) error { _, err := n.Stop(); return err },
		"hang": (*harness.Node).Pause,
	} {
		t.Run(name, func(t *testing.T) {
			a := clustertest.NewIdleCluster(t, config)
			victim := a.Cluster.Nodes[2]
			harness.Must(t, victim.Lead())
			l := a.StartLedger(victim)
			l.Lose(func() { harness.Must(t, fail(victim)) })
			a.CheckLedger(l)
		})
	}
}
