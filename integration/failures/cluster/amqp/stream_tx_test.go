package amqp

import (
	"strconv"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
)

// Streams and transactions work through a follower. After the leader is killed, stream
// consumers continue without a gap or a duplicate, and committed acks stay in effect.
func TestStreamsAndTransactionsSurviveFailover(t *testing.T) {
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1})
	leader := a.Leader()
	conn, err := amqp.Dial("amqp://" + harness.ClusterUser + ":" + harness.ClusterPassword + "@" + a.Follower().AMQP + "/")
	harness.Must(t, err)
	defer conn.Close()
	open := func() *amqp.Channel {
		ch, err := conn.Channel()
		harness.Must(t, err)
		return ch
	}

	ch, tx := open(), open()
	_, err = ch.QueueDeclare("events", true, false, false, false, amqp.Table{"x-queue-type": "stream"})
	harness.Must(t, err)
	harness.Declare(t, ch, "work")
	harness.Must(t, tx.Tx())
	commit := func(from, to int, queues ...string) {
		t.Helper()
		for i := from; i < to; i++ {
			for _, q := range queues {
				harness.Must(t, tx.Publish("", q, false, false, amqp.Publishing{Body: []byte(strconv.Itoa(i))}))
			}
		}
		harness.Must(t, tx.TxCommit())
	}

	consume := func(offset string) <-chan amqp.Delivery {
		deliveries, err := ch.Consume("events", "", false, false, false, false, amqp.Table{"x-stream-offset": offset})
		harness.Must(t, err)
		return deliveries
	}

	receive := func(what string, deliveries <-chan amqp.Delivery, from, to int) {
		t.Helper()
		for i := from; i < to; i++ {
			d := harness.Receive(t, deliveries)
			if string(d.Body) != strconv.Itoa(i) || d.Headers["x-stream-offset"] != int64(i) {
				t.Fatalf("%s: got message %s with headers %v, want offset %d", what, d.Body, d.Headers, i)
			}
			harness.Must(t, d.Ack(false))
		}
	}

	commit(0, 20, "events", "work")
	harness.Must(t, ch.Qos(3, 0, false))
	first, next := consume("first"), consume("next")
	receive("before failover", first, 0, 10)

	invalid := open()
	harness.Must(t, invalid.Tx())
	harness.Must(t, invalid.Publish("", "events", false, false, amqp.Publishing{}))
	harness.Must(t, invalid.Publish("missing", "events", false, false, amqp.Publishing{}))
	if e, ok := invalid.TxCommit().(*amqp.Error); !ok || e.Code != amqp.NotFound {
		t.Errorf("commit with a missing exchange = %v, want 404", e)
	}

	for range 5 {
		d, _, err := tx.Get("work", false)
		harness.Must(t, err)
		harness.Must(t, d.Ack(false))
	}
	harness.Must(t, tx.TxCommit())
	leader.Kill()
	a.WaitAvailable(a.Without(leader)...)

	commit(20, 25, "events")
	receive("from first", first, 10, 25)
	receive("from next", next, 20, 25)
	if d, _, err := ch.Get("work", true); err != nil || string(d.Body) != "5" {
		t.Errorf("first message after five committed acks = %q, %v; want 5", d.Body, err)
	}
}
