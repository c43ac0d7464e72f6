package corruption

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"os"
	"path/filepath"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

var expectOutput = harness.ExpectOutput

// expectStartRefused checks that startup fails with recovery instructions.
func expectStartRefused(t *testing.T, b *harness.Broker, want ...string) {
	t.Helper()
	expectOutput(t, 1, []string{
		"serve", "--data", b.Dir, "--amqp", "off", "--mqtt", "off", "--kafka", "off", "--http", "off", "--cluster", "off",
	}, want...)
}

// recovers checks that a dry run of `recover` reports the loss without changes, and that
// a real run makes the directory usable.
func recovers(t *testing.T, b *harness.Broker, lost ...string) string {
	t.Helper()
	check := expectOutput(t, 1, []string{"recover", "--data", b.Dir, "--check"}, lost...)
	expectOutput(t, 2, []string{"recover", "--data", b.Dir}, "specify either --check")
	expectOutput(t, 0, []string{"recover", "--data", b.Dir, "--accept-loss"}, append(lost, "can start again", "lost+")...)

	aside, err := filepath.Glob(filepath.Join(b.Dir, "lost+*", "report.txt"))
	must(t, err)
	if len(aside) != 1 {
		t.Fatalf("recovery reports = %v, want one", aside)
	}

	report, err := os.ReadFile(aside[0])
	must(t, err)
	for _, l := range lost {
		if !strings.Contains(string(report), l) {
			t.Errorf("the report lacks %q:\n%s", l, report)
		}
	}

	expectOutput(t, 0, []string{"recover", "--data", b.Dir, "--check"}, "no corruption found")
	b.Run()
	return check
}

// filled returns a stopped node with confirmed messages in queue "q".
func filled(t *testing.T, count int) *harness.Broker {
	t.Helper()
	b := filling(t, count)
	if code := b.Stop(); code != 0 {
		t.Fatalf("exit code %d\n%s", code, b.Output())
	}
	return b
}

// filling is like filled but leaves the node running.
func filling(t *testing.T, count int) *harness.Broker {
	t.Helper()
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)

	harness.Declare(t, ch, "q")
	harness.Must(t, ch.Confirm(false))
	for i := range count {
		harness.PublishConfirmed(t, ch, "", "q", amqp.Publishing{Body: numbered(i, false), DeliveryMode: amqp.Persistent})
	}
	return b
}

// held checks that queue "q" holds a prefix of the messages and accepts new ones.
func held(t *testing.T, b *harness.Broker) (count int) {
	t.Helper()
	_, ch := b.DialAMQP(t)

	next := func() (string, bool) {
		d, ok, err := ch.Get("q", true)
		must(t, err)
		return string(d.Body), ok
	}

	for ; ; count++ {
		body, ok := next()
		if !ok {
			break
		}
		if want := string(numbered(count, false)); body != want {
			t.Fatalf("message %d is %q", count, body)
		}
	}

	must(t, ch.Confirm(false))
	harness.PublishConfirmed(t, ch, "", "q", amqp.Publishing{Body: []byte("after"), DeliveryMode: amqp.Persistent})
	if body, ok := next(); !ok || body != "after" {
		t.Errorf("after the recovery: %q, %v", body, ok)
	}
	return count
}

// Mid-log corruption prevents startup. `recover` reports the loss and keeps the earlier
// entries.
func TestRecoverLog(t *testing.T) {
	const count, bad = 200, 120
	b := filled(t, count)
	log := files(t, b, "wal/*.wal")
	flipAt(t, log[0], string(numbered(bad, false)))
	expectStartRefused(t, b, filepath.Base(log[0]), "corrupt", "trivium recover --check")

	out := recovers(t, b, filepath.Base(log[0]), "messages and sessions of data group 1: entries ")
	if strings.Contains(out, "catalog (") {
		t.Errorf("the catalog has lost something:\n%s", out)
	}
	if n := held(t, b); n != bad {
		t.Errorf("%d messages are left, want %d", n, bad)
	}
	if code := b.Stop(); code != 0 {
		t.Errorf("exit code %d", code)
	}
	b.Run()
}

// Corrupt catalog entries lose no checkpointed state, even without a clean shutdown.
func TestRecoverCatalogOfTheLog(t *testing.T) {
	slow.Skip(t)
	const count = 50
	b := filling(t, count)
	_, ch := b.DialAMQP(t)
	harness.Declare(t, ch, "declared-last")
	wait.For(t, "a checkpoint of the catalog", func() bool {
		list, err := filepath.Glob(filepath.Join(b.Dir, "catalog", "*.ckpt"))
		must(t, err)
		for _, name := range list {
			data, err := os.ReadFile(name)
			must(t, err)
			if bytes.Contains(data, []byte("declared-last")) {
				return true
			}
		}
		return false
	})

	b.Kill()
	log := files(t, b, "wal/*.wal")[0]
	flipAt(t, log, "declared-last")
	expectStartRefused(t, b, "trivium recover --check")

	recovers(t, b, filepath.Base(log))
	if n := held(t, b); n != count {
		t.Errorf("%d messages are left, want %d", n, count)
	}

	_, ch = b.DialAMQP(t)
	if _, err := ch.QueueDeclarePassive("declared-last", true, false, false, false, nil); err != nil {
		t.Error(err)
	}
}

// A missing log prevents startup. Recovery keeps the checkpointed state.
func TestRecoverWithoutLog(t *testing.T) {
	b := filled(t, 10)
	for _, name := range files(t, b, "wal/*.wal") {
		must(t, os.Remove(name))
	}
	expectStartRefused(t, b, "trivium recover --check")

	recovers(t, b, "there is no write-ahead log", "messages and sessions of data group 1: everything")
	if n := held(t, b); n != 0 {
		t.Errorf("queue has %d messages, want 0", n)
	}
}

// Corrupt KV files invalidate their checkpoint. If it is the only one, the data group is
// lost but queue definitions remain.
func TestRecoverKVState(t *testing.T) {
	slow.Skip(t)
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)

	harness.Declare(t, ch, "q")
	c := b.DialMQTT(t, harness.Name("keeper"))
	harness.WaitToken(t, c.Publish("kept", 1, true, strings.Repeat("retained ", 100)))
	produceUntilFlushed(t, b, "log")
	wait.Above(t, "a checkpoint", 0, func() int {
		list, err := filepath.Glob(filepath.Join(b.Dir, "group-1", "checkpoints", "*.ckpt"))
		must(t, err)
		return len(list)
	})
	if code := b.Stop(); code != 0 {
		t.Fatalf("exit code %d", code)
	}

	list := files(t, b, "group-1/keys/*")
	for _, name := range list {
		flip(t, name, -1)
	}
	expectStartRefused(t, b, "trivium recover --check")

	recovers(t, b, "messages and sessions of data group 1: everything")
	if n := held(t, b); n != 0 {
		t.Errorf("queue has %d messages, want 0", n)
	}
}

// A corrupt version byte is recovered without loss. Startup and `recover` refuse an
// unsupported version without changing files.
func TestRecoverVersion(t *testing.T) {
	slow.Skip(t)
	const count = 20
	b := filled(t, count)
	log := files(t, b, "wal/*.wal")[0]
	flip(t, log, 4)
	expectStartRefused(t, b, filepath.Base(log), "trivium recover --check")

	recovers(t, b, filepath.Base(log))
	if n := held(t, b); n != count {
		t.Errorf("%d messages are left, want %d", n, count)
	}
	if code := b.Stop(); code != 0 {
		t.Fatalf("exit code %d", code)
	}

	log = files(t, b, "wal/*.wal")[0]
	data, err := os.ReadFile(log)
	must(t, err)
	data[4]++
	binary.LittleEndian.PutUint32(data[20:], crc32.Checksum(data[:20], crc32.MakeTable(crc32.Castagnoli)))
	must(t, os.WriteFile(log, data, 0o600))

	expectStartRefused(t, b, filepath.Base(log), "version")
	for _, how := range []string{"--check", "--accept-loss"} {
		expectOutput(t, 1, []string{"recover", "--data", b.Dir, how}, filepath.Base(log), "version")
	}
	if after, err := os.ReadFile(log); err != nil || !bytes.Equal(after, data) {
		t.Errorf("the log of another version was changed: %v", err)
	}
}

// `recover` leaves a path that is not a data directory untouched.
func TestRecoverOfOtherDirectories(t *testing.T) {
	dir := t.TempDir()
	for _, how := range []string{"--check", "--accept-loss"} {
		expectOutput(t, 2, []string{"recover", "--data", dir, how}, "not a Trivium data directory")
		expectOutput(t, 2, []string{"recover", "--data", filepath.Join(dir, "none"), how}, "no such file or directory")
	}

	left, err := os.ReadDir(dir)
	must(t, err)
	if len(left) > 0 {
		t.Errorf("recover has left %v", left)
	}
}
