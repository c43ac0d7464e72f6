package backup

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// A backup taken under load restores to a working node with all previously confirmed
// messages, sessions, retained messages and committed offsets.
func TestBackupUnderLoad(t *testing.T) {
	slow.Skip(t)
	b := harness.Start(t)

	prepare(t, b.Addresses)
	c := startWorkload(t, b.Addresses)
	c.reach(t, 300)
	commit(t, b.Addresses, 100)
	was := c.confirmed()
	first := backupOf(t, b.HTTP)
	c.reach(t, 300)
	commit(t, b.Addresses, 200)
	then := c.confirmed()
	second := backupOf(t, b.HTTP)
	c.reach(t, 50) // the backup did not stall publishers
	c.shutdown()
	b.Kill()
	for i, from := range []string{first, second} {
		n := restored(t, from)
		committed(t, n.Addresses, int64(100*(i+1)))
		commit(t, n.Addresses, 7)
		committed(t, n.Addresses, 7)
		checkState(t, n.Addresses, []counts{was, then}[i])

		n.Stop()
		n.Run()
		committed(t, n.Addresses, 7)
		n.Stop()
	}
}

// TestBackupOfARestoredNode: a node that was restored is backed up and restored again.
func TestBackupOfARestoredNode(t *testing.T) {
	b := harness.Start(t)
	prepare(t, b.Addresses)
	c := startWorkload(t, b.Addresses)
	c.reach(t, 50)
	c.shutdown()
	want := c.confirmed()
	from := backupOf(t, b.HTTP)
	b.Kill()
	for range 2 {
		n := restored(t, from)
		from = backupOf(t, n.HTTP)
		n.Kill()
	}
	checkState(t, restored(t, from).Addresses, want)
}

// Restore refuses a backup with a changed byte or a missing file, and leaves no partial
// output.
func TestCorruptBackup(t *testing.T) {
	b := harness.Start(t)
	prepare(t, b.Addresses)
	c := startWorkload(t, b.Addresses)
	c.reach(t, 50)
	c.shutdown()
	from := backupOf(t, b.HTTP)
	folders := map[string]bool{}
	for _, name := range filesOf(t, from) {
		folders[filepath.Dir(name)] = true
		for _, missing := range []bool{false, true} {
			bad := ""
			if missing {
				bad = copyOf(t, from, name)
			} else {
				bad = copyOf(t, from)
				flip(t, filepath.Join(bad, name))
			}

			to := filepath.Join(t.TempDir(), "data")
			expectOutput(t, 1, []string{"restore", "--from", bad, "--data", to}, "not a valid backup", filepath.Base(name))
			if left, err := os.ReadDir(to); err == nil && len(left) > 0 {
				t.Errorf("%s: %v is left", name, left)
			}
		}
	}

	for _, folder := range []string{".", "wal", "catalog", "group-1/checkpoints", "group-1/segments", "group-1/keys"} {
		if !folders[folder] {
			t.Errorf("the backup has nothing in %s", folder)
		}
	}
}

// TestBackupRefused: directories that are not empty, or the node's own, and relative ones; and
// a data directory that is in use.
func TestBackupRefused(t *testing.T) {
	b := harness.Start(t)
	url := []string{"backup", "--url", "http://" + b.HTTP, "--to"}
	from := backupOf(t, b.HTTP)
	expectOutput(t, 1, append(url, from), "not empty")
	expectOutput(t, 1, append(url, filepath.Join(b.Dir, "backup")), "data directory")
	expectOutput(t, 2, append(url, "relative"), "absolute")
	expectOutput(t, 2, url[:3], "--to")
	expectOutput(t, 1, append(url, filepath.Join(t.TempDir(), "b"), "--user", "guest", "--password", "wrong"), "Login failed")
	expectOutput(t, 2, []string{"restore", "--from", from, "--data", b.Dir}, "not empty")
	expectOutput(t, 2, []string{"restore"}, "--from")
	expectOutput(t, 1, []string{"restore", "--from", t.TempDir(), "--data", filepath.Join(t.TempDir(), "d")}, "interrupted")
}

// A backup interrupted by a crash is recognized as incomplete. If the client
// disconnects, the node removes the partial backup.
func TestBackupInterrupted(t *testing.T) {
	slow.Skip(t)
	b := harness.Start(t)

	prepare(t, b.Addresses)
	c := startWorkload(t, b.Addresses)
	c.reach(t, 200)
	c.shutdown()
	begin := func() (dir string, gone func()) {
		dir = filepath.Join(t.TempDir(), "backup")
		cmd := command(t, "backup", "--url", "http://"+b.HTTP, "--to", dir, "--rate", "4KiB")
		must(t, cmd.Start())
		wait.For(t, "the backup begins", func() bool {
			list, err := os.ReadDir(filepath.Join(dir, "wal"))
			return err == nil && len(list) > 0
		})

		return dir, func() {
			_ = cmd.Process.Kill()
			_ = cmd.Wait()
		}
	}

	dir, gone := begin()
	gone()
	wait.For(t, "nothing is left of it", func() bool {
		list, err := os.ReadDir(dir)
		return err == nil && len(list) == 0
	})

	dir, gone = begin()
	b.Kill()
	gone()
	out := expectOutput(t, 1, []string{"restore", "--from", dir, "--data", filepath.Join(t.TempDir(), "data")}, "interrupted")
	if strings.Contains(out, "panic") {
		t.Error(out)
	}

	b.Run()
	checkState(t, b.Addresses, c.confirmed())
}

// The root of a new ext4 volume holds lost+found and still counts as empty.
func TestVolumeRootWithLostAndFound(t *testing.T) {
	volume := func() string {
		dir := t.TempDir()
		must(t, os.Mkdir(filepath.Join(dir, "lost+found"), 0))
		return dir
	}

	b := harness.Start(t, "--data", volume())
	from, to := volume(), volume()
	expectOutput(t, 0, []string{"backup", "--url", "http://" + b.HTTP, "--to", from}, from)
	expectOutput(t, 0, []string{"restore", "--from", from, "--data", to}, "in the new cluster")
	harness.Start(t, "--data", to)
}
