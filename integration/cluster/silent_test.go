package cluster

import (
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/harness"
)

// Messages in flight on an unresponsive node are redelivered after ten seconds.
func TestWhatASilentNodeHoldsComesAgain(t *testing.T) {
	full(t)
	a := newQuiet(t, harness.ClusterConfig{Nodes: 3})
	leader, silent := a.leader(), a.follower()
	consume := func(n *harness.Node) (*amqp.Channel, <-chan amqp.Delivery) {
		c, err := dialAMQP(n)
		harness.Must(t, err)
		t.Cleanup(c.close)
		harness.Declare(t, c.ch, "q")
		from, err := c.ch.Consume("q", "", false, false, false, false, nil)
		harness.Must(t, err)
		return c.ch, from
	}
	ch, first := consume(silent)
	harness.Must(t, ch.Publish("", "q", false, false, amqp.Publishing{Body: []byte("x")}))
	harness.Receive(t, first)
	harness.Must(t, silent.Pause())
	defer func() { a.must(silent.Continue(), "continue") }()
	_, second := consume(leader)
	select {
	case d := <-second:
		if !d.Redelivered {
			t.Error("redelivered flag is not set")
		}
	case <-time.After(grace - 3*time.Second):
		t.Error("message was not redelivered")
	}
}
