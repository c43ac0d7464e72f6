package bench

import (
	"fmt"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// BenchmarkIdleCluster reports the highest share of a core that a node uses without clients. The target
// is 5 %. The cost of a wakeup varies with the host, so this is not a test.
func BenchmarkIdleCluster(b *testing.B) {
	const settling, period = 5 * time.Second, 15 * time.Second
	for _, size := range []struct{ nodes, queues int }{{6, 0}, {3, 5000}} {
		b.Run(fmt.Sprintf("%d nodes, %d queues", size.nodes, size.queues), func(b *testing.B) {
			c := harness.StartCluster(b, harness.ClusterConfig{Nodes: size.nodes, Guest: true})
			harness.Must(b, c.WaitHealthy(clusterTimeout))
			var clients errgroup.Group
			for first, n := range c.Nodes {
				_, ch := n.DialAMQP(b)
				clients.Go(func() (err error) {
					for i := first; i < size.queues && err == nil; i += size.nodes {
						_, err = ch.QueueDeclare(fmt.Sprint("idle-", i), true, false, false, false, nil)
					}
					return err
				})
			}

			harness.Must(b, clients.Wait())
			<-time.After(settling)
			used := make([]time.Duration, size.nodes)
			for i, n := range c.Nodes {
				used[i] = n.CPU()
			}
			for b.Loop() {
				<-time.After(period)
			}
			var most time.Duration
			for i, n := range c.Nodes {
				most = max(most, n.CPU()-used[i])
			}
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(100*most.Seconds()/b.Elapsed().Seconds(), "%core")
		})
	}
}
