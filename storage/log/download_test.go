package log

import (
	"errors"
	"io/fs"
	"testing"

	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// raw returns the contents of a segment file.
func raw(t *testing.T, l *Log, id uint64) []byte {
	t.Helper()
	r, done, err := l.Send(id)
	if err != nil {
		t.Fatal(err)
	}
	defer done()
	b := make([]byte, r.Size())
	if _, err := r.ReadAt(b, 0); err != nil {
		t.Fatal(err)
	}
	return b
}

// An interrupted fetch resumes at its offset, even after a restart. A fetch of corrupt
// data restarts from zero, and a fetch of an unknown segment fails.
func TestFetch(t *testing.T) {
	f := newFixture(t, 0)
	p := f.create(1)
	f.publish(batch("a", 300, 0), p)
	m := f.flush()
	id := m.Segments[0].ID
	bytes := raw(t, f.log, id)
	if err := errors.Join(f.log.Close(), f.fs.Remove(f.log.path(id))); err != nil {
		t.Fatal(err)
	}
	g := open(t, f.fs, f.wal, 0, m)

	if g.log.Complete() {
		t.Fatal("log reports that it is fully replicated although a segment is missing")
	}

	part, err := g.log.Fetch(id)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := part.Write(bytes[:1000]); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(part.Stop(), g.log.Close()); err != nil {
		t.Fatal(err)
	}

	g = open(t, f.fs, f.wal, 0, m)
	part, err = g.log.Fetch(id)
	if err != nil || part.Offset() != 1000 || part.Size() != int64(len(bytes)) {
		t.Fatalf("resumed fetch starts at %d, want 1000; error: %v", part.Offset(), err)
	}

	wrong := append([]byte(nil), bytes[1000:]...)
	wrong[50] ^= 1
	if _, err := part.Write(append(wrong, 0)); !errors.Is(err, ErrCorrupt) {
		t.Fatalf("Write beyond the segment size = %v, want a corruption error", err)
	}

	if _, err := part.Write(wrong); err != nil {
		t.Fatal(err)
	}
	if err := part.Finish(); !errors.Is(err, ErrCorrupt) {
		t.Fatalf("Finish with corrupt data = %v, want a corruption error", err)
	}

	part, err = g.log.Fetch(id)
	if err != nil || part.Offset() != 0 {
		t.Fatalf("fetch after corruption starts at %d, want 0; error: %v", part.Offset(), err)
	}

	if _, err = part.Write(bytes); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(part.Finish(), g.log.Adopt(id)); err != nil {
		t.Fatal(err)
	}

	equal(t, scan(t, g.log.Partition(1), 0), numbered("a", 300, 0))
	if _, err := g.log.Fetch(12345); !errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("Fetch of an unknown segment = %v, want ErrNotExist", err)
	}
	if names, _ := g.fs.List(dir); len(names) != 1 || !g.log.Complete() {
		t.Fatalf("files after the fetch = %v, want one and a fully replicated log", names)
	}
}

func TestFetchThatResumesAfterFailedSyncIsDurable(t *testing.T) {
	disk := vfstest.NewMem()
	fault := vfstest.NewFault(disk)
	f := newFixture(t, 0)

	f.publish(batch("a", 300, 0), f.create(1))
	m := f.flush()
	id := m.Segments[0].ID
	content := raw(t, f.log, id)
	l, err := Open(fault, dir, Options{}, m)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	fault.Add(vfstest.Rule{Op: vfstest.OpSync, Times: 1, Err: vfs.ErrNoSpace})
	for _, want := range []error{vfs.ErrNoSpace, nil} {
		part, err := l.Fetch(id)
		if err != nil {
			t.Fatal(err)
		}
		_, err = part.Write(content[part.Offset():])
		if err = errors.Join(err, part.Finish()); !errors.Is(err, want) {
			t.Fatalf("fetch = %v, want %v", err, want)
		}
	}

	after, err := Open(disk.CrashClone(nil), dir, Options{}, m)
	if err != nil {
		t.Fatal(err)
	}
	defer after.Close()
	if err := after.Check(id); err != nil || !after.Complete() {
		t.Errorf("check of the segment after a power loss = %v, complete = %t; want it intact", err, after.Complete())
	}
}

// A cursor positioned just before a missing segment does not skip its records when the
// segment is restored.
func TestCursorReadsRestoredSegment(t *testing.T) {
	f := newFixture(t, 0)
	p := f.create(1)
	f.publish(batch("a", 10, 0), p)
	f.flush()
	f.publish(batch("b", 10, 0), p)
	f.flush()
	f.publish(batch("c", 10, 0), p)
	m := f.flush()
	id := m.Segments[1].ID
	bytes := raw(t, f.log, id)
	if err := errors.Join(f.log.Close(), f.fs.Remove(f.log.path(id))); err != nil {
		t.Fatal(err)
	}
	f = open(t, f.fs, f.wal, 0, m)
	p = f.log.Partition(1)
	c := p.Cursor()
	for range 10 {
		if _, err := c.Next(); err != nil {
			t.Fatal(err)
		}
	}

	part, err := f.log.Fetch(id)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := part.Write(bytes); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(part.Finish(), f.log.Adopt(id)); err != nil {
		t.Fatal(err)
	}
	for {
		v, err := c.Next()
		if errors.Is(err, ErrMissing) {
			continue // the cursor's snapshot was stale; the next call refreshes it
		}
		if err != nil || v == nil || v.Offset != 10 {
			t.Fatalf("Next = %+v, %v; want offset 10", v, err)
		}
		return
	}
}

// Fetching a corrupt segment again repairs it while a cursor is reading it.
func TestFetchRepairsOpenSegment(t *testing.T) {
	f := newFixture(t, 0)
	p := f.create(1)
	for range 20 {
		f.publish(packBatch(batch("a", 10, 0)), p) // not in a block, which the cursor would hold
	}
	m := f.flush()
	id := m.Segments[0].ID
	bytes := raw(t, f.log, id)
	c := p.Cursor()
	if _, err := c.Next(); err != nil {
		t.Fatal(err)
	}
	flip(t, f.fs, f.log.path(id), int64(len(bytes))/2+40)

	if _, lost := readSkippingCorruption(t, p); len(lost) == 0 {
		t.Fatal("reading the corrupt segment reported no corruption")
	}

	for range 19 {
		if _, err := c.Next(); err != nil {
			t.Fatal(err)
		}
	}

	part, err := f.log.Fetch(id)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := part.Write(bytes); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(part.Finish(), f.log.Adopt(id)); err != nil {
		t.Fatal(err)
	}

	if got, lost := readSkippingCorruption(t, p); len(lost) > 0 || len(got) != 200 {
		t.Fatalf("after the repair: %d records, corrupt ranges %v; want 200 and none", len(got), lost)
	}

	for range 180 {
		if v, err := c.Next(); err != nil || v == nil {
			t.Fatalf("Next after the repair = %v, %v; want a record", v, err)
		}
	}

	f.log.Drop(1)
	part, err = f.log.Fetch(id)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := part.Write(bytes); err != nil {
		t.Fatal(err)
	}
	if err := f.log.Sweep(); err != nil {
		t.Fatal(err)
	}
	if err := part.Finish(); err != nil {
		t.Fatal(err)
	}

	if err := f.log.Adopt(id); !errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("Adopt of a segment removed by Sweep = %v, want ErrNotExist", err)
	}
	if names, _ := f.fs.List(dir); len(names) != 0 {
		t.Fatalf("files after Sweep = %v, want none", names)
	}
}
