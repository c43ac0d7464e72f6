package crash

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// largeBody returns the 256 KiB of the message with the given number.
func largeBody(number int) []byte {
	body := make([]byte, 256<<10)
	_, _ = rand.NewChaCha8([32]byte{byte(number), byte(number >> 8)}).Read(body) // never fails
	return body
}

// Large messages are written only to the write-ahead log, and segments link its files. They must
// survive a kill during a flush, one after the log has dropped those files, and a restore.
func TestLargeMessagesSurviveKillsInLinkedSegments(t *testing.T) {
	slow.Skip(t)
	const perFlush = 260
	b := harness.Start(t)
	glob := func(pattern string) []string {
		names, err := filepath.Glob(filepath.Join(b.Dir, pattern))
		harness.Must(t, err)
		return names
	}

	published := 0
	publish := func(n int) {
		_, ch := b.DialAMQP(t)
		harness.Declare(t, ch, "large")
		harness.Must(t, ch.Confirm(false))
		var confirms []*amqp.DeferredConfirmation
		for range n {
			c, err := ch.PublishWithDeferredConfirm("", "large", false, false, amqp.Publishing{
				DeliveryMode: amqp.Persistent,
				Body:         largeBody(published),
			})
			harness.Must(t, err)
			confirms = append(confirms, c)
			published++
		}

		if i := slices.IndexFunc(confirms, func(c *amqp.DeferredConfirmation) bool { return !c.Wait() }); i >= 0 {
			t.Fatalf("publish %d of %d was not confirmed", i, n)
		}
	}

	firstFile := glob("wal/*.wal")[0]
	publish(perFlush)
	wait.Above(t, "a segment links a log file", 0, func() int { return len(glob("group-1/segments/*.seg.0")) })

	b.Kill()
	b.Run()
	wait.For(wait.Within(t, 2*time.Minute), "the log drops its first file", func() bool {
		if published < 8*perFlush {
			publish(perFlush / 4)
		}
		return !slices.Contains(glob("wal/*.wal"), firstFile)
	})

	b.Kill()
	b.Run()

	backup := filepath.Join(t.TempDir(), "backup")
	harness.Client(t, 2*time.Minute, harness.Binary(t), "backup", "--url", "http://"+b.HTTP, "--to", backup, "--rate", "0")
	wantLargeMessages(t, b, published)
	b.Kill()

	harness.Must(t, os.RemoveAll(b.Dir))
	harness.Client(t, 2*time.Minute, harness.Binary(t), "restore", "--from", backup, "--data", b.Dir)
	b.Run()
	wantLargeMessages(t, b, published)
}

func wantLargeMessages(t *testing.T, b *harness.Broker, published int) {
	t.Helper()
	_, ch := b.DialAMQP(t)

	harness.Must(t, ch.Qos(32, 0, false))
	deliveries, err := ch.Consume("large", "", false, false, false, false, nil)
	harness.Must(t, err)
	for i := range published {
		d := harness.Receive(t, deliveries)
		if !bytes.Equal(d.Body, largeBody(i)) {
			t.Fatalf("delivery %d of %d differs from the published message", i, published)
		}
		harness.Must(t, d.Ack(false))
	}
}
