package differential

import (
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// TestCrossingsMatchRabbitMQ compares which MQTT sessions and AMQP queues receive which messages, across protocols and restarts.
// RabbitMQ takes long to start, so the sequences share their restarts: all take one round, and then the broker restarts.
func TestCrossingsMatchRabbitMQ(t *testing.T) {
	if *installation == "" {
		t.Skip("needs RabbitMQ; run make test-differential")
	}

	var want, byDefault, withQoS0 []*crossing
	var brokers sync.WaitGroup
	for name, run := range map[string]func(*testing.T){
		"RabbitMQ":   func(t *testing.T) { want = crossRabbitMQ(t) },
		"defaults":   func(t *testing.T) { byDefault = crossTrivium(t) },
		"queue_qos0": func(t *testing.T) { withQoS0 = crossTrivium(t, "--mqtt-queue-qos0") },
	} {
		brokers.Go(func() { t.Run(name, run) })
	}
	brokers.Wait()
	if want == nil || byDefault == nil || withQoS0 == nil {
		t.Fatal("not every broker has finished its sequences")
	}

	counts := map[verdict]int{}
	for i, w := range want {
		found := compareReceipts(byDefault[i], w, false, counts) + compareReceipts(withQoS0[i], w, true, counts)
		if found != "" {
			t.Errorf("seed %d:%s\nsteps:\n%s", w.seed, found, strings.Join(w.steps, "\n"))
		}
	}
	t.Logf("receipts: %v", counts)
	if counts[receivedOnBoth] == 0 {
		t.Error("got no message that was received on both brokers, want some to compare")
	}
}

func crossRabbitMQ(t *testing.T) []*crossing {
	node := harness.StartRabbitMQCluster(t, harness.RabbitMQConfig{Prefix: *installation, Nodes: 1, MQTT: true}).Nodes[0]
	return runCrossings(t, node.Addresses, func() {
		// Terminate would give up before RabbitMQ has closed a thousand queues.
		harness.Must(t, node.Signal(syscall.SIGTERM))
		<-node.Ended()
		harness.Must(t, node.Run())
	})
}

func crossTrivium(t *testing.T, args ...string) []*crossing {
	node := harness.StartAlone(t, args...)
	return runCrossings(t, node.Addresses, func() {
		if code := node.Stop(); code != 0 {
			t.Fatalf("exit code = %d, want 0", code)
		}
		node.Run()
	})
}

// runCrossings runs the sequences of all seeds on one broker.
func runCrossings(t *testing.T, at harness.Addresses, restart func()) (all []*crossing) {
	for i := range *seeds {
		all = append(all, newCrossing(t, *firstSeed+i))
	}

	for round := range crossingRounds {
		if round > 0 {
			restart()
		}

		connections := dialBackend(t, at)
		for _, c := range all {
			c.runRound(round, connections)
		}
	}
	return all
}

// A verdict is the result of comparing the brokers for one message and one receiver.
type verdict string

const (
	receivedOnBoth verdict = "received on both"
	onlyOnRabbitMQ verdict = "received only on RabbitMQ"
	onlyOnTrivium  verdict = "received only on Trivium"

	// The intended differences, which docs/reference/amqp.md lists.
	offlineQoS0    verdict = "QoS 0 not kept for an offline session"
	keptTransient  verdict = "transient message kept across a restart"
	keptNonDurable verdict = "non-durable queue kept across a restart"
)

// compareReceipts returns a line for each unintended difference between two runs of a sequence, and adds all verdicts to counts.
func compareReceipts(got, want *crossing, queuesQoS0 bool, counts map[verdict]int) string {
	var found strings.Builder
	for _, m := range want.messages {
		for _, name := range want.receivers() {
			r := receipt{receiver: name, body: m.body}
			round, onTrivium := got.receipts[r]
			_, onRabbitMQ := want.receipts[r]
			crossedRestart := round > m.round

			var v verdict
			switch {
			case !onTrivium && !onRabbitMQ:
				continue
			case onTrivium && onRabbitMQ:
				v = receivedOnBoth
			case onRabbitMQ && m.offlineQoS0[name] && !queuesQoS0:
				v = offlineQoS0
			case onRabbitMQ:
				v = onlyOnRabbitMQ
			case crossedRestart && name == nonDurableQueue:
				v = keptNonDurable
			case crossedRestart && !m.isPersistent && want.isDurable(name):
				v = keptTransient
			default:
				v = onlyOnTrivium
			}

			counts[v]++
			if v == onlyOnRabbitMQ || v == onlyOnTrivium {
				fmt.Fprintf(&found, "\n%s: %s (queue_qos0=%t): %s", name, v, queuesQoS0, m.body)
			}
		}
	}
	return found.String()
}
