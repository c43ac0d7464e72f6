package harness

import (
	"context"
	"os"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// TestFaultyBinary checks clock steps, fsync failures, and that confirmed messages
// survive a kill that discards unsynced writes.
func TestFaultyBinary(t *testing.T) {
	if os.Getenv("TEST_NEMESES") == "" {
		t.Skip("make test-cluster runs this: it builds another binary")
	}
	c := StartCluster(t, ClusterConfig{Nodes: 1, Faults: true, ClockSteps: true, LoseUnsynced: true})

	n := c.Nodes[0]
	ch := openOperator(t, n)
	Declare(t, ch, "q")
	PublishConfirmed(t, ch, "", "q", amqp.Publishing{Body: []byte("kept")})
	Must(t, n.StepClock(time.Hour))
	Must(t, n.StepClock(0))
	n.Kill()
	Must(t, n.Run())
	ch = openOperator(t, n)
	d, ok, err := ch.Get("q", true)

	if err != nil || !ok || string(d.Body) != "kept" {
		t.Fatalf("basic.get after kill = %q, %v, %v; want the confirmed message", d.Body, ok, err)
	}

	Must(t, n.InjectFault(Rule{Op: "sync", Name: "*.wal", Error: "EIO"}))
	ctx, cancel := context.WithTimeout(t.Context(), Timeout)
	defer cancel()
	if sent, err := ch.PublishWithDeferredConfirmWithContext(ctx, "", "q", false, false,
		amqp.Publishing{Body: []byte("lost")}); err == nil && sent.Wait() {
		t.Error("publish was confirmed although fsync fails")
	}

	n.Kill()
	Must(t, n.Run())
	ch = openOperator(t, n)
	for {
		d, ok, err := ch.Get("q", true)
		Must(t, err)
		if !ok {
			break
		}
		if string(d.Body) == "lost" {
			t.Error("unsynced message survived the kill")
		}
	}
}

func openOperator(t *testing.T, n *Node) *amqp.Channel {
	t.Helper()
	conn, err := amqp.Dial("amqp://" + ClusterUser + ":" + ClusterPassword + "@" + n.AMQP + "/")
	Must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	ch, err := conn.Channel()
	Must(t, err)
	Must(t, ch.Confirm(false))
	return ch
}
