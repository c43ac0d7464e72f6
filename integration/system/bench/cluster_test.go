package bench

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

const clusterTimeout = 2 * time.Minute

// BenchmarkSixNodes publishes to and consumes from one queue in each of six data groups, through
// a node that does not lead the group, as most clients of a large cluster do.
// It reports the largest share of the bytes written to disk and of the CPU time
// that one node has, and the cluster's CPU time per message.
func BenchmarkSixNodes(b *testing.B) {
	const nodes = 6
	c := harness.StartCluster(b, harness.ClusterConfig{Nodes: nodes, Guest: true})

	harness.Must(b, c.WaitHealthy(clusterTimeout))
	cpu, stored := make([]float64, nodes), make([]float64, nodes)
	var messages atomic.Int64
	for i, n := range c.Nodes {
		// Nodes that declare at the same time may choose the same group.
		harness.Must(b, n.Put(fmt.Sprint("/api/policies/%2F/q", i),
			fmt.Sprintf(`{"pattern":"^q%d$","definition":{"data-group":%d}}`, i, i+1)))
		cpu[i], stored[i] = -n.CPU().Seconds(), -float64(n.WrittenBytes())
	}

	for b.Loop() {
		var clients errgroup.Group
		for i := range nodes {
			leader, err := c.GroupLeader(uint32(i+1), clusterTimeout)
			harness.Must(b, err)
			n := c.Nodes[leader.ID%nodes]
			clients.Go(func() error {
				result, err := nodeTarget(n).tryRun(b, "amqp-confirm", "--name", fmt.Sprint("q", i), "--duration", "10s")
				if err != nil || result.Confirmed == 0 || result.Lost > 0 {
					return fmt.Errorf("load on node %d: %v: %+v", n.ID, err, result)
				}
				messages.Add(int64(result.Confirmed))
				return nil
			})
		}
		harness.Must(b, clients.Wait())
	}

	for i, n := range c.Nodes {
		cpu[i] += n.CPU().Seconds()
		stored[i] += float64(n.WrittenBytes())
	}

	const replicas = 3
	b.Logf("CPU seconds %.1f, bytes %.0f", cpu, stored)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(100*slices.Max(cpu)/sum(cpu), "max-%cpu")
	b.ReportMetric(100*slices.Max(stored)/(sum(stored)/replicas), "max-%data")
	b.ReportMetric(1e6*sum(cpu)/float64(messages.Load()), "cpu-µs/msg")
}

func sum(values []float64) (total float64) {
	for _, v := range values {
		total += v
	}
	return total
}
