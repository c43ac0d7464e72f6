package backup

import (
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func TestBackupOverHTTP(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := harness.Start(t)

	prepare(t, b.Addresses)
	load := startWorkload(t, b.Addresses)
	load.reach(t, 50)
	load.shutdown()
	url := "http://" + b.HTTP
	dir := t.TempDir()
	archive := filepath.Join(dir, "backup.tar")
	download := []string{"backup", "--url", url, "--file", archive}

	expectOutput(t, 0, []string{"user", "add", "watcher", "secret", "--tags", "monitoring", "--url", url})
	expectOutput(t, 1, append(download, "--user", "watcher", "--password", "secret"), "administrator")
	expectOutput(t, 1, []string{"backup", "--url", url, "--bucket"}, "object_store.bucket")
	expectOutput(t, 0, download, archive)
	expectOutput(t, 2, download, "exists")
	expectOutput(t, 0, []string{"restore", "--check", "--from", archive}, "is intact")
	checkState(t, restored(t, archive).Addresses, load.confirmed())

	info, err := os.Stat(archive)
	must(t, err)
	must(t, os.Truncate(archive, info.Size()/2))
	expectOutput(t, 1, []string{"restore", "--from", archive, "--data", t.TempDir()}, "interrupted")

	must(t, os.Remove(archive))
	cmd := command(t, append(download, "--rate", "1KiB")...)
	must(t, cmd.Start())
	wait.NoError(t, "the backup begins", func() error {
		_, err := os.Stat(filepath.Join(b.Dir, "backup.tmp"))
		return err
	})

	b.Kill()
	if err := cmd.Wait(); err == nil || len(filesOf(t, dir)) > 0 {
		t.Errorf("download from a node that died: got %v and the files %q, want an error and no file", err, filesOf(t, dir))
	}

	b.Run()
	if _, err := os.Stat(filepath.Join(b.Dir, "backup.tmp")); err == nil {
		t.Error("the temporary files of the backup are left after a restart")
	}
}

// A backup that fails after its first bytes must not look complete to a plain HTTP client.
func TestFailedArchiveIsAnIncompleteResponse(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := harness.Start(t)

	prepare(t, b.Addresses)
	load := startWorkload(t, b.Addresses)
	load.reach(t, 50)
	load.shutdown()
	resp, err := b.API().Open(http.MethodPost, "backup/archive", `{"rate": 4096}`)
	must(t, err)
	defer resp.Body.Close()
	b.Stop()

	if _, err := io.Copy(io.Discard, resp.Body); resp.StatusCode != http.StatusOK || err == nil || errors.Is(err, io.EOF) {
		t.Errorf("got the status %d and the read error %v, want 200 and a broken body", resp.StatusCode, err)
	}
}
