// Package differential runs seeded random sequences of AMQP operations against
// Trivium and RabbitMQ, and of Kafka requests against Trivium and Apache Kafka
// (kafka_*.go), and compares what the clients see. Run it with
// `make test-differential`; docs/internals/testing.md lists the settings. The sequences
// of crossing_test.go add MQTT, AMQP 1.0 and restarts.
//
// To cover a new feature, add a row to operations (operations.go) or to settings
// (generator.go). An intended difference is excluded in exclusions.go and listed
// in docs/reference/amqp.md or, if it is a corner case, in docs/internals/testing.md.
package differential

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// A pace sets the timing of one run of a sequence. A sequence consists of bursts
// of steps separated by idle periods. A burst is shorter than the TTL and an idle
// period is longer, so no step observes a message close to its expiry.
type pace struct {
	ttl   time.Duration // of all messages and queues that are meant to expire
	pause time.Duration // after each step, for effects that have no reply
}

func (p pace) maxBurst() time.Duration { return p.ttl * 9 / 10 }
func (p pace) idle() time.Duration     { return p.ttl * 3 / 2 }

// paces are tried in order. A seed fails only if it fails at all of them.
var paces = []pace{
	{5 * time.Second, 15 * time.Millisecond},
	{10 * time.Second, 100 * time.Millisecond},
	{20 * time.Second, 300 * time.Millisecond},
}

// active limits the sequences that are not idle, so that their bursts stay short.
var active = make(chan struct{}, 10)

var errTooSlow = errors.New("inconclusive: the steps since the last idle period took almost as long as the TTL")

// compare runs the sequence of a seed on both brokers in lockstep. It returns the
// steps taken, with RabbitMQ's results, and an error for the first difference.
func compare(trivium, rabbitMQ harness.Addresses, seed uint64, p pace) (trace string, err error) {
	active <- struct{}{}
	defer func() { <-active }()
	prefix := harness.Name("diff") + "."
	got, err := dial(trivium, prefix)
	if err != nil {
		return "", fmt.Errorf("connect to Trivium: %w", err)
	}
	defer got.close()
	want, err := dial(rabbitMQ, prefix)
	if err != nil {
		return "", fmt.Errorf("connect to RabbitMQ: %w", err)
	}
	defer want.close()

	var reader *replayer
	if seed%4 != 0 { // the other sequences cover queues that nobody replays
		if reader, err = newReplayer(trivium, prefix); err != nil {
			return "", fmt.Errorf("connect to Trivium over Kafka: %w", err)
		}
		defer reader.client.Close()
	}

	var log strings.Builder
	var burstStart time.Time
	for i, s := range generate(seed, p, prefix) {
		fmt.Fprintf(&log, "\n%3d %s", i, strings.ReplaceAll(s.name, prefix, ""))
		if s.idle {
			<-active
			time.Sleep(p.idle())
			active <- struct{}{}
		}
		if s.idle || i == 0 {
			burstStart = time.Now()
		}
		result, err := compareAction(got, want, s.action)
		log.WriteString(" -> " + result)
		if err == nil && result != skipped {
			result, err = compareState(got, want, p)
			log.WriteString(" | " + result)
		}
		if err == nil && reader != nil {
			err = reader.replay()
		}
		if err != nil && time.Since(burstStart) > p.maxBurst() {
			err = errors.Join(errTooSlow, err)
		}
		if err != nil {
			return log.String(), fmt.Errorf("step %d: %w", i, err)
		}
	}
	return log.String(), nil
}

// compareAction runs an action on both clients concurrently.
func compareAction(got, want *client, a action) (string, error) {
	result := make(chan string)
	go func() { result <- got.run(a) }()
	w := want.run(a)
	if g := <-result; g != w {
		return w, fmt.Errorf("results differ\n Trivium: %s\nRabbitMQ: %s", g, w)
	}
	return w, nil
}

// compareState waits until the queue depths and the deliveries to consumers agree.
// Both brokers process acks and dead letters asynchronously.
func compareState(got, want *client, p pace) (string, error) {
	deadline := time.Now().Add(p.ttl / 4)
	for {
		time.Sleep(p.pause)
		state, err := compareAction(got, want, (*client).state)
		if err == nil || time.Now().After(deadline) {
			got.events, want.events = nil, nil
			if want.ready == 0 { // not earlier: either broker may be empty for a moment
				got.lastRequeued, want.lastRequeued = 0, 0
			}
			return state, err
		}
	}
}
