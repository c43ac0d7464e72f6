// Package bench checks the results that `trivium bench` reports, and holds the benchmarks that
// compare Trivium with its peers or with another build. `make bench` runs them; see integration/system/bench/run.
package bench

import (
	"strconv"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

// Each scenario reports in JSON that all requested messages were confirmed, without loss
// or duplicates. The number of messages overrides the duration.
func TestEveryScenario(t *testing.T) {
	slow.Skip(t)
	const messages = 20_000
	b := harness.Start(t)
	node := target{name: "Trivium", Addresses: b.Addresses, Process: &b.Process}
	for _, scenario := range []string{"amqp-confirm", "amqp-live", "mqtt-qos1", "kafka-produce", "kafka-consume", "mixed"} {
		t.Run(scenario, func(t *testing.T) {
			r := node.run(t, scenario, "--messages", strconv.Itoa(messages), "--duration", "1ms", "--publishers", "2",
				"--consumers", "2", "--queues", "3", "--name", "bench-"+scenario)
			if r.Published != messages || r.Confirmed != messages || r.Lost != 0 || r.Duplicates != 0 {
				t.Errorf("got %+v", r)
			}
			if scenario != "kafka-produce" && r.Received != messages {
				t.Errorf("received %d", r.Received)
			}
			if r.Rate <= 0 || r.P50 <= 0 || r.P99 < r.P50 {
				t.Errorf("figures make no sense: %+v", r)
			}
		})
	}
}
