package backup

import (
	"path/filepath"
	"regexp"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/s3server"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// tiered returns the flags of a node that keeps its segments only in the bucket.
func tiered(s3 *s3server.Server) []string {
	return append(s3.Args(), "--tiered-storage-enabled", "--tiered-storage-local-retention", "0s")
}

var (
	hasRemoteBytes = regexp.MustCompile(`(?m)^trivium_tiered_storage_remote_bytes\S* [1-9]`)
	hasLocalBytes  = regexp.MustCompile(`(?m)^trivium_tiered_storage_local_bytes\S* [1-9]`)
)

// awaitEvicted waits until a node's segments are only in the bucket.
func awaitEvicted(t *testing.T, at harness.Addresses) {
	t.Helper()
	wait.For(wait.Within(t, 6*harness.Timeout), "the segments are only in the bucket", func() bool {
		metrics := at.Metrics(t)
		return hasRemoteBytes.MatchString(metrics) && !hasLocalBytes.MatchString(metrics)
	})
}

func TestRemoteSegmentsOfAnArchiveAreRestoredToTheBucket(t *testing.T) {
	t.Parallel()
	s3 := s3server.Start(t)
	b := harness.Start(t, tiered(s3)...)

	prepare(t, b.Addresses)
	load := startWorkload(t, b.Addresses)
	load.reach(t, 50)
	load.shutdown()
	backupOf(t, b.HTTP) // writes a segment
	awaitEvicted(t, b.Addresses)

	archive := filepath.Join(t.TempDir(), "backup.tar")
	expectOutput(t, 0, []string{"backup", "--url", "http://" + b.HTTP, "--file", archive})
	b.Kill()
	deleteObjects(t, s3.Store(), "")

	dir := t.TempDir()
	expectOutput(t, 0, append([]string{"restore", "--from", archive, "--data", dir}, s3.Args()...), "in the new cluster")
	if len(objects(t, s3.Store(), "")) == 0 {
		t.Error("the bucket is empty after the restore, want the remote segments there")
	}
	checkState(t, harness.Start(t, append(tiered(s3), "--data", dir)...).Addresses, load.confirmed())
}
