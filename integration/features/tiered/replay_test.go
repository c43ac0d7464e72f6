package tiered

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/s3server"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

func TestReplayReadsTheHistoryInTheBucket(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	const n = 4 * perMiB
	b := harness.Start(t, evictAtOnce(s3server.Start(t))...)
	declareStream(t, b.Addresses, "history")
	declareStream(t, b.Addresses, "filler") // so that the history is checkpointed
	newProducer(t, b.Addresses, "history").write(t, n)
	newProducer(t, b.Addresses, "filler").write(t, n)
	awaitEvicted(t, b.Addresses, 4)
	b.Kill() // which empties the caches
	b.Run()
	_, ch := b.DialAMQP(t)
	harness.Declare(t, ch, "again")

	output, code := harness.Command(t, patience, cli(b.Addresses, "queue", "replay", "history", "again", "--until", "0s")...)

	if want := fmt.Sprint("replayed ", n, " messages"); code != 0 || !strings.Contains(output, want) {
		t.Fatalf("got the exit code %d and %q, want %q", code, output, want)
	}
	expectAMQP(t, consumeAMQP(t, ch, "again", nil), 0, n)
}
