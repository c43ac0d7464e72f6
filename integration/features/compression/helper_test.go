// Package compression checks that no client can tell how a message was compressed, or from which replica it was read.
package compression

import (
	"bytes"
	"math/rand/v2"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/cmd/trivium/bench"
	"github.com/trivium-mq/trivium/integration/support/harness"
)

// bodies returns JSON and random bytes, from below the smallest pack to above a chunk.
func bodies() [][]byte {
	orders := bench.Orders(3 << 20)
	random := make([]byte, 600<<10)
	_, _ = rand.NewChaCha8([32]byte{}).Read(random) // never fails
	return [][]byte{
		orders[:100],
		orders[100 : 5<<10],
		orders[5<<10 : 300<<10],
		orders,
		random[:20<<10],
		orders[:3<<10],
		random,
		orders[:200],
	}
}

func totalSize(bodies [][]byte) (size int) {
	for _, body := range bodies {
		size += len(body)
	}
	return size
}

// fill declares a queue of a type, and publishes bodies to it.
func fill(t *testing.T, at harness.Addresses, queue, queueType string, bodies [][]byte) {
	t.Helper()
	conn, ch := at.DialAMQP(t)
	defer conn.Close()

	_, err := ch.QueueDeclare(queue, true, false, false, false, amqp.Table{"x-queue-type": queueType})
	harness.Must(t, err)
	harness.Must(t, ch.Confirm(false))
	for _, body := range bodies {
		harness.PublishConfirmed(t, ch, "", queue, amqp.Publishing{Body: body, DeliveryMode: amqp.Persistent})
	}
}

// consumeAMQP returns a function that receives and acknowledges the next message of a queue.
func consumeAMQP(t *testing.T, at harness.Addresses, queue string, arguments amqp.Table) func() []byte {
	t.Helper()
	_, ch := at.DialAMQP(t)
	harness.Must(t, ch.Qos(100, 0, false))
	deliveries, err := ch.Consume(queue, "", false, false, false, false, arguments)
	harness.Must(t, err)

	return func() []byte {
		d := harness.Receive(t, deliveries)
		if d.Redelivered {
			t.Errorf("a message of %d bytes is marked as redelivered", len(d.Body))
		}
		harness.Must(t, d.Ack(false))
		return d.Body
	}
}

func wantBodies(t *testing.T, next func() []byte, bodies [][]byte) {
	t.Helper()
	for i, want := range bodies {
		if got := next(); !bytes.Equal(got, want) {
			t.Fatalf("message %d: got %d bytes that begin with %.20q, want the %d that were published", i, len(got), got, len(want))
		}
	}
}

// wantShrunk checks that a node has compressed the bytes of a path, although some of them are random.
func wantShrunk(t *testing.T, at harness.Addresses, path string) {
	t.Helper()
	before := at.Metric(t, `trivium_compression_input_bytes_total{path="`+path+`"}`)
	after := at.Metric(t, `trivium_compression_output_bytes_total{path="`+path+`"}`)
	if before == 0 || after > 0.7*before {
		t.Errorf("%.0f bytes have become %.0f on the path %q, want 0.7 of them at most", before, after, path)
	}
}
