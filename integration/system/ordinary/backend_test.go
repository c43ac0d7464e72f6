package ordinary

import (
	"context"
	"net/url"
	"strconv"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// backend opens a channel in confirm mode at the last node.
func (in *installation) backend(t *testing.T) *amqp.Channel {
	t.Helper()
	address := url.URL{Scheme: "amqps", User: url.UserPassword("backend", password), Host: in.nodes[len(in.nodes)-1].secure.AMQP}
	conn, err := amqp.DialTLS(address.String(), in.tls.Clone())
	harness.Must(t, err)
	t.Cleanup(func() { _ = conn.Close() }) // a restart may have closed it

	ch, err := conn.Channel()
	harness.Must(t, err)
	harness.Must(t, ch.Confirm(false))
	return ch
}

func (in *installation) consume(t *testing.T, queue string, prefetch int) <-chan amqp.Delivery {
	t.Helper()
	ch := in.backend(t)
	harness.Must(t, ch.Qos(prefetch, 0, false))
	deliveries, err := ch.Consume(queue, "", false, false, false, false, nil)
	harness.Must(t, err)
	return deliveries
}

// drain acknowledges n messages of a queue.
func (in *installation) drain(t *testing.T, queue string, n int) {
	t.Helper()
	ch := in.backend(t)
	harness.Must(t, ch.Qos(10, 0, false))
	deliveries, err := ch.Consume(queue, "", false, false, false, false, nil)
	harness.Must(t, err)

	for range n {
		harness.Must(t, harness.Receive(t, deliveries).Ack(false))
	}
	harness.Must(t, ch.Close())
}

// workOnJobs lets ten jobs fail until they are dead-lettered. The last attempt of the first one
// hangs until the healthy jobs are done.
func (in *installation) workOnJobs(t *testing.T) {
	const failing, healthy, lastAttempt = 10, 100, 4
	publisher := in.backend(t)
	publish := func(body string, n int) {
		for i := range n {
			harness.PublishConfirmed(t, publisher, "", "jobs", amqp.Publishing{MessageId: strconv.Itoa(i), Body: []byte(body)})
		}
	}

	deliveries := in.consume(t, "jobs", 20)
	publish("fails", failing)

	attempts := make(map[string]int)
	for failures := 0; failures < failing*lastAttempt; failures++ {
		d := harness.Receive(t, deliveries)
		attempts[d.MessageId]++
		if d.MessageId == "0" && attempts["0"] == lastAttempt {
			publish("works", healthy)
			for range healthy {
				job := harness.Receive(t, deliveries)
				for string(job.Body) != "works" { // it was delivered before the last attempt
					failures++
					harness.Must(t, job.Reject(true))
					job = harness.Receive(t, deliveries)
				}
				harness.Must(t, job.Ack(false))
			}
		}
		harness.Must(t, d.Reject(true))
	}
	in.drain(t, "failed", failing)
}

// receiveBurst sends a queue ten times its length limit, which its consumer has room for.
func (in *installation) receiveBurst(t *testing.T) {
	const burst = 100
	deliveries := in.consume(t, "latest", 250)
	publisher := in.backend(t)
	harness.PublishConfirmed(t, publisher, "", "latest", amqp.Publishing{})
	harness.Must(t, harness.Receive(t, deliveries).Ack(false)) // its credit has reached the queue's leader

	for range burst {
		harness.Must(t, publisher.Publish("", "latest", false, false, amqp.Publishing{}))
	}
	for range burst {
		harness.Must(t, harness.Receive(t, deliveries).Ack(false))
	}
}

// broadcast sends size bytes to every device.
func (in *installation) broadcast(t *testing.T, size int) {
	harness.PublishConfirmed(t, in.backend(t), "amq.topic", "firmware", amqp.Publishing{Body: randomBytes(size)})
}

// dialAnalyst returns a Kafka consumer of the telemetry.
func (in *installation) dialAnalyst(t *testing.T, options ...kgo.Opt) *kgo.Client {
	reader, err := kgo.NewClient(append(options,
		kgo.SeedBrokers(in.nodes[0].secure.Kafka), kgo.DialTLSConfig(in.tls.Clone()),
		kgo.SASL(plain.Auth{User: "analyst", Pass: password}.AsMechanism()),
		kgo.ConsumeTopics("telemetry"),
	)...)
	harness.Must(t, err)
	t.Cleanup(reader.Close)
	return reader
}

// readTelemetry is a Kafka consumer that has fallen behind by the whole scenario.
func (in *installation) readTelemetry(t *testing.T, want int) {
	reader := in.dialAnalyst(t, kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	defer reader.Close()

	ctx, cancel := context.WithTimeout(t.Context(), harness.Timeout)
	defer cancel()
	if records, err := harness.Records(ctx, reader, want); err != nil || len(records) != want {
		t.Errorf("the Kafka reader got %d records and the error %v, want %d and none", len(records), err, want)
	}
}
