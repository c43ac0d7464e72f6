package backup

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/kernel/node/backup"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// TestProgress slows a backup down with its rate limit, so that it reports progress.
func TestProgress(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)

	harness.Declare(t, ch, "q")
	must(t, ch.Confirm(false))
	harness.PublishConfirmed(t, ch, "", "q", amqp.Publishing{Body: harness.Incompressible(2 << 20), DeliveryMode: amqp.Persistent})
	dir := filepath.Join(t.TempDir(), "backup")

	// harness.Command would leave the progress out. The 3 MiB are the message and a log file of 1 MiB.
	command := exec.CommandContext(t.Context(), harness.Binary(t), "backup", "--url", "http://"+b.HTTP, "--to", dir, "--rate", "4MiB")
	out, err := command.CombinedOutput()
	if err != nil || !regexp.MustCompile(`(?m)^backing up: \d+% \([\d.]+ (B|KiB|MiB) of 3\.0 MiB\)$`).Match(out) {
		t.Errorf("backup: got %q and the error %v, want a progress line", out, err)
	}

	var calls, done, total int64
	to := backup.Target{FS: vfs.OS(), Dir: filepath.Join(t.TempDir(), "data"), NodeID: "1"}
	to.Progress = func(d, all int64) {
		calls = calls + 1
		done = d
		total = all
	}

	r, _, err := backup.Restore(t.Context(), backup.FromPath(vfs.OS(), dir), to)
	if err != nil || calls < 2 || done != r.Bytes || total != r.Bytes {
		t.Errorf("restore: got %d reports ending at %d of %d, error %v; want several ending at %d",
			calls, done, total, err, r.Bytes)
	}
}
