// Package bench checks the results that `trivium bench` reports, and holds the benchmarks that
// compare Trivium with its peers or with another build. `make bench` runs them; see integration/system/bench/run.
package bench

import (
	"fmt"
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
	scenarios := []string{"amqp-confirm", "amqp-live", "amqp10-batched", "mqtt-qos1", "kafka-produce", "kafka-consume", "mixed"}
	for _, scenario := range scenarios {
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

// Each subscriber of mqtt-live gets every message once, unless they share a subscription.
func TestLiveMQTTDeliversEveryMessage(t *testing.T) {
	const messages, consumers = 6000, 3
	node := brokerTarget("Trivium", harness.Start(t))
	for variant := range 12 {
		args := []string{"--messages", strconv.Itoa(messages), "--publishers", "2", "--consumers", strconv.Itoa(consumers), "--topics", "7",
			"--qos", strconv.Itoa(variant % 3), fmt.Sprint("--mqtt5=", variant/3%2 == 1), "--name", harness.Name("live")}
		want := uint64(messages * consumers)
		if variant >= 6 {
			args, want = append(args, "--shared"), messages
		}

		r := node.run(t, "mqtt-live", args...)

		if r.Confirmed != messages || r.Received != want || r.Lost != 0 || r.Duplicates != 0 {
			t.Errorf("%q: got %+v, want %d confirmed and %d received", args, r, messages, want)
		}
	}
}
