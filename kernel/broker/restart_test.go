package broker

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/integration/slow"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/consumergroup"
	"github.com/trivium-mq/trivium/kernel/node"
	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/kernel/session"
	"github.com/trivium-mq/trivium/kernel/topology"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// TestRestart checks that durable state survives a restart and non-durable state does not.
func TestRestart(t *testing.T) {
	dir := t.TempDir()
	b := open(t, dir)
	offset, producer := fillNode(t, b)
	shut(t, b)
	b = open(t, dir)
	checkNode(t, b, offset, producer)
}

// fillNode creates one object of every kind.
func fillNode(t *testing.T, b *Broker) (consumergroup.Offset, int64) {
	t.Helper()
	c := connect(t, b)
	declare(t, c, topology.QueueSpec{Name: "q", Durable: true, Type: kernel.Quorum, Arguments: []kernel.Argument{{Name: "x-retention", Value: "1h"}}})
	declare(t, c, topology.QueueSpec{Name: "volatile"})
	declare(t, c, topology.QueueSpec{Name: "$share/audit/q", Durable: true})
	for _, x := range []kernel.Exchange{
		{Name: "x", Type: kernel.Topics, Durable: true, AutoDelete: true},
		{Name: "gone", Type: kernel.Direct},
	} {
		if err := c.DeclareExchange(soon(t), x); err != nil {
			t.Fatal(err)
		}
	}
	bind(t, c, "x", "q", "a.#")
	bind(t, c, "gone", "q", "k")
	if err := c.Bind(soon(t), kernel.Binding{Exchange: "amq.direct", Queue: "q", Key: "k", Arguments: []kernel.Argument{{Name: "n", Value: int64(1)}}}); err != nil {
		t.Fatal(err)
	}
	p := publisher(t, c)
	p.exchange("x", "a.b", "1")
	p.exchange("amq.direct", "k", "2")
	p.exchange("", "waiting", "w")
	m, in := consumeFrom(t, c, "q", kernel.ConsumerOptions{}, 1)
	in.wait(t, 1)
	m.Settle(kernel.Accept, 0, 0, 0)
	kt, err := c.CreateTopic(soon(t), topology.TopicSpec{Name: "log", Partitions: 2, Retention: kernel.RetainWeek})
	if err != nil {
		t.Fatal(err)
	}
	offset := consumergroup.Offset{Topic: kt.ID, Partition: 1, Offset: 42, LeaderEpoch: 3, Metadata: "m"}
	if err := c.CommitOffsets(epochOf(t, c), "readers", []consumergroup.Offset{offset}); err != nil {
		t.Fatal(err)
	}
	producer, err := c.NewProducerID(soon(t))
	if err != nil {
		t.Fatal(err)
	}
	s, _ := sessionOf(t, c, "client", true, time.Hour)
	subscribeTo(t, s, "s/+", 1)
	subscribeTo(t, s, "live", 0)
	subscribeTo(t, s, "$share/g/s/#", 1)
	tmp, _ := sessionOf(t, connect(t, b), "temporary", true, 0)
	subscribeTo(t, tmp, "$share/tmp/s/#", 1)
	s.Detach(session.Ending{Expiry: time.Hour})
	p.topic("s/1", "kept")
	return offset, producer
}

// checkNode checks the state from fillNode after a restart.
func checkNode(t *testing.T, b *Broker, offset consumergroup.Offset, producer int64) {
	t.Helper()
	c := connect(t, b)
	info := declare(t, c, topology.QueueSpec{Name: "q", Durable: true, Type: kernel.Quorum, Arguments: []kernel.Argument{{Name: "x-retention", Value: "1h"}}})
	if info.Ready != 1 {
		t.Errorf("%+v", info)
	}
	if info, err := c.Queue("$share/audit/q"); err != nil || info.Ready != 2 {
		t.Errorf("%+v, %v", info, err)
	}
	_, err := c.Queue("volatile")
	wantCode(t, err, kernel.CodeNotFound)
	until(t, "the group of the session without expiry is deleted", func() bool {
		_, err := c.Queue("$share/tmp/s/#")
		return kernel.CodeOf(err) == kernel.CodeNotFound
	})
	if kt, ok := c.Topic("waiting"); !ok || kt.ExpiresAt.IsZero() {
		t.Errorf("%+v, %v", kt, ok)
	}
	p := publisher(t, c)
	if n := p.exchange("x", "a.c", "3"); n != 1 {
		t.Errorf("matched %d", n)
	}
	if n := p.exchange("amq.direct", "k", "4"); n != 1 {
		t.Errorf("matched %d", n)
	}
	_, err = c.Exchange("gone")
	wantCode(t, err, kernel.CodeNotFound)
	if got, err := c.Offsets(soon(t), "readers"); err != nil || !slices.Equal(got, []consumergroup.Offset{offset}) {
		t.Errorf("%+v, %v", got, err)
	}
	if next, err := c.NewProducerID(soon(t)); err != nil || next <= producer {
		t.Errorf("producer id %d after %d, %v", next, producer, err)
	}
	s, present := sessionOf(t, c, "client", false, time.Hour)
	if subs := s.Resume().Subscriptions; !present || len(subs) != 3 {
		t.Fatalf("present %v, %+v", present, subs)
	}
	box := subscribeTo(t, s, "s/+", 1)
	if got := box.wait(t, 1); got[0] != "kept" {
		t.Errorf("got %q", got)
	}
	if info, err := c.Queue("$share/g/s/#"); err != nil || info.Ready != 1 {
		t.Errorf("%+v, %v", info, err)
	}
	_, present = sessionOf(t, connect(t, b), "temporary", false, 0)
	if present {
		t.Error("a session without expiry outlived the process")
	}
}

// TestPowerLoss drops unsynced writes and the KV index, which the log must restore.
func TestPowerLoss(t *testing.T) {
	fs := vfstest.NewMem()
	b := open(t, "/node", func(c *Config) { c.FS = fs })
	offset, producer := fillNode(t, b)
	after := fs.CrashClone(nil)
	shut(t, b)
	checkNode(t, open(t, "/node", func(c *Config) { c.FS = after }), offset, producer)
}

func TestClusterListener(t *testing.T) {
	if _, err := Open(soon(t), Config{DataDir: t.TempDir(), Cluster: node.Cluster{Listen: "0.0.0.0:0"}}); err == nil {
		t.Error("an open cluster listener is not protected by anything")
	}
	b := open(t, t.TempDir(), func(c *Config) { c.Cluster.Listen = "127.0.0.1:0" })
	declare(t, connect(t, b), topology.QueueSpec{Name: "q", Durable: true})
}

func TestSessionExpiry(t *testing.T) {
	dir := t.TempDir()
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	clock := func(c *Config) { c.Now = func() time.Time { return now } }
	b := open(t, dir, clock)
	for _, id := range []string{"short", "long", "ever"} {
		c := connect(t, b)
		expiry := map[string]time.Duration{"short": time.Hour, "long": 3 * time.Hour, "ever": kernel.SessionForever}[id]
		s, _ := sessionOf(t, c, id, true, expiry)
		subscribeTo(t, s, id+"/#", 1)
		s.Detach(session.Ending{Expiry: expiry})
	}
	shut(t, b)
	now = now.Add(2 * time.Hour)
	b = open(t, dir, clock)
	for id, want := range map[string]bool{"short": false, "long": true, "ever": true} {
		if _, present := sessionOf(t, connect(t, b), id, false, time.Hour); present != want {
			t.Errorf("%s: present %v", id, present)
		}
		p := publisher(t, connect(t, b))
		until(t, fmt.Sprintf("subscription of %s exists = %v", id, want), func() bool { return (p.topic(id+"/x", "m") == 1) == want })
	}
}

// TestClusterID checks that each cluster has a unique ID that survives restarts.
func TestClusterID(t *testing.T) {
	dir := t.TempDir()
	b := open(t, dir)
	first := b.Node.ClusterID()
	shut(t, b)
	if raw, err := base64.RawURLEncoding.DecodeString(first); err != nil || len(raw) != 16 {
		t.Errorf("%q is no UUID: %v", first, err)
	}
	if other := open(t, t.TempDir()); other.Node.ClusterID() == first {
		t.Errorf("two clusters have the id %q", first)
	}
	if again := open(t, dir); again.Node.ClusterID() != first {
		t.Errorf("cluster id %q, then %q", first, again.Node.ClusterID())
	}
}

func TestDataDirectory(t *testing.T) {
	dir := t.TempDir()
	b := open(t, dir, func(c *Config) { c.NodeID = "n1" })
	if _, err := Open(soon(t), Config{DataDir: dir}); !errors.Is(err, datadir.ErrLocked) {
		t.Errorf("second process: %v", err)
	}
	shut(t, b)
	if _, err := Open(soon(t), Config{DataDir: dir, NodeID: "n2"}); !errors.Is(err, datadir.ErrIdentity) {
		t.Errorf("another node: %v", err)
	}
	cluster := b.Node.ClusterID()
	b = open(t, dir)
	if b.Node.Identity.Node != "n1" || b.Node.ClusterID() != cluster {
		t.Errorf("node id %q, cluster id %q after %q", b.Node.Identity.Node, b.Node.ClusterID(), cluster)
	}
	shut(t, b)
	file := fmt.Sprintf(`{"format":%d,"node":"n1"}`, datadir.FormatVersion+1)
	if err := os.WriteFile(filepath.Join(dir, datadir.NodeFileName), []byte(file), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(soon(t), Config{DataDir: dir}); !errors.Is(err, datadir.ErrFormat) {
		t.Errorf("another format: %v", err)
	}
}

// TestIncompleteDirectory checks that a used directory without its log or node file is
// never mistaken for an empty one.
func TestIncompleteDirectory(t *testing.T) {
	for name, lose := range map[string]func(dir string) error{
		"log":       func(dir string) error { return os.RemoveAll(filepath.Join(dir, datadir.WALDir)) },
		"node file": func(dir string) error { return os.Remove(filepath.Join(dir, datadir.NodeFileName)) },
		"log files": func(dir string) error {
			files, err := filepath.Glob(filepath.Join(dir, datadir.WALDir, "*.wal"))
			for _, f := range files {
				err = errors.Join(err, os.Remove(f))
			}
			return err
		},
		"log, by an older node file": func(dir string) error {
			file := fmt.Sprintf(`{"format":%d,"node":"n1"}`, datadir.FormatVersion)
			return errors.Join(os.RemoveAll(filepath.Join(dir, datadir.WALDir)),
				os.WriteFile(filepath.Join(dir, datadir.NodeFileName), []byte(file), 0o600),
				os.WriteFile(filepath.Join(dir, datadir.CatalogDir, "x.ckpt"), nil, 0o600))
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			shut(t, open(t, dir))
			if err := lose(dir); err != nil {
				t.Fatal(err)
			}
			for range 2 {
				if b, err := Open(soon(t), Config{DataDir: dir}); !errors.Is(err, datadir.ErrIncomplete) {
					if err == nil {
						shut(t, b)
					}
					t.Fatalf("opened: %v", err)
				}
			}
		})
	}
}

// TestFirstStartInterrupted checks that a start succeeds after a first start that crashed
// at any file system operation.
func TestFirstStartInterrupted(t *testing.T) {
	slow.Skip(t)
	power := errors.New("power lost")
	for after := range 40 {
		disk := vfstest.NewMem()
		var left *vfstest.MemFS
		var once sync.Once // operations come from several goroutines
		fault := vfstest.NewFault(disk, vfstest.Rule{After: after, Err: power, Before: func(vfstest.Op, string) {
			once.Do(func() { left = disk.CrashClone(nil) })
		}})
		if b, err := Open(soon(t), Config{DataDir: "/node", FS: fault}); err == nil {
			_ = b.WaitReady(soon(t)) // it may have failed
			shut(t, b)
		}
		if left == nil {
			return
		}
		shut(t, open(t, "/node", func(c *Config) { c.FS = left }))
	}
}

// TestTornTailIsLogged checks that truncating a torn log tail produces one log line.
func TestTornTailIsLogged(t *testing.T) {
	dir := t.TempDir()
	shut(t, open(t, dir))
	files, err := filepath.Glob(filepath.Join(dir, datadir.WALDir, "*.wal"))
	if err != nil || len(files) != 1 {
		t.Fatal(files, err)
	}
	data, err := os.ReadFile(files[0])
	if err != nil {
		t.Fatal(err)
	}
	end := len(bytes.TrimRight(data, "\x00")) + 64
	copy(data[end:], "torn")
	if err := os.WriteFile(files[0], data, 0o600); err != nil {
		t.Fatal(err)
	}
	var out bytes.Buffer
	shut(t, open(t, dir, func(c *Config) { c.Logger = zerolog.New(zerolog.SyncWriter(&out)) }))
	if got := strings.Count(out.String(), "truncated the write-ahead log"); got != 1 {
		t.Errorf("%d lines: %s", got, &out)
	}
}
