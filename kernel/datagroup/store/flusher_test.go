package store

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// TestCleanStopLeavesNothingToReplay checks that Close writes a checkpoint, so the next
// start replays almost nothing. After a crash the full log is replayed instead.
func TestCleanStopLeavesNothingToReplay(t *testing.T) {
	fs := vfstest.NewMem()
	n := newNode(t, fs, "data")
	g := n.open()

	parts, id := queue(t, g, 1, 1, kernel.RetainDay)
	publish(t, g, g.Targets(parts...), 0, 100)
	value := bytes.Repeat([]byte("v"), 16<<10)
	for i := range 2 * finalFlushBytes / len(value) {
		must(t, g.Put(soon(t), []kernel.KV{{Key: fmt.Append(nil, "k/", i), Value: value}}))
	}
	s := newSink()
	c := join(t, g, id, kernel.ConsumerOptions{}, s)
	c.Credit(10)
	s.wait(t, 10)
	c.Settle(kernel.Accept, 0, 0, 3)

	if made := g.Metrics().Checkpoints.Load(); made != 0 {
		t.Fatalf("checkpoints before Close = %d, want 0", made)
	}

	crashed := newNode(t, fs.CrashClone(nil), "data")
	n.close(g)
	if made := g.Metrics().Checkpoints.Load(); made != 1 {
		t.Fatalf("checkpoints after Close = %d, want 1", made)
	}

	g = n.open()
	if applied := g.Metrics().Bytes.Load(); applied > 1<<10 {
		t.Errorf("replayed %d entries of %d bytes after a clean stop, want at most 1 KiB", g.Metrics().Entries.Load(), applied)
	}

	holds(t, g, id, 96, value)
	n.close(g)
	if made := g.Metrics().Checkpoints.Load(); made != 0 {
		t.Errorf("idle group wrote %d checkpoints, want 0", made)
	}

	g = crashed.open()
	defer crashed.close(g)
	if applied := g.Metrics().Bytes.Load(); applied < 2*finalFlushBytes {
		t.Errorf("replayed only %d bytes after a crash, want the full log", applied)
	}
	holds(t, g, id, 100, value) // the last acks were not committed
}

func holds(t *testing.T, g *Replica, id ShareGroupID, want int64, value []byte) {
	t.Helper()
	if stats := g.Stats(id); stats.Ready != want {
		t.Errorf("%d ready, want %d", stats.Ready, want)
	}
	if v, err := g.Get([]byte("k/0")); err != nil || !bytes.Equal(v, value) {
		t.Errorf("Get(k/0) = %d bytes, %v, want the value written", len(v), err)
	}
}

// TestCommitAcks checks that CommitAcks persists earlier acks and that delivery
// continues.
func TestCommitAcks(t *testing.T) {
	fs := vfstest.NewMem()
	n := newNode(t, fs, "data")
	g := n.open()
	defer n.close(g)

	parts, id := queue(t, g, 1, 1, kernel.RetainDay)
	publish(t, g, g.Targets(parts...), 0, 100)
	s := newSink()
	c := join(t, g, id, kernel.ConsumerOptions{}, s)
	c.Credit(10)
	s.wait(t, 10)
	c.Settle(kernel.Accept, 0, 0, 3)
	g.CommitAcks(soon(t))
	crashed := newNode(t, fs.CrashClone(nil), "data")
	c.Credit(5)
	s.wait(t, 15)

	g2 := crashed.open()
	defer crashed.close(g2)
	if stats := g2.Stats(id); stats.Ready != 96 {
		t.Errorf("%d ready, want 96", stats.Ready)
	}
}
