package problems

import (
	"flag"
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	"golang.org/x/sync/errgroup"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

var (
	queueCount   = flag.Int("queues", 0, "queues for TestCostInALargeCluster, which runs only with this flag")
	sessionCount = flag.Int("sessions", 0, "offline MQTT sessions for TestCostInALargeCluster")
)

// TestCostInALargeCluster logs how long the status and a scrape take on three nodes. Set TRIVIUM_BIN to
// measure another build.
func TestCostInALargeCluster(t *testing.T) {
	if *queueCount == 0 {
		t.Skip("it needs -queues")
	}
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})
	harness.Must(t, c.WaitHealthy(3*harness.Timeout))

	var work errgroup.Group
	work.SetLimit(32)
	for i := range *queueCount {
		work.Go(func() error {
			_, err := c.Nodes[i%3].API().Try(http.MethodPut, fmt.Sprint("queues/%2F/q", i), object{"durable": true})
			return err
		})
	}

	for i := range *sessionCount {
		work.Go(func() error { return leaveSession(c.Nodes[i%3].Addresses, fmt.Sprint("d", i)) })
	}
	harness.Must(t, work.Wait())

	// The pause is longer than a list is reused.
	const rounds, pause = 7, 6 * time.Second
	var status, scrape []time.Duration
	for range rounds {
		wakeup.Sleep(t.Context(), pause)
		begin := time.Now()
		run(t, c.Nodes[0].Addresses, "status")
		status = append(status, time.Since(begin))

		begin = time.Now()
		c.Nodes[1].Metrics(t)
		scrape = append(scrape, time.Since(begin))
	}

	slices.Sort(status)
	slices.Sort(scrape)
	t.Logf("status: median %v, longest %v; scrape: median %v, longest %v",
		status[rounds/2], status[rounds-1], scrape[rounds/2], scrape[rounds-1])
}

// leaveSession creates a persistent session with a subscription, and disconnects.
func leaveSession(at harness.Addresses, id string) error {
	client, _, err := at.OpenMQTT(id, func(o *mqtt.ClientOptions) { o.SetCleanSession(false) })
	if err != nil {
		return err
	}
	defer client.Disconnect(uint(harness.Timeout.Milliseconds()))

	token := client.Subscribe("commands/"+id, 1, nil)
	token.Wait()
	return token.Error()
}
