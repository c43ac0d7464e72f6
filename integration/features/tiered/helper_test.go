// Package tiered tests tiered storage against a real S3 server.
package tiered

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/s3server"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/objectstore"
)

const (
	messageSize = 16 << 10
	perMiB      = 1 << 20 / messageSize
	// patience is how long a test waits for progress.
	patience = 2 * time.Minute
)

var noise = func() []byte {
	b := make([]byte, 2*messageSize)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b) // never fails
	return b
}()

// message returns the body of message n.
func message(n int) []byte {
	return append(binary.BigEndian.AppendUint64(make([]byte, 0, messageSize), uint64(n)),
		noise[n%messageSize:][:messageSize-8]...)
}

func checkMessage(t testing.TB, reader string, n int, body []byte) {
	t.Helper()
	if len(body) != messageSize || binary.BigEndian.Uint64(body) != uint64(n) ||
		!bytes.Equal(body[8:], noise[n%messageSize:][:messageSize-8]) {
		t.Fatalf("%s: message %d has %d bytes and starts with %x, want the published body",
			reader, n, len(body), body[:min(8, len(body))])
	}
}

// evictAtOnce returns the flags for small segments that are evicted once they are uploaded.
func evictAtOnce(s3 *s3server.Server) []string {
	return append(s3.Args(), "--tiered-storage-enabled", "--tiered-storage-local-retention", "0s", "--storage-flush-size", "1MiB")
}

func declareStream(t testing.TB, at harness.Addresses, name string) {
	t.Helper()
	conn, ch := at.DialAMQP(t)
	_, err := ch.QueueDeclare(name, true, false, false, false, amqp.Table{"x-queue-type": "stream"})
	harness.Must(t, err)
	harness.Must(t, conn.Close())
}

// producer writes numbered messages with an idempotent Kafka client, which retries across failures.
type producer struct {
	client *kgo.Client
	topic  string
	sent   int
	acked  atomic.Int64
	failed atomic.Pointer[error]
}

func newProducer(t testing.TB, at harness.Addresses, topic string) *producer {
	client := at.DialKafka(t, harness.RetryRefusedDials(),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.UnknownTopicRetries(-1),
		kgo.ProducerBatchMaxBytes(256<<10), kgo.MaxBufferedRecords(4*perMiB), kgo.MetadataMinAge(100*time.Millisecond))
	return &producer{client: client, topic: topic}
}

// send queues n more messages. It blocks while the client's buffer is full.
func (p *producer) send(ctx context.Context, n int) {
	for range n {
		p.client.Produce(ctx, &kgo.Record{Topic: p.topic, Value: message(p.sent)}, func(_ *kgo.Record, err error) {
			if err != nil {
				p.failed.Store(&err)
			}
			p.acked.Add(1)
		})
		p.sent++
	}
}

// await waits until n messages are acknowledged.
func (p *producer) await(t testing.TB, n int) {
	t.Helper()
	for at := p.acked.Load(); at < int64(n); at = p.acked.Load() {
		wait.Above(wait.Within(t, patience), fmt.Sprintf("an acknowledgement after %d of %d", at, n), at, func() int64 {
			return p.acked.Load()
		})
	}
	if err := p.failed.Load(); err != nil {
		t.Fatalf("produce: %v", *err)
	}
}

// write sends n more messages and waits for all acknowledgements.
func (p *producer) write(t testing.TB, n int) {
	t.Helper()
	total := p.sent + n
	done := make(chan struct{})
	go func() {
		defer close(done)
		p.send(t.Context(), n)
	}()

	p.await(t, total)
	<-done
}

func consumeKafka(t testing.TB, at harness.Addresses, topic string) *kgo.Client {
	return at.DialKafka(t, kgo.ConsumeTopics(topic),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.FetchMaxWait(500*time.Millisecond))
}

// expectKafka checks that a client's next records are the messages from next to end.
func expectKafka(t testing.TB, client *kgo.Client, next, end int) {
	t.Helper()
	for next < end {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		fetches := client.PollRecords(ctx, end-next)
		cancel()
		if err := fetches.Err(); err != nil {
			t.Fatalf("fetch of message %d of %d: %v", next, end, err)
		}
		for r := range fetches.RecordsAll() {
			checkMessage(t, "Kafka", next, r.Value)
			next++
		}
	}
}

func replayKafka(t testing.TB, at harness.Addresses, topic string, n int) {
	t.Helper()
	client := consumeKafka(t, at, topic)
	defer client.Close()
	expectKafka(t, client, 0, n)
}

// consumeAMQP starts a consumer. from is an x-stream-offset, or nil.
func consumeAMQP(t testing.TB, ch *amqp.Channel, queue string, from any) <-chan amqp.Delivery {
	t.Helper()
	args := amqp.Table{}
	if from != nil {
		args["x-stream-offset"] = from
	}
	harness.Must(t, ch.Qos(256, 0, false))
	deliveries, err := ch.Consume(queue, "", false, false, false, false, args)
	harness.Must(t, err)
	return deliveries
}

// expectAMQP checks that the next deliveries are the messages from next to end, and acks them.
func expectAMQP(t testing.TB, deliveries <-chan amqp.Delivery, next, end int) {
	t.Helper()
	timeout := time.NewTimer(patience)
	defer timeout.Stop()

	for ; next < end; next++ {
		timeout.Reset(patience)
		select {
		case d := <-deliveries:
			checkMessage(t, "AMQP", next, d.Body)
			if next%64 == 0 || next == end-1 {
				harness.Must(t, d.Ack(true))
			}
		case <-timeout.C:
			t.Fatalf("AMQP: timed out waiting for message %d of %d", next, end)
		}
	}
}

func replayAMQP(t testing.TB, at harness.Addresses, stream string, n int) {
	t.Helper()
	conn, ch := at.DialAMQP(t)
	defer conn.Close()
	expectAMQP(t, consumeAMQP(t, ch, stream, "first"), 0, n)
}

// metric returns the sum of the series of a metric of tiered storage.
func metric(t testing.TB, at harness.Addresses, name string) float64 {
	t.Helper()
	return at.MetricOrZero(t, "trivium_tiered_storage_"+name)
}

// awaitEvicted waits until a node has at least the given MiB in the store, and no local segment.
func awaitEvicted(t testing.TB, at harness.Addresses, mib int) {
	t.Helper()
	wait.For(wait.Within(t, patience), fmt.Sprintf("%d MiB to be only in the object store", mib), func() bool {
		return metric(t, at, "remote_bytes") >= float64(mib<<20) && metric(t, at, "local_bytes") == 0
	})
}

// segmentKeys lists the objects of segments.
func segmentKeys(t testing.TB, s3 *s3server.Server) (keys []string) {
	t.Helper()
	harness.Must(t, s3.Store().List(t.Context(), "", func(o objectstore.Info) error {
		if strings.Contains(o.Key, "/segments/") {
			keys = append(keys, o.Key)
		}
		return nil
	}))
	return keys
}

// damage changes a byte in the middle of an object, and returns the previous content.
func damage(t testing.TB, s3 *s3server.Server, key string) (intact []byte) {
	t.Helper()
	intact, err := objectstore.GetBytes(t.Context(), s3.Store(), key, 1<<30)
	harness.Must(t, err)
	changed := bytes.Clone(intact)
	changed[len(changed)/2] ^= 1
	harness.Must(t, objectstore.PutBytes(t.Context(), s3.Store(), key, changed))
	return intact
}
