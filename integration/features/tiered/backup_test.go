package tiered

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/s3server"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/objectstore"
)

func TestBackupsOutliveTheObjectsOfTheirCluster(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	const n = 4 * perMiB
	s3 := s3server.Start(t)
	b := harness.Start(t, append(evictAtOnce(s3), "--tiered-storage-delete-delay", "0s")...)
	declareStream(t, b.Addresses, "history")
	newProducer(t, b.Addresses, "history").write(t, n)
	awaitEvicted(t, b.Addresses, 2)

	archive := filepath.Join(t.TempDir(), "backup.tar")
	harness.ExpectOutput(t, 0, cli(b.Addresses, "backup", "--bucket", "--rate", "0"))
	harness.ExpectOutput(t, 0, cli(b.Addresses, "backup", "--file", archive, "--rate", "0"))

	key := segmentKeys(t, s3)[0]
	damage(t, s3, key)
	replayKafka(t, b.Addresses, "history", n) // needs the backup's copy

	_, ch := b.DialAMQP(t)
	_, err := ch.QueueDelete("history", false, false, false)
	harness.Must(t, err)
	wait.For(wait.Within(t, patience), "the deletion of the objects", func() bool {
		return !slices.Contains(segmentKeys(t, s3), key)
	})
	b.Kill()

	fromBucket := filepath.Join(t.TempDir(), "data")
	harness.ExpectOutput(t, 0, append([]string{"restore", "--backup", "latest", "--data", fromBucket}, s3.Args()...))
	source, _, _ := strings.Cut(key, "/")
	harness.Must(t, s3.Store().List(t.Context(), source, func(o objectstore.Info) error {
		return s3.Store().Delete(t.Context(), o.Key)
	}))
	restored := harness.Start(t, append(evictAtOnce(s3), "--data", fromBucket)...)
	replayKafka(t, restored.Addresses, "history", n)
	restored.Kill()

	s3.Stop()
	fromArchive := filepath.Join(t.TempDir(), "data")
	harness.ExpectOutput(t, 0, []string{"restore", "--from", archive, "--data", fromArchive})
	replayAMQP(t, harness.Start(t, "--data", fromArchive).Addresses, "history", n)
}
