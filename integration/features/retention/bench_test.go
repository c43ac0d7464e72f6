package retention

import (
	"flag"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

var messages = flag.Int("messages", 10_000_000, "number of messages of BenchmarkStuckMessage")

// BenchmarkStuckMessage passes messages of 100 bytes through a queue with a size retention and a byte limit, with and
// without a stuck message. It logs the size of the segments and the lowest heap of each tenth of the run.
func BenchmarkStuckMessage(b *testing.B) {
	b.Run("free", func(b *testing.B) { passMessages(b, false) })
	b.Run("stuck", func(b *testing.B) { passMessages(b, true) })
}

func passMessages(b *testing.B, isStuck bool) {
	const window = 5000 // messages between the publisher and the consumer
	broker := harness.StartAlone(b)
	_, publisher := broker.DialAMQP(b)
	args := amqp.Table{"x-retention-bytes": 64 * mib, "x-max-length-bytes": 256 * mib}
	_, err := publisher.QueueDeclare("jobs", true, false, false, false, args)
	harness.Must(b, err)

	_, consumer := broker.DialAMQP(b)
	if isStuck {
		_, holder := broker.DialAMQP(b)
		harness.Must(b, holder.Confirm(false))
		harness.PublishConfirmed(b, holder, "", "jobs", amqp.Publishing{Body: stuckBody})
		if _, ok, err := holder.Get("jobs", false); !ok {
			b.Fatalf("got no message to hold: %v", err)
		}
	}
	harness.Must(b, consumer.Qos(window, 0, false))
	deliveries, err := consumer.Consume("jobs", "", false, false, false, false, nil)
	harness.Must(b, err)

	inFlight := make(chan struct{}, window)
	go func() {
		bodies := harness.Incompressible(mib + 100)
		for n := range *messages {
			inFlight <- struct{}{}
			p := amqp.Publishing{DeliveryMode: amqp.Persistent, Body: bodies[n*100%mib:][:100]}
			if publisher.Publish("", "jobs", false, false, p) != nil {
				return
			}
		}
	}()

	began, cpu := time.Now(), broker.CPU()
	var disk, heap []int64 // MiB
	var lowest int64
	for n := 1; n <= *messages; n++ {
		d := <-deliveries
		<-inFlight
		if n%100 == 0 {
			harness.Must(b, d.Ack(true))
		}
		if n%(*messages/200) == 0 {
			if now := int64(broker.Metric(b, "go_memstats_heap_alloc_bytes")) / mib; lowest == 0 || now < lowest {
				lowest = now
			}
		}
		if n%(*messages/10) == 0 {
			disk, heap = append(disk, segmentBytes(broker.Dir)/mib), append(heap, lowest)
			lowest = 0
		}
	}

	b.ReportMetric(float64(*messages)/time.Since(began).Seconds(), "msg/s")
	b.ReportMetric(float64(broker.CPU()-cpu)/float64(*messages), "cpu-ns/msg")
	b.Logf("segments in MiB: %v; lowest heap in MiB: %v", disk, heap)
}
