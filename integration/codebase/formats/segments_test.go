package formats

import (
	"bytes"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/s3server"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/objectstore"
)

// Linked and remote segments need much data, so they have fixtures of their own. Bodies repeat one
// byte, which keeps the archives small.
const (
	largeBody      = 512 << 10
	linkedMessages = 136 // more than a file of the write-ahead log
	remoteMessages = 6

	uncompressed = "--storage-compression=off"
)

func largeMessage(i int) []byte { return bytes.Repeat([]byte{byte(i + 1)}, largeBody) }

func writeLarge(t *testing.T, b *harness.Broker, messages int) {
	q := (&clients{t, b.Addresses, checkpointed}).declare("large", amqp.Table{"x-queue-type": "stream"})
	for i := range messages {
		q.send("", q.name, amqp.Publishing{Body: largeMessage(i)})
	}
}

func checkLarge(t *testing.T, b *harness.Broker, messages int) {
	t.Helper()
	q := (&clients{t, b.Addresses, checkpointed}).queue("large")
	harness.Must(t, q.ch.Qos(messages, 0, false))
	deliveries, err := q.ch.Consume(q.name, "", false, false, false, false, amqp.Table{"x-stream-offset": "first"})
	harness.Must(t, err)

	for i := range messages {
		if d := harness.Receive(t, deliveries); !bytes.Equal(d.Body, largeMessage(i)) {
			t.Fatalf("message %d: got %d bytes that begin with %.4x, want %d times %x", i, len(d.Body), d.Body, largeBody, i+1)
		}
	}
	b.Kill()
}

func writeLinkedFixture(t *testing.T) {
	b := harness.Start(t, uncompressed)
	writeLarge(t, b, linkedMessages)
	backUp(t, b) // waits for the flush
	b.Kill()
	files := readTree(t, b.Dir)
	if !slices.ContainsFunc(slices.Collect(maps.Keys(files)), func(name string) bool {
		return strings.HasSuffix(name, ".seg.0")
	}) {
		t.Fatal("no segment is linked")
	}
	writeArchive(t, "linked", files)
}

func TestReadsStoredLinkedSegments(t *testing.T) {
	slow.Skip(t)
	for _, v := range Versions() {
		checkLarge(t, harness.Start(t, "--data", Unpack(t, v, "linked")), linkedMessages)
	}
}

func tieredArguments(s3 *s3server.Server) []string {
	return append(s3.Args(), "--tiered-storage-enabled", "--tiered-storage-local-retention", "0s", "--storage-flush-size", "1MiB")
}

// writeTieredFixture stores a directory whose segments are only in a bucket, and that bucket, which also has a backup.
func writeTieredFixture(t *testing.T) {
	s3 := s3server.Start(t)
	b := harness.Start(t, append(tieredArguments(s3), uncompressed)...)

	writeLarge(t, b, remoteMessages)
	wait.Above(wait.Within(t, 6*harness.Timeout), "a segment is only in the bucket", 0, func() int {
		summaries, _ := filepath.Glob(filepath.Join(b.Dir, "group-1", "segments", "*.runs"))
		return len(summaries)
	})
	harness.ExpectOutput(t, 0, []string{"backup", "--url", "http://" + b.HTTP, "--bucket", "--rate", "0"})

	b.Stop()
	writeArchive(t, "tiered", readTree(t, b.Dir))
	objects, store := map[string][]byte{}, s3.Store()
	harness.Must(t, store.List(t.Context(), "", func(o objectstore.Info) (err error) {
		objects[o.Key], err = objectstore.GetBytes(t.Context(), store, o.Key, o.Size)
		return err
	}))
	writeArchive(t, "bucket", objects)
}

func TestReadsStoredBucket(t *testing.T) {
	slow.Skip(t)
	for _, v := range Versions() {
		s3 := s3server.Start(t)
		store := s3.Store()
		for key, data := range Files(t, v, "bucket", "") {
			harness.Must(t, objectstore.PutBytes(t.Context(), store, key, data))
		}
		checkLarge(t, harness.Start(t, append(tieredArguments(s3), "--data", Unpack(t, v, "tiered"))...), remoteMessages)

		dir := t.TempDir()
		harness.ExpectOutput(t, 0, append([]string{"restore", "--backup", "latest", "--data", dir}, s3.Args()...))
		checkLarge(t, harness.Start(t, append(tieredArguments(s3), "--data", dir)...), remoteMessages)
	}
}
