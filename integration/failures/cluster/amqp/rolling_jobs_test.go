package amqp

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// Workers with long jobs stay on one node while the others are restarted in turn, twice. No AMQP
// or MQTT job runs twice, and no publish is nacked.
func TestRollingRestartRepeatsNoJob(t *testing.T) {
	clustertest.RequireNemeses(t)
	harness.NeedPython(t, "celery")
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3})

	home := a.Cluster.Nodes[0]
	type workload struct {
		protocol string
		*clustertest.HoldingClient
		*clustertest.JobRuns
	}

	var workloads []workload
	for _, protocol := range []string{"AMQP", "MQTT", "Kafka"} {
		for range a.Cluster.Nodes { // consecutive queues are in different data groups
			w := workload{protocol, clustertest.NewHoldingClient(t, home, clustertest.QuorumQueue), &clustertest.JobRuns{}}
			clustertest.StartWorker(t, protocol, w.HoldingClient, w.JobRuns)
			workloads = append(workloads, w)
		}
	}
	celery := startCelery(t, home)

	published := 0
	publishFor := func(d time.Duration, until <-chan struct{}) {
		for end := time.Now().Add(d); ; wakeup.Sleep(t.Context(), 500*time.Millisecond) {
			for _, w := range workloads {
				w.Publish(strconv.Itoa(published))
			}
			published++
			select {
			case <-until:
				if time.Now().After(end) {
					return
				}
			default:
			}
		}
	}

	for _, n := range []*harness.Node{a.Cluster.Nodes[1], a.Cluster.Nodes[2], a.Cluster.Nodes[1], a.Cluster.Nodes[2]} {
		restarted := make(chan struct{})
		go func() {
			defer close(restarted)
			_, err := n.Stop()
			a.Must(err, "stop node %d", n.ID)
			a.Must(n.Run(), "start node %d", n.ID)
			a.WaitHealthy()
		}()
		publishFor(15*time.Second, restarted) // long enough for its leaderships to return
	}

	jobs, repeats := map[string]int{}, map[string]int{}
	defer func() { t.Logf("jobs: %v; repeated runs: %v", jobs, repeats) }()
	for _, w := range workloads {
		wait.For(wait.Within(t, 10*clustertest.JobTime), "the "+w.protocol+" worker has finished", func() bool {
			var q struct{ Messages int }
			started, _ := w.Totals()
			return started == published && home.Get("/api/queues/%2F/"+w.Queue, &q) == nil && q.Messages == 0
		})
		started, again := w.Totals()
		jobs[w.protocol] += started
		repeats[w.protocol] += again
	}

	t.Logf("Celery: %s", celery())
	if repeats["AMQP"]+repeats["MQTT"] > 0 {
		t.Errorf("repeated runs = %v, want none for AMQP and MQTT", repeats)
	}
}

// startCelery starts a worker that holds ETA tasks. finish lets it end, checks that each task ran
// once, and returns a summary.
func startCelery(t *testing.T, n *harness.Node) (finish func() string) {
	t.Helper()
	dir := t.TempDir()

	url := fmt.Sprintf("amqp://%s:%s@%s//", harness.ClusterUser, harness.ClusterPassword, n.AMQP)
	var out string
	var running sync.WaitGroup
	running.Go(func() {
		out = harness.Client(t, 10*time.Minute, harness.Python, "celery_restart.py", url, dir)
	})
	stop := func() {
		harness.Must(t, os.WriteFile(filepath.Join(dir, "stop"), nil, 0o600))
		running.Wait()
	}
	t.Cleanup(stop)

	wait.NoError(wait.Within(t, 2*time.Minute), "the Celery worker runs", func() error {
		_, err := os.Stat(filepath.Join(dir, "ready"))
		return err
	})

	return func() string {
		stop()
		lines := strings.Split(strings.TrimSpace(out), "\n") // the worker prints a banner
		return lines[len(lines)-1]
	}
}
