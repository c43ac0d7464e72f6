package operations

import (
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// firewall forwards connections to a cluster port, and drops their bytes while it is closed.
type firewall struct {
	address string
	closed  atomic.Bool
}

func newFirewall(t *testing.T, target string) *firewall {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	harness.Must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	f := &firewall{address: l.Addr().String()}
	go func() {
		for {
			near, err := l.Accept()
			if err != nil {
				return
			}
			far, err := net.Dial("tcp", target)
			if err != nil {
				_ = near.Close()
				continue
			}

			go f.forward(far, near)
			go f.forward(near, far)
		}
	}()
	return f
}

// forward copies bytes until either connection fails, and then closes both.
func (f *firewall) forward(to, from net.Conn) {
	defer to.Close()
	defer from.Close()
	for b := make([]byte, 32<<10); ; {
		n, err := from.Read(b)
		if err == nil && !f.closed.Load() {
			_, err = to.Write(b[:n])
		}
		if err != nil {
			return
		}
	}
}

// awaitMetrics waits until a node exports all the given samples.
func awaitMetrics(t *testing.T, n *harness.Node, samples ...string) {
	t.Helper()
	for _, sample := range samples {
		wait.Contains(wait.Within(t, clustertest.RecoveryTimeout), "the metric "+sample, "\n"+sample+"\n", func() string {
			return n.Metrics(t)
		})
	}
}

// A node whose cluster port is closed still sends heartbeats, but stores nothing. The metrics, the
// quorum check and drain must not count it.
func TestClosedClusterPortIsReported(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})
	first, closed, third := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	wall := newFirewall(t, closed.Peers)
	_, err := closed.Stop()
	harness.Must(t, err)
	closed.Args = []string{"--advertise", wall.address}
	harness.Must(t, closed.Run())
	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	const check = "/api/health/checks/node-is-quorum-critical"

	wait.NoError(wait.Within(t, clustertest.RecoveryTimeout), "the quorum check succeeds", func() error { return third.Get(check, nil) })
	awaitMetrics(t, first, "trivium_ready 1", `trivium_cluster_members{state="missing"} 0`,
		`trivium_raft_voters_lagging{data_group="1"} 0`)

	wall.closed.Store(true)
	awaitMetrics(t, first, `trivium_cluster_members{state="missing"} 1`,
		`trivium_raft_voters_lagging{data_group="1"} 1`, `trivium_raft_quorum{data_group="1"} 1`)

	for _, n := range []*harness.Node{first, third} {
		if err := n.Get(check, nil); err == nil || !strings.Contains(err.Error(), "503") ||
			!strings.Contains(err.Error(), "data group 1 has") {
			t.Errorf("quorum check on node %d: got %v, want 503 that names data group 1", n.ID, err)
		}
	}

	// Node 2 reaches the others, and learns from the leaders that it lags.
	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "the quorum check fails on node 2", func() bool {
		err := closed.Get(check, nil)
		return err != nil && strings.Contains(err.Error(), "503")
	})
	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "node 2 has given up the catalog", func() bool {
		s, err := first.Status()
		return err == nil && (s.Groups[0].Leader == "1" || s.Groups[0].Leader == "3")
	})
	if out, code := clustertest.Command(t, first, "cluster drain 3 --wait"); code != 1 ||
		!strings.Contains(out, "the catalog would lose its quorum without node 3") {
		t.Errorf("cluster drain 3: got exit code %d and %q, want a refusal that names the catalog", code, out)
	}
	if out, code := clustertest.Command(t, first, "cluster drain 3 --force"); code != 0 {
		t.Errorf("cluster drain 3 --force: got exit code %d and %q, want 0", code, out)
	}

	closed.Kill()
	third.Kill()
	awaitMetrics(t, first, "trivium_ready 0", `trivium_raft_quorum{data_group="0"} 0`, `trivium_raft_quorum{data_group="1"} 0`)
}

// The catalog leader fails during a removal. The command either succeeds or says that the removal
// continues, and then it is visible until it ends.
func TestRemovalSurvivesTheCatalogLeader(t *testing.T) {
	clustertest.RequireNemeses(t)
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 4})

	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	leader, asked, gone := c.Nodes[0], c.Nodes[1], c.Nodes[3]
	harness.Must(t, leader.LeadGroup(harness.CatalogGroup))
	var out string
	exit := make(chan int, 1)
	go func() {
		var code int
		out, code = clustertest.Command(t, asked, "cluster remove 4")
		exit <- code
	}()

	removing := func() bool {
		s, err := asked.Status()
		return err == nil && slices.ContainsFunc(s.Nodes, func(n harness.StatusNode) bool { return n.Removal != nil })
	}

	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "the removal has started", func() bool { return removing() || len(exit) > 0 })
	leader.Kill()
	if code := <-exit; code != 0 {
		if !strings.Contains(out, "continues") && !strings.Contains(out, "may still complete") {
			t.Fatalf("cluster remove 4: got exit code %d and %q, want success or a message that the removal continues", code, out)
		}
		if status, _ := clustertest.Command(t, asked, "cluster status"); !strings.Contains(status, "node 4 is being removed") {
			t.Errorf("cluster status does not show the removal:\n%s", status)
		}
	}

	harness.Must(t, leader.Run())
	gone.Removed = true
	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
}
