package compression

import (
	"path/filepath"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// fetch returns a function that receives the records of a topic, which must have a codec.
func fetch(t *testing.T, at harness.Addresses, topic string, count int, codec kgo.CompressionCodecType) func() []byte {
	t.Helper()
	records, err := harness.Records(t.Context(), at.DialKafka(t, kgo.ConsumeTopics(topic)), count)
	harness.Must(t, err)

	return func() []byte {
		r := records[0]
		records = records[1:]
		if got := kgo.CompressionCodecType(r.Attrs.CompressionType()); got != codec {
			t.Errorf("offset %d of %s has the codec %d, want %d", r.Offset, topic, got, codec)
		}
		return r.Value
	}
}

func TestToolsAndKafkaSeeTheOriginalMessages(t *testing.T) {
	t.Parallel()
	list := bodies()
	b := harness.Start(t)
	run := func(want string, args ...string) {
		t.Helper()
		harness.ExpectOutput(t, 0, append(args, "--url", "http://"+b.HTTP), want)
	}

	fill(t, b.Addresses, "orders", "quorum", list)
	fill(t, b.Addresses, "again", "quorum", nil)
	wantShrunk(t, b.Addresses, "log")

	// The size includes the headers of the records.
	wait.Value(t, "the size of the queue", func() int {
		return harness.Get[struct {
			Bytes int `json:"message_bytes"`
		}](t, b.API(), "queues/%2F/orders").Bytes
	}, func(size int) bool { return size >= totalSize(list) && size < totalSize(list)+500*len(list) })

	archive := filepath.Join(t.TempDir(), "backup.tar")
	for range 2 { // from the log, and then from the segment that the backup has flushed
		wantBodies(t, fetch(t, b.Addresses, "orders", len(list), kgo.CodecNone), list)
		run("dispatched", "queue", "search", "orders", "--text", `"event":"dispatched"`, "-o", "json")
		run("", "backup", "--file", archive, "--rate", "0")
		archive += "2"
	}

	run("replayed 8 messages", "queue", "replay", "orders", "again", "--since", "1h", "--yes")
	wantBodies(t, consumeAMQP(t, b.Addresses, "again", nil), list)

	restored := filepath.Join(t.TempDir(), "data")
	harness.ExpectOutput(t, 0, []string{"restore", "--from", archive[:len(archive)-1], "--data", restored})
	wantBodies(t, consumeAMQP(t, harness.Start(t, "--data", restored, "--storage-compression", "off").Addresses, "orders", nil), list)
}

func TestKafkaBatchGetsOnlyTheCodecThatItsTopicNames(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	list := bodies()[1:3]
	admin := kadm.NewClient(b.DialKafka(t))

	for _, test := range []struct {
		topicCodec string
		producer   kgo.CompressionCodec
		want       kgo.CompressionCodecType
	}{
		{"producer", kgo.NoCompression(), kgo.CodecNone},
		{"uncompressed", kgo.NoCompression(), kgo.CodecNone},
		{"gzip", kgo.NoCompression(), kgo.CodecGzip},
		{"snappy", kgo.NoCompression(), kgo.CodecSnappy},
		{"lz4", kgo.NoCompression(), kgo.CodecLz4},
		{"zstd", kgo.NoCompression(), kgo.CodecZstd},
		{"zstd", kgo.Lz4Compression(), kgo.CodecLz4},
	} {
		topic := harness.Name(test.topicCodec)
		_, err := admin.CreateTopic(t.Context(), 1, 1, map[string]*string{"compression.type": &test.topicCodec}, topic)
		harness.Must(t, err)

		producer := b.DialKafka(t, kgo.ProducerBatchCompression(test.producer))
		for _, body := range list {
			harness.Must(t, producer.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Value: body}).FirstErr())
		}
		wantBodies(t, fetch(t, b.Addresses, topic, len(list), test.want), list)
	}
}
