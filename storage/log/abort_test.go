package log

import (
	"errors"
	"testing"

	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// After plans are aborted, written or not, the next flush includes exactly those of
// their records that have not been trimmed.
func TestAbortPlans(t *testing.T) {
	f := newFixture(t, 0)
	p, q := f.create(1), f.create(2)
	f.publish(batch("old", 2, 0), p, q)
	f.flush()
	f.publish(batch("a", 2, 0), p)
	f.publish(batch("a", 2, 0), q)
	first := f.log.BeginFlush(f.wal.append([]byte("flush")))
	f.publish(batch("b", 2, 0), p)
	second := f.log.BeginFlush(f.wal.append([]byte("flush")))
	if err := first.Write(); err != nil {
		t.Fatal(err)
	}
	q.Trim(4) // no longer needed
	f.publish(batch("c", 2, 0), p)
	if err := f.log.AbortAll(); err != nil {
		t.Fatal(err)
	}
	for _, plan := range []*Plan{first, second} {
		if err := plan.Write(); !plan.Aborted() || !errors.Is(err, ErrOrder) {
			t.Fatalf("Write of an aborted plan = %v, want ErrOrder and the plan marked as aborted", err)
		}
		if err := f.log.Install(plan); !errors.Is(err, ErrOrder) {
			t.Fatalf("Install of an aborted plan = %v, want ErrOrder", err)
		}
		plan.Release()
	}

	if names, _ := f.fs.List(dir); len(names) != 1 {
		t.Fatalf("files after the abort = %v, want only the first segment", names)
	}

	want := append(append(append(numbered("old", 2, 0), numbered("a", 2, 2)...), numbered("b", 2, 4)...), numbered("c", 2, 6)...)
	equal(t, scan(t, p, 0), want)
	m := f.flush()
	if n := f.log.HeadBytes(); len(m.Segments) != 2 || n != 0 {
		t.Fatalf("got %d segments and %d unflushed bytes, want 2 and 0", len(m.Segments), n)
	}
	equal(t, scan(t, p, 0), want)

	f.wal.cut(m.Index + 1)
	if err := f.log.Close(); err != nil {
		t.Fatal(err)
	}
	g := open(t, f.fs, f.wal, 0, m)
	equal(t, scan(t, g.log.Partition(1), 0), want)
	if start, end := g.log.Partition(2).Start(), g.log.Partition(2).End(); start != 4 || end != 4 {
		t.Fatalf("partition 2 covers [%d, %d), want [4, 4)", start, end)
	}
}

func TestCancelOfAnInstalledMergeFailsAlsoAfterALaterOneWasAborted(t *testing.T) {
	f := newFixture(t, 0)
	f.publish(batch("a", 2, 0), f.create(1))
	input := f.flush().Segments[0].ID

	installed := f.wal.append([]byte("merge"))
	plan := f.log.Merge(installed, input)
	if err := errors.Join(plan.Write(), f.log.Install(plan)); err != nil {
		t.Fatal(err)
	}
	plan.Release()

	aborted := f.wal.append([]byte("merge"))
	plan = f.log.Merge(aborted, installed)
	if err := f.log.AbortMerge(plan); err != nil {
		t.Fatal(err)
	}
	plan.Release()

	if !f.log.Cancel(aborted) {
		t.Error("Cancel of the aborted merge = false, want true")
	}
	if f.log.Cancel(installed) {
		t.Error("Cancel of the installed merge = true, want false")
	}
}

// On a full disk, a flush succeeds once the failed plan is aborted and all its records
// are trimmed.
func TestAbortPlansOnFullDisk(t *testing.T) {
	f := newFixture(t, 0)
	f.log.fs = vfstest.NewFault(f.fs, vfstest.Rule{Op: vfstest.OpWrite, Name: "*.tmp", Err: vfs.ErrNoSpace})

	p := f.create(1)
	f.publish(batch("a", 2, 0), p)
	plan := f.log.BeginFlush(f.wal.append([]byte("flush")))
	if err := plan.Write(); !errors.Is(err, vfs.ErrNoSpace) {
		t.Fatalf("Write = %v, want ErrNoSpace", err)
	}

	if err := f.log.AbortAll(); err != nil {
		t.Fatal(err)
	}
	plan.Release()
	p.Trim(2)
	if m := f.flush(); len(m.Segments) != 0 {
		t.Fatalf("manifest = %+v, want no segments", m)
	}
}
