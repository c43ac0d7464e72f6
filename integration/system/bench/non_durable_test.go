package bench

import (
	"encoding/binary"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// BenchmarkNonDurableBacklog fills a non-durable and an exclusive queue of one node with 2 GiB
// each, and drains them. It fails if the peak resident memory reaches 400 MiB.
func BenchmarkNonDurableBacklog(b *testing.B) {
	const (
		size     = 16 << 10
		messages = (2 << 30) / size
		mark     = 400 << 20
	)

	node := harness.Start(b)
	_, ch := node.DialAMQP(b)

	harness.Must(b, ch.Confirm(false))
	harness.Must(b, ch.Qos(200, 0, false))
	queues := []string{"non-durable", "exclusive"}
	body := make([]byte, size)
	for _, queue := range queues {
		_, err := ch.QueueDeclare(queue, false, queue != "exclusive", queue == "exclusive", false, nil)
		harness.Must(b, err)
		var confirms []*amqp.DeferredConfirmation
		for i := range messages {
			binary.BigEndian.PutUint32(body, uint32(i))
			c, err := ch.PublishWithDeferredConfirm("", queue, false, false, amqp.Publishing{Body: body})
			harness.Must(b, err)
			confirms = append(confirms, c)
		}

		for i, c := range confirms {
			if !c.Wait() {
				b.Fatalf("message %d for the %s queue was nacked", i, queue)
			}
		}
	}

	_, filled, ok := node.Memory()
	if !ok {
		b.Skip("the operating system does not report resident memory")
	}
	for _, queue := range queues {
		from, err := ch.Consume(queue, "", false, false, false, false, nil)
		harness.Must(b, err)
		for i := range messages {
			d := harness.Receive(b, from)
			if got := binary.BigEndian.Uint32(d.Body); got != uint32(i) {
				b.Fatalf("delivery %d from the %s queue has the number %d", i, queue, got)
			}
			if i%64 == 63 {
				harness.Must(b, d.Ack(true))
			}
		}
	}

	_, peak, _ := node.Memory()
	b.ReportMetric(float64(filled>>20), "fill-peak-MiB")
	b.ReportMetric(float64(peak>>20), "peak-MiB")
	if peak >= mark {
		b.Errorf("peak resident memory = %d MiB, want less than %d", peak>>20, mark>>20)
	}
}
