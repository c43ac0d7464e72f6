package tiered

import (
	"path/filepath"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/s3server"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// A segment of large batches keeps them in links to files of the write-ahead log. Its object and
// its copy in a backup must have the whole content, and eviction must remove the links.
func TestLinkedSegmentIsUploadedBackedUpAndEvicted(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	const n = 80 * perMiB
	s3 := s3server.Start(t)
	args := append(s3.Args(), "--tiered-storage-enabled")
	b := harness.Start(t, args...)
	links := func() int {
		names, err := filepath.Glob(filepath.Join(b.Dir, "group-1/segments/*.seg.?"))
		harness.Must(t, err)
		return len(names)
	}

	declareStream(t, b.Addresses, "history")
	newProducer(t, b.Addresses, "history").write(t, n)
	wait.Above(wait.Within(t, patience), "the upload of a segment", 0, func() float64 {
		return metric(t, b.Addresses, "remote_bytes")
	})

	if links() == 0 {
		t.Skip("the log was written too slowly for a segment to link it")
	}
	archive := filepath.Join(t.TempDir(), "backup.tar")
	harness.ExpectOutput(t, 0, cli(b.Addresses, "backup", "--file", archive, "--rate", "0"))

	b.Kill()
	b.AddArgs("--tiered-storage-local-retention", "0s")
	b.Run()
	awaitEvicted(t, b.Addresses, 64)
	wait.Equal(wait.Within(t, patience), "the removal of the links", 0, func() int { return links() })
	replayKafka(t, b.Addresses, "history", n)
	b.Kill()

	s3.Stop()
	restored := filepath.Join(t.TempDir(), "data")
	harness.ExpectOutput(t, 0, []string{"restore", "--from", archive, "--data", restored})
	replayAMQP(t, harness.Start(t, "--data", restored).Addresses, "history", n)
}
