package datadir_test

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/storage/statefile"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// recoverable returns the directory of a stopped node with a queue of count messages of 1
// KiB, most of them in segments.
func recoverable(t *testing.T, count int) string {
	t.Helper()
	dir := t.TempDir()
	b := brokertest.Open(t, dir, func(c *broker.Config) { c.Limits.Store.FlushBytes = 1 << 20 })
	c := brokertest.Connect(t, b)

	brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: "q", Durable: true, Type: kernel.Quorum})
	p := brokertest.NewPublisher(t, c)
	for i := range count {
		p.ToExchange("", "q", fmt.Sprintf("%05d%s", i, strings.Repeat("x", 1<<10)))
	}
	brokertest.Close(t, b)
	return dir
}

// corruptByte flips a byte in the middle of a file, or at a given position.
func corruptByte(t *testing.T, name string, at int64) {
	t.Helper()
	b, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	if at < 0 {
		at = int64(len(b)) / 2
	}
	b[at] ^= 0x40
	if err := os.WriteFile(name, b, 0o600); err != nil {
		t.Fatal(err)
	}
}

func files(t *testing.T, dir, suffix string) []string {
	t.Helper()
	list, err := filepath.Glob(filepath.Join(dir, "*"+suffix))
	if err != nil || len(list) == 0 {
		t.Fatalf("no *%s in %s: %v", suffix, dir, err)
	}
	slices.Sort(list)
	return list
}

// fingerprint hashes all files except Badger's and the locks.
func fingerprint(t *testing.T, dir string) string {
	t.Helper()
	h := sha256.New()

	err := filepath.WalkDir(dir, func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || strings.Contains(name, "/kv/") || strings.EqualFold(d.Name(), "lock") {
			return err
		}
		data, err := os.ReadFile(name)
		fmt.Fprintf(h, "%s %x\n", name, sha256.Sum256(data))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("%x", h.Sum(nil))
}

// recovered checks that a dry run of Recover finds the corruption without changing
// anything and that a real run repairs it. It returns the findings.
func recovered(t *testing.T, dir string) []datadir.Finding {
	t.Helper()
	before := fingerprint(t, dir)
	found, err := datadir.Recover(vfs.OS(), dir, "1", false, time.Now())
	if !errors.Is(err, datadir.ErrCorrupt) || len(found.Findings) == 0 || found.Aside != "" {
		t.Fatalf("%+v, %v", found, err)
	}
	if fingerprint(t, dir) != before {
		t.Fatal("a dry run modified the directory")
	}

	again, err := datadir.Recover(vfs.OS(), dir, "1", true, time.Now())
	if err != nil || !slices.Equal(again.Findings, found.Findings) {
		t.Fatalf("%+v, %v; the check has told %+v", again, err, found)
	}

	report, err := os.ReadFile(filepath.Join(again.Aside, "report.txt"))
	for _, f := range found.Findings {
		if err != nil || !strings.Contains(string(report), f.File) {
			t.Fatalf("report %q, %v lacks %s", report, err, f.File)
		}
	}
	return found.Findings
}

// heldIn returns the numbers of the messages in a queue.
func heldIn(t *testing.T, b *broker.Broker) (got []int) {
	t.Helper()
	c := brokertest.Connect(t, b)

	info, err := c.Queue("q")
	if err != nil {
		t.Fatal(err)
	}
	if info.Ready == 0 {
		return nil
	}
	_, in := brokertest.Consume(t, c, "q", kernel.ConsumerOptions{AutoSettle: true}, int(info.Ready))
	for _, v := range in.Wait(t, int(info.Ready)) {
		var n int
		if _, err := fmt.Sscanf(v[:5], "%d", &n); err != nil {
			t.Fatal(err)
		}
		got = append(got, n)
	}
	return got
}

// usable checks that a queue accepts and delivers messages.
func usable(t *testing.T, b *broker.Broker) {
	t.Helper()
	c := brokertest.Connect(t, b)
	brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: "new", Durable: true, Type: kernel.Quorum})
	brokertest.NewPublisher(t, c).ToExchange("", "new", "m")
	if info, err := c.Queue("new"); err != nil || info.Ready != 1 {
		t.Fatalf("%+v, %v", info, err)
	}
}

// TestRecoverLog checks that corruption in the middle of the log prevents a start, and
// that Recover truncates the log there.
func TestRecoverLog(t *testing.T) {
	const count = 300
	dir := recoverable(t, count)
	log := files(t, filepath.Join(dir, "wal"), ".wal")
	corruptByte(t, log[len(log)-1], 150<<10)
	if _, err := broker.Open(brokertest.Soon(t), broker.Config{DataDir: dir}); err == nil ||
		!strings.Contains(err.Error(), "trivium recover") {
		t.Fatalf("got %v, want a start-up error with instructions", err)
	}

	found := recovered(t, dir)
	if len(found) != 1 || !strings.Contains(found[0].Lost, "messages and sessions of data group 1: entries") {
		t.Fatalf("%+v", found)
	}

	b := brokertest.Open(t, dir)
	got := heldIn(t, b)
	if len(got) == 0 || len(got) >= count {
		t.Fatalf("%d messages are left", len(got))
	}

	for i, n := range got {
		if n != i {
			t.Fatalf("message %d is %d", i, n)
		}
	}
	usable(t, b)
}

// TestRecoverMember checks that a corrupt cluster member is told to rejoin instead of
// continuing with less data.
func TestRecoverMember(t *testing.T) {
	dir := recoverable(t, 300)
	peers := `{"cluster":"c","peers":[{"node":"2","raft":"2-abc","address":"h:1"}]}`
	if err := statefile.Write(vfs.OS(), filepath.Join(dir, "peers.json"), json.RawMessage(peers)); err != nil {
		t.Fatal(err)
	}
	log := files(t, filepath.Join(dir, "wal"), ".wal")
	corruptByte(t, log[len(log)-1], 150<<10)

	if _, err := broker.Open(brokertest.Soon(t), broker.Config{DataDir: dir}); !errors.Is(err, datadir.ErrMember) ||
		!strings.Contains(err.Error(), "--join") {
		t.Fatalf("got %v, want a start-up error with instructions", err)
	}

	before := fingerprint(t, dir)
	if found, err := datadir.Recover(vfs.OS(), dir, "1", true, time.Now()); !errors.Is(err, datadir.ErrMember) ||
		len(found.Findings) != 1 {
		t.Fatalf("%+v, %v", found, err)
	}
	if fingerprint(t, dir) != before {
		t.Fatal("something has changed")
	}
}

// TestRecoverNoLog checks that a node without a log recovers from its checkpoints. Even a
// small catalog has one after a clean shutdown.
func TestRecoverNoLog(t *testing.T) {
	slow.Skip(t)
	dir := recoverable(t, 3000)
	for _, name := range files(t, filepath.Join(dir, "wal"), ".wal") {
		if err := os.Remove(name); err != nil {
			t.Fatal(err)
		}
	}

	if _, err := broker.Open(brokertest.Soon(t), broker.Config{DataDir: dir}); !errors.Is(err, datadir.ErrIncomplete) {
		t.Fatal(err)
	}

	found := recovered(t, dir)
	if len(found) != 3 || !strings.Contains(found[0].What, "no write-ahead log") ||
		!strings.Contains(found[1].Lost, "users): entries from ") ||
		!strings.Contains(found[2].Lost, "messages and sessions of data group 1: entries from ") {
		t.Fatalf("%+v", found)
	}

	b := brokertest.Open(t, dir)
	if len(heldIn(t, b)) == 0 {
		t.Error("no message is left")
	}
	usable(t, b)
}

// TestRecoverCheckpoints checks that recovery falls back to the older checkpoint, and
// keeps the queue without its messages if there is none.
func TestRecoverCheckpoints(t *testing.T) {
	slow.Skip(t)
	for _, all := range []bool{false, true} {
		t.Run(fmt.Sprintf("all=%v", all), func(t *testing.T) {
			const count = 4000
			dir := recoverable(t, count)
			list := files(t, filepath.Join(dir, "group-1", "checkpoints"), ".ckpt")
			if len(list) != 2 {
				t.Fatalf("%d checkpoints", len(list))
			}

			corruptByte(t, list[1], -1)
			if all {
				corruptByte(t, list[0], -1)
				if _, err := broker.Open(brokertest.Soon(t), broker.Config{DataDir: dir}); err == nil ||
					!strings.Contains(err.Error(), "trivium recover") {
					t.Fatalf("got %v, want a start-up error with instructions", err)
				}
			}

			found := recovered(t, dir)
			for _, f := range found {
				if all != strings.Contains(f.Lost, "everything") || !strings.Contains(f.What, ".ckpt") {
					t.Errorf("%+v", f)
				}
			}

			b := brokertest.Open(t, dir)
			want := count
			if all {
				want = 0
			}
			if got := heldIn(t, b); len(got) != want {
				t.Errorf("%d messages are left, not %d", len(got), want)
			}
			usable(t, b)
		})
	}
}

// TestRecoverSegment checks that a missing segment is reported with its offsets and that
// the other segments stay readable.
func TestRecoverSegment(t *testing.T) {
	slow.Skip(t)
	const count = 4000
	dir := recoverable(t, count)
	list := files(t, filepath.Join(dir, "group-1", "segments"), ".seg")
	if err := os.Remove(list[0]); err != nil {
		t.Fatal(err)
	}
	found := recovered(t, dir)
	var first, last int
	at := strings.Index(found[0].Lost, "offsets ")

	if len(found) != 1 || at < 0 {
		t.Fatalf("%+v", found)
	}
	if _, err := fmt.Sscanf(found[0].Lost[at:], "offsets %d to %d", &first, &last); err != nil ||
		first != 0 || last <= first || last >= count {
		t.Fatalf("%+v, %v", found, err)
	}

	b := brokertest.Open(t, dir)
	c := brokertest.Connect(t, b)
	_, in := brokertest.Consume(t, c, "q", kernel.ConsumerOptions{AutoSettle: true}, count)
	got := in.Wait(t, count-1-last)
	if n := got[0][:5]; n != fmt.Sprintf("%05d", last+1) {
		t.Errorf("the first one is %s, %d to %d are lost", n, first, last)
	}
	usable(t, b)
}

// TestRecoverIdentity checks that the node identity file is recreated.
func TestRecoverIdentity(t *testing.T) {
	dir := recoverable(t, 10)
	name := filepath.Join(dir, datadir.NodeFileName)
	id, err := datadir.LoadIdentity(vfs.OS(), dir, "", false)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(name); err != nil {
		t.Fatal(err)
	}
	found, err := datadir.Recover(vfs.OS(), dir, id.Node, true, time.Now())

	if err != nil || len(found.Findings) != 1 {
		t.Fatalf("%+v, %v", found, err)
	}
	if got := heldIn(t, brokertest.Open(t, dir)); len(got) != 10 {
		t.Errorf("%d messages", len(got))
	}
}

// TestRecoverNothing checks that Recover changes nothing in an intact directory or while
// the node runs.
func TestRecoverNothing(t *testing.T) {
	slow.Skip(t)
	dir := recoverable(t, 2500)
	before := fingerprint(t, dir)
	found, err := datadir.Recover(vfs.OS(), dir, "1", true, time.Now())
	if err != nil || len(found.Findings) > 0 || found.Aside != "" || fingerprint(t, dir) != before {
		t.Fatalf("%+v, %v", found, err)
	}

	brokertest.Open(t, dir)
	if _, err := datadir.Recover(vfs.OS(), dir, "1", true, time.Now()); !errors.Is(err, datadir.ErrLocked) {
		t.Fatal(err)
	}
}

// smallVolume configures the smallest log files.
type smallVolume struct{ vfs.FS }

func (smallVolume) Capacity(string) (int64, error) { return 1 << 20, nil }

// TestRecoverCopies corrupts one log file after the catalog's entries were copied into
// newer files. Recovery must keep the other files and the queue.
func TestRecoverCopies(t *testing.T) {
	slow.Skip(t)
	const count = 170
	src := t.TempDir()
	b := brokertest.Open(t, src, func(c *broker.Config) {
		c.FS = smallVolume{vfs.OS()}
		c.Limits.Store.FlushBytes = 8 << 20
	})

	c := brokertest.Connect(t, b)
	brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: "q", Durable: true, Type: kernel.Quorum})
	p := brokertest.NewPublisher(t, c)
	incompressible := make([]byte, 1<<20)
	_, _ = rand.Read(incompressible) // never fails
	for i := range count {
		p.ToExchange("", "q", fmt.Sprintf("%05d%s", i, incompressible))
	}
	brokertest.Close(t, b)
	log := files(t, filepath.Join(src, "wal"), ".wal")

	if strings.HasSuffix(log[0], "0001.wal") {
		t.Fatalf("%v: no entries were copied to newer files", log)
	}

	for i, name := range log {
		for _, at := range []int64{3 << 20, 28 << 20, -1} {
			t.Run(fmt.Sprintf("file=%d,at=%d", i, at), func(t *testing.T) {
				dir := t.TempDir()
				if err := os.CopyFS(dir, os.DirFS(src)); err != nil {
					t.Fatal(err)
				}
				name := filepath.Join(dir, "wal", filepath.Base(name))
				if at < 0 {
					if i > 0 && i < len(log)-1 {
						return
					}
					if err := os.Remove(name); err != nil {
						t.Fatal(err)
					}
				} else {
					corruptByte(t, name, at)
				}

				if b, err := broker.Open(brokertest.Soon(t), broker.Config{DataDir: dir}); err == nil {
					brokertest.Close(t, b)
					return // the byte was unused
				} else if !strings.Contains(err.Error(), "trivium recover") {
					t.Fatal(err)
				}

				found := recovered(t, dir)
				b := brokertest.Open(t, dir)
				if len(heldIn(t, b)) == 0 {
					t.Errorf("no message is left, %+v", found)
				}
				usable(t, b)
			})
		}
	}
}

func TestRepeatedRecoveryRecordsAnInterruptedRepair(t *testing.T) {
	dir := recoverable(t, 1)
	id, err := datadir.ReadIdentity(vfs.OS(), dir)
	if err != nil {
		t.Fatal(err)
	}
	corruptByte(t, filepath.Join(dir, datadir.NodeFileName), -1)

	// The identity is repaired first, so no corruption is left when the data group is read for the second time.
	errInterrupted := errors.New("interrupted")
	disk := vfstest.NewFault(vfs.OS())
	failLater := func(vfstest.Op, string) { disk.Add(vfstest.Rule{Op: vfstest.OpOpen, Err: errInterrupted}) }
	disk.Add(vfstest.Rule{Op: vfstest.OpRename, Name: datadir.NodeFileName + "*", Before: failLater})
	if _, err := datadir.Recover(disk, dir, id.Node, true, time.Now()); err == nil {
		t.Fatal("the interrupted recovery has succeeded, want an error")
	}
	if _, _, err := datadir.Open(vfs.OS(), dir, id.Node, false); err == nil || !strings.Contains(err.Error(), "was interrupted") {
		t.Fatalf("Open after the interruption = %v, want an error that asks to repeat the repair", err)
	}

	found, err := datadir.Recover(vfs.OS(), dir, id.Node, true, time.Now())
	if err != nil || len(found.Findings) != 1 || !strings.Contains(found.Findings[0].What, "was interrupted") {
		t.Fatalf("repeated recovery = %+v, %v; want only the finding of the interruption", found, err)
	}
	if found, err := datadir.Recover(vfs.OS(), dir, id.Node, false, time.Now()); err != nil {
		t.Errorf("check after the recovery = %+v, %v; want no findings", found, err)
	}

	if got := brokertest.Open(t, dir).View.State().LastRecovery().Count; got != 1 {
		t.Errorf("recorded recoveries = %d, want 1", got)
	}
}
