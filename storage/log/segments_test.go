package log

import (
	"errors"
	"fmt"
	"testing"

	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// A full disk fails Plan.Write, but the log stays usable and the write can be retried.
func TestFullDisk(t *testing.T) {
	mem := vfstest.NewMem()
	fault := vfstest.NewFault(mem)
	f := open(t, fault, newWAL(), 0, &Manifest{})

	p := f.create(1)
	f.publish(batch("a", 3, 0), p)
	plan := f.log.BeginFlush(f.wal.append(nil))
	fault.Add(vfstest.Rule{Op: vfstest.OpWrite, Err: vfs.ErrNoSpace})
	if err := plan.Write(); !errors.Is(err, vfs.ErrNoSpace) {
		t.Fatalf("Write = %v, want vfs.ErrNoSpace", err)
	}
	if err := f.log.Install(plan); !errors.Is(err, ErrOrder) {
		t.Fatalf("Install = %v, want ErrOrder", err)
	}
	if names, _ := mem.List(dir); len(names) != 0 {
		t.Fatalf("files after the failed write = %v, want none", names)
	}

	f.publish(batch("b", 3, 0), p)
	fault.Clear()
	later := f.log.BeginFlush(f.wal.append(nil))
	if err := errors.Join(later.Write(), plan.Write()); err != nil {
		t.Fatal(err)
	}

	if err := f.log.Install(later); !errors.Is(err, ErrOrder) {
		t.Fatalf("Install = %v, want ErrOrder", err)
	}

	if err := errors.Join(f.log.Install(plan), f.log.Install(later)); err != nil {
		t.Fatal(err)
	}
	equal(t, scan(t, p, 0), append(numbered("a", 3, 0), numbered("b", 3, 3)...))

	m, _ := later.Manifest()
	if len(m.Segments) != 2 || m.Partitions[0].End != 6 {
		t.Fatalf("manifest = %v, want 2 segments and end offset 6", m)
	}
}

// Sweep removes a fully trimmed segment only when no checkpoint and no peer needs it.
func TestSweep(t *testing.T) {
	f := newFixture(t, 0)
	p := f.create(1)
	f.publish(batch("a", 3, 0), p)
	m1 := f.flush()
	p.Trim(3)
	f.publish(batch("b", 3, 0), p)
	m2 := f.flush()

	if len(m2.Segments) != 1 {
		t.Fatalf("manifest = %v, want it to omit the fully trimmed segment", m2)
	}

	files := func() int {
		names, err := f.fs.List(dir)
		if err != nil {
			t.Fatal(err)
		}
		return len(names)
	}

	release := f.log.Pin(m1)
	_, done, err := f.log.Send(m1.Segments[0].ID)
	if err != nil {
		t.Fatal(err)
	}

	for i, step := range []func(){func() {}, release, done} {
		if err := f.log.Sweep(m2); err != nil || files() != 2 {
			t.Fatalf("step %d: Sweep of a segment in use left %d files, want 2; error: %v", i, files(), err)
		}
		step()
	}

	if err := f.log.Sweep(m1, m2); err != nil || files() != 2 {
		t.Fatalf("Sweep with both manifests left %d files, want 2; error: %v", files(), err)
	}
	if err := f.log.Sweep(m2); err != nil || files() != 1 {
		t.Fatalf("Sweep with only the newer manifest left %d files, want 1; error: %v", files(), err)
	}
	if stats := f.log.Segments(); len(stats) != 1 || stats[0].Runs != 1 {
		t.Fatalf("Segments = %v, want one segment with one run", stats)
	}
}

// Segment compaction keeps one copy of each retained batch, and the next Sweep removes
// the source segments. A compaction that finds corruption can be abandoned without
// changing the log.
func TestCompactSegments(t *testing.T) {
	f := newFixture(t, 0)
	p := f.create(1)
	q := f.create(2)
	r := f.create(3)
	shared := batch("shared", 200, 0)
	var want []rec
	for i := range 4 {
		f.publish(batch(fmt.Sprint("p", i), 3, 0), p)
		f.publish(shared, q, r, p)
		want = append(append(want, numbered(fmt.Sprint("p", i), 3, int64(203*i))...), numbered("shared", 200, int64(203*i+3))...)
		f.flush()
	}

	p.Trim(204)
	f.log.Drop(2)
	segments := f.log.Segments()
	id := func(i int) uint64 { return segments[i].ID }
	apart := f.log.Merge(100, id(0), id(2))
	if err := apart.Write(); !errors.Is(err, ErrNotAdjacent) {
		t.Fatalf("Write = %v, want ErrNotAdjacent", err)
	}

	if err := f.log.AbortMerge(apart); err != nil {
		t.Fatal(err)
	}
	apart.Release()
	if err := f.log.Install(&Plan{log: f.log}); !errors.Is(err, ErrOrder) {
		t.Fatalf("Install = %v, want ErrOrder", err)
	}

	index := f.wal.append(nil)
	plan := f.log.Merge(index, id(1), id(2), 12345)
	early := f.log.Merge(index+1, id(0), index)
	if err := early.Write(); !errors.Is(err, ErrOrder) {
		t.Fatalf("Write = %v, want ErrOrder", err)
	}

	if err := f.log.AbortMerge(early); err != nil {
		t.Fatal(err)
	}
	early.Release()
	if err := errors.Join(plan.Write(), f.log.Install(plan)); err != nil {
		t.Fatal(err)
	}

	if _, err := plan.Manifest(); !errors.Is(err, ErrOrder) {
		t.Fatalf("Manifest = %v, want ErrOrder", err)
	}

	m := f.flush()
	if len(m.Segments) != 3 || m.Segments[0].ID != id(0) || m.Segments[1].ID != index || m.Segments[2].ID != id(3) {
		t.Fatalf("manifest = %v, want the compacted segment between the first and the last", m)
	}
	if size := m.Segments[1].Size; size > int64(2*len(shared)+2000) {
		t.Fatalf("compacted segment has %d bytes, want each shared batch stored only once", size)
	}

	plan.Release()
	if err := f.log.Sweep(m); err != nil || len(f.log.Segments()) != 3 {
		t.Fatalf("Sweep returned %v and left segments %v, want nil and 3 segments", err, f.log.Segments())
	}
	equal(t, scan(t, p, 204), want[204:])
	equal(t, fetch(t, p, 204, 1<<20), want[204:])

	got := scan(t, r, 190)
	if len(got) != 610 || got[10] != (rec{200, "shared/0"}) {
		t.Fatalf("read %d records starting with %v, want 610 with shared/0 at offset 200", len(got), got[:11])
	}

	flip(t, f.fs, f.log.path(id(3)), 300)
	bad := f.log.Merge(f.wal.append(nil), index, id(3))
	later := f.log.BeginFlush(f.wal.append(nil))
	if err := bad.Write(); !errors.Is(err, ErrCorrupt) {
		t.Fatalf("Write = %v, want a corruption error", err)
	}

	if err := errors.Join(f.log.AbortMerge(bad), later.Write(), f.log.Install(later)); err != nil {
		t.Fatal(err)
	}
	bad.Release()
	if m2, err := later.Manifest(); err != nil || fmt.Sprint(m2.Segments) != fmt.Sprint(m.Segments) {
		t.Fatalf("Manifest after a failed compaction = %v, %v; want the segments unchanged", m2, err)
	}
}

// Open keeps the segments of an older checkpoint until Sweep is called without its
// manifest.
func TestOpenKeepsOlderCheckpoint(t *testing.T) {
	f := newFixture(t, 0)
	p := f.create(1)
	f.publish(batch("a", 3, 0), p)
	m1 := f.flush()
	p.Trim(3)
	f.publish(batch("b", 3, 0), p)
	m2 := f.flush()
	if err := f.log.Close(); err != nil {
		t.Fatal(err)
	}
	l, err := Open(f.fs, dir, Options{Source: f.wal, Retained: []*Manifest{m1, m2}}, m2)
	if err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct {
		kept  []*Manifest
		files int
	}{{[]*Manifest{m1, m2}, 2}, {[]*Manifest{m2}, 1}, {[]*Manifest{m2}, 1}} {
		if err := l.Sweep(c.kept...); err != nil {
			t.Fatal(err)
		}
		if names, _ := f.fs.List(dir); len(names) != c.files {
			t.Fatalf("files after Sweep = %v, want %d", names, c.files)
		}
	}

	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	g := open(t, f.fs, f.wal, 0, m1) // removes the file that only m2 references
	if names, _ := f.fs.List(dir); len(names) != 0 || len(g.log.Missing()) != 1 {
		t.Fatalf("files = %v, Missing = %v; want no files and one missing segment", names, g.log.Missing())
	}
}
