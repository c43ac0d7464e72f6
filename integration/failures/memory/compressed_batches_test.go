package memory

import (
	"crypto/rand"
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func TestQueuesKeepNoDecompressedBatchAfterTheirReaderHasLeft(t *testing.T) {
	slow.Skip(t)
	b := harness.StartAlone(t, "--memory-limit", "1GiB")
	_, ch := b.DialAMQP(t)
	producer := b.DialKafka(t, kgo.ManualFlushing(), kgo.ProducerBatchCompression(kgo.GzipCompression()),
		kgo.ProducerBatchMaxBytes(40<<20))

	for i := range 8 {
		queue := fmt.Sprint("q", i)
		harness.Declare(t, ch, queue)
		for range 60 { // 100 kB that expand to 30 MB
			value := make([]byte, 501_000)
			_, _ = rand.Read(value[:1000])
			producer.Produce(t.Context(), &kgo.Record{Topic: queue, Value: value}, nil)
		}
		harness.Must(t, producer.Flush(t.Context()))

		if _, ok, err := ch.Get(queue, true); err != nil || !ok {
			t.Fatalf("basic.get from %s: got no message, error %v; want one", queue, err)
		}
	}

	wait.NoError(t, "the heap is small", func() error {
		if live, _ := liveHeap(t, b.Addresses); live >= 100<<20 {
			return fmt.Errorf("got %d MiB of live heap, want less than 100", live>>20)
		}
		return nil
	})
}
