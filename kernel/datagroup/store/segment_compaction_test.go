package store

import (
	"errors"
	"fmt"
	iofs "io/fs"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// files returns the number and total size of the segment files.
func files(t *testing.T, fs vfs.FS) (n int, bytes int64) {
	t.Helper()
	names, err := fs.List("data/p1/segments")
	must(t, err)
	for _, name := range names {
		size, err := fs.Size("data/p1/segments/" + name)
		if errors.Is(err, iofs.ErrNotExist) {
			continue // removed since it was listed
		}
		must(t, err)
		n, bytes = n+1, bytes+size
	}
	return n, bytes
}

// TestCompactionReclaimsSpace interleaves two queues and consumes one. Compaction must
// free its disk space, and the other queue must stay readable through an open cursor and
// after a restart.
func TestCompactionReclaimsSpace(t *testing.T) {
	fs := vfstest.NewMem()
	n := newNode(t, fs, "data")

	n.limits.FlushBytes = 64 << 10
	g := n.open()
	gone, id := queue(t, g, 1, 1, kernel.RetainUsed)
	stay, other := queue(t, g, 2, 1, kernel.RetainUsed)
	count := uint64(0)
	a := newAnswers()
	for ; g.Metrics().Checkpoints.Load() < 6; count += 10 {
		for k := count; k < count+10; k++ {
			must(t, g.Append(g.Targets(gone...), wide(k), a, k))
		}
		must(t, g.Append(g.Targets(stay...), numbered(count), a, 1<<32+count))
		a.wait(t, int(count+10+count/10+1))
		waitForFlushes(t, g)
	}

	lp := g.partition(stay[0]).Log
	cursor := lp.Cursor() // positioned in a segment that compaction replaces
	v, err := cursor.Next()
	if err != nil || v == nil {
		t.Fatalf("Next = %v, %v, want a record", v, err)
	}

	_, before := files(t, fs)
	consume(t, g, id, int(count))
	for try := 0; ; try++ {
		g.tick()
		must(t, g.Put(soon(t), nil))
		if n, after := files(t, fs); after < before/10 && g.Metrics().Merges.Load() > 0 && n <= 3 {
			break
		}
		if try == 1<<15 {
			n, after := files(t, fs)
			t.Fatalf("got %d files of %d bytes, want at most 3 and under a tenth of %d bytes (%d compactions)",
				n, after, before, g.Metrics().Merges.Load())
		}
	}

	for k := uint64(10); k < count; k += 10 {
		v, err := cursor.Next()
		if err != nil || v == nil || numberOf(&kernel.View{Value: v.Value}) != k {
			t.Fatalf("cursor did not return record %d after compaction: got %+v, %v", k, v, err)
		}
	}

	n.close(g)
	g = n.open()
	defer n.close(g)
	consume(t, g, other, int(count/10))
}

// TestCompactionSkipsCorruptSegment checks that a corrupt segment is left in place, so
// that reads report the corruption instead of silently missing records.
func TestCompactionSkipsCorruptSegment(t *testing.T) {
	fs := vfstest.NewMem()
	n := newNode(t, fs, "data")

	n.limits.FlushBytes = 64 << 10
	g := n.open()
	defer func() { n.close(g) }()
	parts, id := queue(t, g, 1, 1, kernel.RetainDay)
	fillSegments(t, g, g.Targets(parts...), 2)
	n.close(g)
	g = n.open()
	list := g.fsm.Log().Segments()
	f, err := fs.OpenFile("data/p1/segments/" + log.SegmentName(list[0].ID))
	must(t, err)
	var b [1]byte
	_, err = f.ReadAt(b[:], 100) // in the first batch
	must(t, err)
	b[0]++
	_, err = f.WriteAt(b[:], 100)
	must(t, err)
	must(t, f.Close())
	for ctx := soon(t); ; {
		ch, err := g.prop.command(fsm.MergeCommand([]uint64{list[0].ID, list[1].ID}))
		must(t, err) // retried, because compaction is a no-op during a flush
		<-ch
		if g.snapshots.Excluded() > 0 {
			break
		}
		must(t, g.Put(ctx, nil))
	}

	if after := g.fsm.Log().Segments(); fmt.Sprint(after[:2]) != fmt.Sprint(list[:2]) || g.Metrics().Merges.Load() != 0 {
		t.Fatalf("segments = %v, want %v and no compaction", after, list)
	}

	p, err := g.Partition(parts[0])
	must(t, err)
	_, err = p.Read(0, 1, nil)
	code(t, err, kernel.CodeUnavailable)
	if ready, _, _ := g.Count(id); ready == 0 {
		t.Error("no records are ready after the failed compaction, want some")
	}

	made, ctx := g.Metrics().Checkpoints.Load(), soon(t) // flushes still work
	g.snapshots.ProposeFlush()
	for g.Metrics().Checkpoints.Load() == made {
		must(t, g.Put(ctx, nil))
	}
}
