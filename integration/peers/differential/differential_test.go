package differential

import (
	"flag"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

var (
	installation = flag.String("rabbitmq", "", "conda environment from which to start RabbitMQ")
	running      = flag.String("running", "",
		"AMQP and HTTP addresses of a running RabbitMQ to use instead, separated by a comma")
	firstSeed = flag.Uint64("first", 1, "first seed")
	seeds     = flag.Uint64("seeds", 300, "number of sequences")
	attempts  = flag.Int("attempts", len(paces), "runs of a differing sequence before it fails")
)

// startRabbitMQ returns the RabbitMQ that the flags select, or skips the test.
func startRabbitMQ(t *testing.T) (rabbitMQ harness.Addresses) {
	switch {
	case *running != "":
		rabbitMQ.AMQP, rabbitMQ.HTTP, _ = strings.Cut(*running, ",")
	case *installation != "":
		rabbitMQ = harness.StartRabbitMQ(t, *installation)
	default:
		t.Skip("needs RabbitMQ; run make test-differential")
	}
	return rabbitMQ
}

func TestSequencesMatchRabbitMQ(t *testing.T) {
	rabbitMQ, trivium := startRabbitMQ(t), harness.Start(t).Addresses

	var reruns atomic.Int64
	t.Cleanup(func() { t.Logf("%d reruns at a slower pace", reruns.Load()) })
	for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			for attempt := 1; ; attempt++ {
				trace, err := compare(trivium, rabbitMQ, seed, paces[min(attempt, len(paces))-1])
				if err == nil {
					return
				}
				if attempt >= *attempts {
					t.Fatalf("%v\nsteps, with RabbitMQ's results:%s", err, trace)
				}

				reruns.Add(1)
				t.Logf("rerunning at a slower pace: %v", err)
			}
		})
	}
}
