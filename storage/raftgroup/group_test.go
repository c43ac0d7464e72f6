package raftgroup

import (
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
	"github.com/trivium-mq/trivium/storage/wal"
)

func TestSingleVoter(t *testing.T) {
	disk := vfstest.NewMem()
	slow := nodeOptions{timing: Timing{Heartbeat: time.Hour}} // a single voter must not wait for a timeout
	n := startNode(t, "a", disk, slow)
	first := n.waitLeader(t)
	n.propose(t, "x", 200, 100)
	if err := n.group.VerifyLeader(context.Background()); err != nil {
		t.Error(err)
	}
	if err := n.group.Barrier(context.Background()); err != nil {
		t.Error(err)
	}
	index, count, sum := n.machine.state()
	n.close(t)

	n = startNode(t, "a", disk, slow)
	second := n.waitLeader(t)
	if second.Term <= first.Term {
		t.Errorf("term after restart = %d, want more than %d", second.Term, first.Term)
	}
	if i, c, s := n.machine.state(); i != index || c != count || s != sum {
		t.Errorf("replayed index, count, hash = %d %d %x, want %d %d %x", i, c, s, index, count, sum)
	}

	meta := n.checkpoint(t)
	n.propose(t, "y", 50, 100)
	index, count, sum = n.machine.state()
	n.close(t)

	n = startNode(t, "a", disk, slow)
	n.waitLeader(t)
	if i, c, s := n.machine.state(); i != index || c != count || s != sum {
		t.Errorf("restored index, count, hash = %d %d %x, want %d %d %x", i, c, s, index, count, sum)
	}
	if n.machine.restores != 1 || meta.Index == 0 || meta.ConfigurationIndex != 1 {
		t.Errorf("got %d restores from checkpoint %+v, want 1 with configuration index 1", n.machine.restores, meta)
	}

	n.close(t)
	if err := n.group.Close(); !errors.Is(err, ErrClosed) {
		t.Errorf("second Close: got %v, want ErrClosed", err)
	}

	failed := make(chan error, 1)
	n.group.Propose(nil, func(err error) { failed <- err })
	if err := <-failed; !errors.Is(err, ErrNotApplied) {
		t.Errorf("Propose after Close: got %v, want ErrNotApplied", err)
	}
}

func TestTruncatePrefixKeepsTrailingBytes(t *testing.T) {
	n := startNode(t, "a", vfstest.NewMem(), nodeOptions{keep: 10 << 10, fileSize: 16 << 10})
	n.waitLeader(t)
	n.propose(t, "x", 100, 1000)
	meta := n.checkpoint(t)
	first, _ := n.wal.Group(7).FirstIndex()
	kept := n.wal.Group(7).Bytes(first, meta.Index)

	if kept < 10<<10 || kept > 12<<10 {
		t.Errorf("kept %d bytes from index %d to %d, want 10 to 12 KiB", kept, first, meta.Index)
	}
	if files := n.wal.Stats().Files; files > 2 {
		t.Errorf("%d WAL files remain, want at most 2", files)
	}
	if err := n.group.TruncatePrefix(meta.Index + 1); err == nil {
		t.Error("TruncatePrefix beyond the checkpoint succeeded")
	}
	n.close(t)
}

// TestReconcile covers each crash point between writing or installing a checkpoint and
// compacting or clearing the log.
func TestReconcile(t *testing.T) {
	tests := []struct {
		name        string
		first, last uint64 // log range, all in term 2
		index, term uint64 // checkpoint position
		wantFirst   uint64
		corrupt     bool
	}{
		{name: "fresh"},
		{name: "no checkpoint yet", first: 1, last: 9, wantFirst: 1},
		{name: "checkpoint written, log not compacted", first: 1, last: 9, index: 7, term: 2, wantFirst: 1},
		{name: "cut", first: 5, last: 9, index: 7, term: 2, wantFirst: 5},
		{name: "checkpoint at the end", first: 5, last: 7, index: 7, term: 2, wantFirst: 5},
		{name: "installed, log not emptied: ends before", first: 1, last: 6, index: 7, term: 3},
		{name: "installed, log not emptied: stale tail", first: 1, last: 9, index: 7, term: 3},
		{name: "installed, log emptied", index: 7, term: 3},
		{name: "installed, log continues", first: 8, last: 9, index: 7, term: 1, wantFirst: 8},
		{name: "gap", first: 9, last: 9, index: 7, term: 2, corrupt: true},
		{name: "start of log missing", first: 2, last: 9, corrupt: true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			w, err := wal.Open(vfstest.NewMem(), "wal", wal.Options{NoPrecreate: true})
			if err != nil {
				t.Fatal(err)
			}
			defer w.Close()

			g := w.Group(1)
			for i := tt.first; i > 0 && i <= tt.last; i++ {
				if err := g.StoreLog(&raft.Log{Index: i, Term: 2}); err != nil {
					t.Fatal(err)
				}
			}

			err = ReconcileLog(g, checkpoint.Meta{Index: tt.index, Term: tt.term})
			if errors.Is(err, ErrCorrupt) != tt.corrupt || (err != nil && !tt.corrupt) {
				t.Fatalf("ReconcileLog() = %v, want ErrCorrupt for a corrupt log and nil otherwise", err)
			}
			if first, _ := g.FirstIndex(); !tt.corrupt && first != tt.wantFirst {
				t.Errorf("first index = %d, want %d", first, tt.wantFirst)
			}
		})
	}
}

func TestOpenRefusesWrongState(t *testing.T) {
	disk := vfstest.NewMem()
	n := startNode(t, "a", disk, nodeOptions{})

	n.waitLeader(t)
	n.propose(t, "x", 3, 10)
	meta := n.checkpoint(t)
	n.close(t)
	w, err := wal.Open(disk, "a/wal", wal.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	_, err = Open(Config{Group: w.Group(7), NodeID: "a", Checkpoints: n.store, Machine: newHashFSM(), Restored: meta.Index - 1})

	if err == nil {
		t.Error("Open succeeded with an FSM that is behind the checkpoint")
	}
}

// TestInterruptedBootstrap checks that a group starts after a crash between the two
// writes of a bootstrap.
func TestInterruptedBootstrap(t *testing.T) {
	disk := vfstest.NewMem()
	w, err := wal.Open(disk, "a/wal", wal.Options{})
	if err != nil {
		t.Fatal(err)
	}

	if err := w.Group(7).SetUint64([]byte(KeyCurrentTerm), 1); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	n := startNode(t, "a", disk, nodeOptions{})
	n.waitLeader(t)
	n.close(t)
}

// TestFailedSync checks that a sync failure is permanent, that no command is applied
// after it, and that the process neither panics nor hangs.
func TestFailedSync(t *testing.T) {
	disk := vfstest.NewMem()
	fault := vfstest.NewFault(disk)
	n := startNode(t, "a", fault, nodeOptions{})

	n.waitLeader(t)
	n.propose(t, "x", 10, 100)
	index, count, sum := n.machine.state()
	fault.Add(vfstest.Rule{Op: vfstest.OpSync, Name: "*.wal", Times: 1, Err: io.ErrUnexpectedEOF})
	failed := make(chan error, 1)
	for range 3 {
		n.group.Propose([]byte("lost"), func(err error) { failed <- err })
		if err := <-failed; !errors.Is(err, ErrUnknown) && !errors.Is(err, ErrNotApplied) {
			t.Errorf("proposal failed with %v, want ErrUnknown or ErrNotApplied", err)
		}
	}

	if !errors.Is(n.wal.Err(), wal.ErrFailed) {
		t.Errorf("WAL error = %v, want ErrFailed", n.wal.Err())
	}
	if err := n.group.VerifyLeader(context.Background()); err == nil {
		t.Error("VerifyLeader succeeded after the sync failure")
	}

	n.close(t)
	if i, c, s := n.machine.state(); i != index || c != count || s != sum {
		t.Error("a command was applied after the failure")
	}

	n = startNode(t, "a", disk.CrashClone(nil), nodeOptions{})
	n.waitLeader(t)
	if _, c, _ := n.machine.state(); c != count {
		t.Errorf("got %d commands after restart, want %d", c, count)
	}
	n.close(t)
}

// TestFullDisk checks that proposals fail with ErrNotApplied on a full disk and succeed
// without a restart once space is freed.
func TestFullDisk(t *testing.T) {
	disk := vfstest.NewMem()
	n := startNode(t, "a", disk, nodeOptions{fileSize: 64 << 10, timing: fastTiming})

	n.waitLeader(t)
	disk.SetFree(0)
	failed := make(chan error, 1)
	sent, full := 0, false
	for ; sent < 1000 && !full; sent++ {
		n.group.Propose(append([]byte{byte(sent), byte(sent >> 8)}, make([]byte, 5000)...), func(err error) { failed <- err })
		n.machine.mu.Lock()
		for n.machine.count != uint64(sent+1) && len(failed) == 0 {
			timer := time.AfterFunc(time.Millisecond, n.machine.cond.Broadcast)
			n.machine.cond.Wait()
			timer.Stop()
		}

		full = len(failed) > 0
		n.machine.mu.Unlock()
	}

	if err := <-failed; !errors.Is(err, ErrNotApplied) || !errors.Is(err, vfs.ErrNoSpace) {
		t.Fatalf("proposal on a full disk: got %v, want ErrNotApplied and ErrNoSpace", err)
	}

	disk.SetFree(-1)
	n.waitLeader(t)
	n.propose(t, "again", 10, 100)
	if err := n.wal.Err(); err != nil {
		t.Error(err)
	}
	n.close(t)
}

// TestCheckpointWhileApplying checks that state captured during Apply can be
// checkpointed before Apply returns.
func TestCheckpointWhileApplying(t *testing.T) {
	n := startNode(t, "a", vfstest.NewMem(), nodeOptions{})
	n.waitLeader(t)
	n.machine.mu.Lock()
	n.machine.during = func(index uint64) {
		meta, err := n.group.CheckpointMeta(index)
		if err != nil || meta.Index != index || meta.Term == 0 || meta.ConfigurationIndex != 1 {
			t.Errorf("CheckpointMeta(%d) = %+v, %v; want that index, a term and configuration index 1", index, meta, err)
		}
		if _, err := n.group.CheckpointMeta(index + 100); err == nil {
			t.Error("CheckpointMeta succeeded for an unapplied index")
		}
	}

	n.machine.mu.Unlock()
	n.propose(t, "x", 20, 100)
	n.close(t)
}
