package backup

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/s3server"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/objectstore"
)

// corruptSharedFile changes a byte of a file that two backups both list. Its size stays, so only a checksum can tell.
func corruptSharedFile(t *testing.T, store objectstore.Store, first, second written) {
	t.Helper()
	const limit = 64 << 20
	type file struct {
		Size int64
		Sum  objectstore.Checksum `json:"sha256"`
	}
	filesOf := func(w written) []file {
		text, err := objectstore.GetBytes(t.Context(), store, w.Cluster+"/backups/manifests/"+w.ID+".json", limit)
		must(t, err)
		var manifest struct{ Files []file }
		must(t, json.NewDecoder(bytes.NewReader(text)).Decode(&manifest))
		return manifest.Files
	}

	others := filesOf(second)
	for _, f := range filesOf(first) {
		if f.Size == 0 || !slices.Contains(others, f) {
			continue
		}
		key := objectstore.BackupFileKey(first.Cluster, f.Sum)
		data, err := objectstore.GetBytes(t.Context(), store, key, limit)
		must(t, err)
		data[0]++
		must(t, objectstore.PutBytes(t.Context(), store, key, data))
		return
	}
	t.Fatal("the backups share no file")
}

// The finding covers the backups that share the file, outlasts a restart, and ends with the next backup, which is a full one.
func TestDamagedBackupIsNamedUntilItIsRepaired(t *testing.T) {
	t.Parallel()
	s3 := s3server.Start(t)
	b := harness.StartAlone(t, s3.Args()...)
	command := func(args ...string) []string { return append(args, "--url", "http://"+b.HTTP) }
	damaged := func() (n int) {
		for _, row := range harness.Get[[]struct{ Damaged bool }](t, b.API(), "backups") {
			if row.Damaged {
				n++
			}
		}
		return n
	}

	_, ch := b.DialAMQP(t)
	must(t, ch.Confirm(false))
	harness.Declare(t, ch, "jobs")
	harness.PublishConfirmed(t, ch, "", "jobs", amqp.Publishing{Body: []byte("kept"), DeliveryMode: amqp.Persistent})
	b.Stop() // which writes the segment that both backups list
	b.Run()
	first, second := backUpToBucket(t, b.HTTP), backUpToBucket(t, b.HTTP)
	corruptSharedFile(t, s3.Store(), first, second)

	expectOutput(t, 1, command("backup", "verify", first.ID))
	b.Stop()
	b.Run()

	wait.Equal(t, "damaged backups", 2, damaged)
	expectOutput(t, 1, command("status"), "A backup is damaged", second.ID+", "+first.ID, "trivium backup --bucket --full")

	third := backUpToBucket(t, b.HTTP)

	if got := damaged(); got != 0 {
		t.Errorf("damaged backups after the next one: got %d, want 0", got)
	}
	for _, id := range []string{first.ID, third.ID} {
		expectOutput(t, 0, command("backup", "verify", id), "is intact")
	}
	wait.For(
		t,
		"the end of the problem",
		func() bool { return !strings.Contains(b.API().Must(t, "GET", "problems", nil), "damaged_backup") },
	)
}
