package tiered

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/s3server"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// The messages of the other tests are random, so their segments have no compressed blocks.
func TestCompressedSegmentsSurviveKillsDamageAndRestore(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	const n, size = 800, 4 << 10
	body := func(i int) string { return strings.Repeat(fmt.Sprintf(`{"n":%010d}`, i), size/16) }
	s3 := s3server.Start(t)
	b := harness.Start(t, evictAtOnce(s3)...)
	declareStream(t, b.Addresses, "readings")

	for half := range 2 {
		_, ch := b.DialAMQP(t)
		harness.Must(t, ch.Confirm(false))
		for i := half * n / 2; i < (half+1)*n/2; i++ {
			harness.PublishConfirmed(t, ch, "", "readings", amqp.Publishing{Body: []byte(body(i))})
		}
		b.Kill()
		b.Run()
	}

	wait.For(wait.Within(t, patience), "two segments to be only in the object store", func() bool {
		return len(segmentKeys(t, s3)) >= 2 && metric(t, b.Addresses, "local_bytes") == 0
	})
	if got := metric(t, b.Addresses, "remote_bytes"); got == 0 || got > n*size/10 {
		t.Fatalf("the segments take %.0f bytes, want less than a tenth of the %d published", got, n*size)
	}

	replay := func(at harness.Addresses) {
		t.Helper()
		_, ch := at.DialAMQP(t)

		deliveries := consumeAMQP(t, ch, "readings", "first")
		for i := range n {
			select {
			case d := <-deliveries:
				if string(d.Body) != body(i) {
					t.Fatalf("message %d has %d bytes and starts with %.16s, want the published body", i, len(d.Body), d.Body)
				}
				harness.Must(t, d.Ack(false))
			case <-time.After(patience):
				t.Fatalf("timed out waiting for message %d of %d", i, n)
			}
		}
	}

	archive := filepath.Join(t.TempDir(), "backup.tar")
	harness.ExpectOutput(t, 0, cli(b.Addresses, "backup", "--bucket", "--rate", "0"))
	harness.ExpectOutput(t, 0, cli(b.Addresses, "backup", "--file", archive, "--rate", "0"))
	damage(t, s3, segmentKeys(t, s3)[0])
	b.Kill()
	b.Run()
	replay(b.Addresses) // needs the backup's copy
	b.Kill()

	restored := filepath.Join(t.TempDir(), "data")
	harness.ExpectOutput(t, 0, []string{"restore", "--from", archive, "--data", restored})
	replay(harness.Start(t, "--data", restored).Addresses)
}
