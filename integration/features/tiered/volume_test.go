package tiered

import (
	"context"
	"flag"
	"fmt"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/s3server"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

var size = flag.Int("size", 0, "MiB that TestHistoryLargerThanTheVolume writes; 0 skips it")

// minVolume is the smallest volume for a node, in MiB.
const minVolume = 256

func mountVolume(t *testing.T, mib int) string {
	t.Helper()
	dir := t.TempDir()
	harness.MountVolume(t, dir, fmt.Sprintf("%dm", mib))
	return dir
}

// TestHistoryLargerThanTheVolume writes five times the size of each node's volume, with default
// settings, while leaders are killed and the store fails. It needs root.
func TestHistoryLargerThanTheVolume(t *testing.T) {
	if *size == 0 {
		t.Skip("run make test-tiered")
	}
	volume := max(*size/5, minVolume)
	total := *size * perMiB
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			s3 := s3server.Start(t)
			config := harness.ClusterConfig{
				Nodes:      nodes,
				Guest:      true,
				DataGroups: 1,
				Args:       append(s3.Args(), "--tiered-storage-enabled"),
			}

			for range nodes {
				config.Dirs = append(config.Dirs, mountVolume(t, volume))
			}
			c := harness.StartCluster(t, config)
			harness.Must(t, c.WaitHealthy(patience))
			at := c.Nodes[0].Addresses
			declareStream(t, at, "history")
			p := newProducer(t, at, "history")
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			began := time.Now()
			go p.send(ctx, total)
			for i := 1; i <= 3; i++ {
				p.await(t, total*i/6)
				killLeader(t, c)
			}

			p.await(t, total*4/6)
			s3.Stop()
			wait.Equal(wait.Within(t, patience), "the metric of the outage", 0, func() float64 {
				return metric(t, at, "store_up")
			})
			wait.For(wait.Within(t, 5*patience), "the disk alarm or the last message", func() bool {
				return p.acked.Load() == int64(total) || at.MetricOrZero(t, "trivium_alarm") > 0
			})

			t.Logf("the producer reached %d MiB during the outage", p.acked.Load()/perMiB)
			s3.Start()
			p.await(t, total)
			t.Logf("wrote %d MiB through %d MiB in %v", *size, volume, time.Since(began).Round(time.Second))

			began = time.Now()
			replayKafka(t, at, "history", total)
			t.Logf("Kafka replayed it in %v", time.Since(began).Round(time.Second))
			killLeader(t, c)
			began = time.Now()
			replayAMQP(t, at, "history", total)
			t.Logf("AMQP replayed it in %v", time.Since(began).Round(time.Second))
			for _, n := range c.Nodes {
				if discards := n.Discards(t); len(discards) > 0 {
					t.Errorf("node %d discarded %v, want nothing", n.ID, discards)
				}
			}
		})
	}
}
