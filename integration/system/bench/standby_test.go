package bench

import (
	"cmp"
	"math"
	"slices"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/cmd/trivium/bench"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

const (
	standbyRate  = 5000 // messages a second
	standbySize  = 1 << 10
	standbyTick  = 2 * time.Millisecond
	standbyDelay = 40 * time.Millisecond // in each direction
)

// BenchmarkStandby publishes JSON at a fixed rate, first without a standby and then with a distant one, and ends with a
// planned promotion. It needs root.
func BenchmarkStandby(b *testing.B) {
	for _, row := range []struct {
		title string
		nodes int
	}{{"One node", 1}, {"Three nodes", 3}} {
		if !selected(b, row.title) {
			continue
		}
		for range *runs {
			isolate(b, row.title, func(b *testing.B) { record(b, row.title, results.Trivium, measureStandby(b, row.nodes)) })
		}
	}
}

func measureStandby(b *testing.B, nodes int) results.Figures {
	c := harness.StartCluster(b, harness.ClusterConfig{Nodes: nodes, Growing: true, Network: true})
	harness.Must(b, c.WaitHealthy(recoveryLimit))
	ch := openJobs(b, c.Nodes[0])
	cpuWithout, _ := publishSteadily(b, c, ch)

	standby := c.NewStandby()
	for _, n := range c.Nodes {
		n.ExpectExit()
		c.Net.Both(n.ID, standby.ID, harness.Link{Delay: standbyDelay})
	}
	harness.Must(b, standby.Run())
	harness.Must(b, c.Nodes[0].WaitStandby(recoveryLimit))
	cpuWith, lags := publishSteadily(b, c, ch)

	began := time.Now()
	if out, code := harness.Command(b, recoveryLimit, "promote", "--data", standby.Dir); code != 0 {
		b.Fatalf("promote = %d, want 0:\n%s", code, out)
	}
	harness.PublishConfirmed(b, openJobs(b, standby), "", "jobs", amqp.Publishing{DeliveryMode: amqp.Persistent})

	return results.Figures{
		results.MedianLag:  lags.Median(),
		results.HighestLag: slices.Max(lags),
		results.Promotion:  time.Since(began).Seconds(),
		results.CPURatio:   float64(cpuWith) / float64(cpuWithout),
	}
}

func openJobs(b *testing.B, n *harness.Node) *amqp.Channel {
	ch := confirmingChannel(b, n.Addresses)
	_, err := ch.QueueDeclare("jobs", true, false, false, false, nil)
	harness.Must(b, err)
	return ch
}

// publishSteadily returns the CPU time of the cluster's nodes, and the standby's lag in seconds after each second.
func publishSteadily(b *testing.B, c *harness.Cluster, ch *amqp.Channel) (cpu time.Duration, lags results.Runs) {
	bodies := slices.Collect(slices.Chunk(bench.Orders(standbyRate*standbySize), standbySize))
	for _, n := range c.Nodes {
		cpu -= n.CPU()
	}

	for range int(math.Ceil(cmp.Or(*runSeconds, 10))) {
		publishForASecond(b, ch, bodies)
		lags = append(lags, float64(c.Nodes[0].Standby().Behind)/1000)
	}

	for _, n := range c.Nodes {
		cpu += n.CPU()
	}
	return cpu, lags
}

// publishForASecond spreads the bodies evenly over a second, and waits for the last confirm.
func publishForASecond(b *testing.B, ch *amqp.Channel, bodies [][]byte) {
	var last *amqp.DeferredConfirmation
	began, interval := time.Now(), time.Second/time.Duration(len(bodies))
	for i, body := range bodies {
		due := began.Add((time.Duration(i) * interval).Truncate(standbyTick))
		if early := time.Until(due); early > 0 {
			<-time.After(early)
		}

		var err error
		last, err = ch.PublishWithDeferredConfirm("", "jobs", false, false, amqp.Publishing{DeliveryMode: amqp.Persistent, Body: body})
		harness.Must(b, err)
	}
	if !last.Wait() {
		b.Fatal("the last message was not confirmed")
	}
}
