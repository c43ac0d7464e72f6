package standby

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

const (
	benchRate   = 5000 // messages a second
	benchTick   = 2 * time.Millisecond
	oneWayDelay = 40 * time.Millisecond
)

// BenchmarkStandby publishes messages of 1 KiB at a fixed rate, first without a standby and then with one at a round trip
// of 80 ms, and ends with a planned switch. An iteration is a second of each, so run it with -benchtime 15x. It needs root.
func BenchmarkStandby(b *testing.B) {
	for _, size := range []int{1, 3} {
		b.Run(fmt.Sprintf("nodes=%d", size), func(b *testing.B) {
			c := harness.StartCluster(b, harness.ClusterConfig{Nodes: size, Growing: true, Network: true})
			harness.Must(b, c.WaitHealthy(patience))
			ch := openJobs(b, c.Nodes[0])

			var without, with time.Duration
			for b.Loop() {
				cpu, _ := publishForASecond(b, c, ch)
				without += cpu
			}

			standby := c.NewStandby()
			for _, n := range c.Nodes {
				n.ExpectExit()
				c.Net.Both(n.ID, standby.ID, harness.Link{Delay: oneWayDelay})
			}
			harness.Must(b, standby.Run())
			harness.Must(b, c.Nodes[0].WaitStandby(patience))
			var lags []int64
			for range b.N {
				cpu, lag := publishForASecond(b, c, ch)
				with += cpu
				lags = append(lags, lag)
			}

			begun := time.Now()
			if out, code := harness.Command(b, patience, "promote", "--data", standby.Dir); code != 0 {
				b.Fatalf("promote = %d, want 0:\n%s", code, out)
			}
			harness.PublishConfirmed(b, openJobs(b, standby), "", "jobs", message(0, 0))

			slices.Sort(lags)
			b.ReportMetric(time.Since(begun).Seconds(), "s-to-first-confirm")
			b.ReportMetric(float64(lags[len(lags)/2]), "ms-median-lag")
			b.ReportMetric(float64(lags[len(lags)-1]), "ms-max-lag")
			b.ReportMetric(float64(with)/float64(without), "cpu-ratio")
		})
	}
}

func openJobs(b *testing.B, n *harness.Node) *amqp.Channel {
	conn, err := amqp.Dial("amqp://" + harness.ClusterUser + ":" + harness.ClusterPassword + "@" + n.AMQP)
	harness.Must(b, err)
	b.Cleanup(func() { _ = conn.Close() })
	ch, err := conn.Channel()
	harness.Must(b, err)
	_, err = ch.QueueDeclare("jobs", true, false, false, false, nil)
	harness.Must(b, errors.Join(err, ch.Confirm(false)))
	return ch
}

// publishForASecond returns the CPU time of the cluster's nodes, and the standby's lag at the end in milliseconds.
func publishForASecond(b *testing.B, c *harness.Cluster, ch *amqp.Channel) (cpu time.Duration, lag int64) {
	for _, n := range c.Nodes {
		cpu -= n.CPU()
	}

	var last *amqp.DeferredConfirmation
	job, begun := message(0, 1<<10), time.Now()
	for i := range time.Duration(benchRate) {
		if early := time.Until(begun.Add((i * time.Second / benchRate).Truncate(benchTick))); early > 0 {
			<-time.After(early)
		}
		var err error
		last, err = ch.PublishWithDeferredConfirm("", "jobs", false, false, job)
		harness.Must(b, err)
	}
	if !last.Wait() {
		b.Fatal("the last message was not confirmed")
	}

	for _, n := range c.Nodes {
		cpu += n.CPU()
	}
	return cpu, c.Nodes[0].Standby().Behind
}
