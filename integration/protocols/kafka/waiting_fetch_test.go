package kafka

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

func largeFetch(topic string, minBytes int32, wait time.Duration) *kmsg.FetchRequest {
	const size = 10_000_000
	return &kmsg.FetchRequest{
		Version:       4,
		MinBytes:      minBytes,
		MaxBytes:      size,
		MaxWaitMillis: int32(wait.Milliseconds()),
		Topics: []kmsg.FetchRequestTopic{{
			Topic:      topic,
			Partitions: []kmsg.FetchRequestTopicPartition{{PartitionMaxBytes: size}},
		}},
	}
}

// kafka-go sends a fetch for each partition, and its users often ask for at least 10 kB and at most 10 MB.
func TestConsumersThatWaitForMinBytesDoNotShrinkOtherFetches(t *testing.T) {
	slow.Skip(t)
	const waiting, batches, batchBytes = 48, 100, 16_000
	b := harness.Start(t)
	_, err := admin(t, b.Addresses).CreateTopics(t.Context(), 1, 1, nil, "history", "quiet")
	must(t, err)

	reader := dialRaw(t, b.Kafka)
	reader.produce("quiet", 0, makeBatch(1, "x"))
	for range waiting {
		dialRaw(t, b.Kafka).send(largeFetch("quiet", 10_000, time.Minute))
	}
	for range batches { // the others begin to wait meanwhile
		reader.produce("history", 0, makeBatch(1, strings.Repeat("x", batchBytes)))
	}

	resp := reader.request(largeFetch("history", 1, 0)).(*kmsg.FetchResponse)

	if got := len(resp.Topics[0].Partitions[0].RecordBatches); got < batches*batchBytes {
		t.Errorf("a fetch beside %d waiting ones has %d bytes, want all of over %d", waiting, got, batches*batchBytes)
	}
}
