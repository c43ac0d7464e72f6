package log

import (
	"errors"
	"fmt"
	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/segment"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
	"io/fs"
	"slices"
	"testing"
)

// flip changes one bit of a file.
func flip(t *testing.T, fs vfs.FS, name string, pos int64) {
	t.Helper()
	f, err := fs.OpenFile(name)
	if err != nil {
		t.Fatal(err)
	}

	b := make([]byte, 1)
	if _, err := f.ReadAt(b, pos); err != nil {
		t.Fatal(err)
	}
	b[0] ^= 0x10
	if _, err := f.WriteAt(b, pos); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		t.Fatal(err)
	}
}

// readSkippingCorruption reads p with both Read and a Cursor, which must agree. It
// returns the readable records and the corrupt ranges that it skipped.
func readSkippingCorruption(t *testing.T, p *Partition) (got []rec, lost []CorruptionError) {
	t.Helper()
	for from := p.Start(); from < p.End(); {
		raw, err := p.Read(from, 1000, nil)
		var e *CorruptionError
		if errors.As(err, &e) {
			if !errors.Is(err, ErrCorrupt) || from < e.First || from > e.Last {
				t.Fatalf("Read(%d) = %v, want a corruption error that covers the offset", from, err)
			}
			lost = append(lost, *e)
			from = e.Last + 1
			continue
		}
		if err != nil {
			t.Fatal(err)
		}
		for len(raw) > 0 {
			b, rest, _ := record.Split(raw)
			var it record.Iter
			if err := it.Reset(b, nil); err != nil {
				t.Fatal(err)
			}
			for it.Next() {
				got = append(got, rec{it.View().Offset, string(it.View().Value)})
			}
			from, raw = record.LastOffset(b)+1, rest
		}
	}

	c := p.Cursor()
	var same []rec
	for {
		v, err := c.Next()
		var e *CorruptionError
		if errors.As(err, &e) {
			if _, again := c.Next(); !errors.As(again, &e) {
				t.Fatalf("second Next at a corrupt range = %v, want the corruption error again", again)
			}
			c.SeekTo(e.Last + 1)
			continue
		}
		if err != nil {
			t.Fatal(err)
		}
		if v == nil {
			break
		}
		same = append(same, rec{v.Offset, string(v.Value)})
	}

	equal(t, same, got)
	return got, lost
}

func TestCorruption(t *testing.T) {
	const n = 1000 // batches of 2: 8 index pages
	build := func() (*fixture, *Partition, *Manifest, segment.Run, []segment.Entry) {
		f := newFixture(t, 0)
		p := f.create(1)
		for i := range n {
			f.publish(batch(fmt.Sprint(i), 2, 0), p)
		}
		m := f.flush()
		seg, table, err := segment.Open(f.fs, f.log.path(m.Segments[0].ID))

		check(t, err)
		run := table.Runs[0]
		var entries []segment.Entry
		for i := range run.Pages() {
			page, err := seg.Page(&run, i)
			check(t, err)
			entries = append(entries, page...)
		}
		return f, p, m, run, entries
	}

	// The pages have about the same size, and all but the last are full.
	inPage := func(r segment.Run, page int64) int64 {
		return r.IndexPos + int64(r.IndexBytes)*(page*segment.PageEntries+40)/n
	}
	_, _, _, _, entries := build()
	block := slices.DeleteFunc(slices.Clone(entries), func(e segment.Entry) bool { return e.Pos != entries[500].Pos })

	if !block[0].InBlock() || block[0].Base == 0 || len(block) > n/2 {
		t.Fatalf("batch 500 is stored with %d others from offset %d on, want a block in the middle", len(block), block[0].Base)
	}

	cases := []struct {
		name        string
		pos         func(segment.Run, []segment.Entry) []int64
		first, last int64
	}{
		{"block", func(_ segment.Run, e []segment.Entry) []int64 {
			return []int64{e[500].Pos + 70}
		}, block[0].Base, block[len(block)-1].Last()},
		{"first block", func(_ segment.Run, e []segment.Entry) []int64 { return []int64{e[0].Pos + 70} }, 0, 255},
		{"first page", func(r segment.Run, _ []segment.Entry) []int64 { return []int64{r.IndexPos} }, 0, 255},
		{"page", func(r segment.Run, _ []segment.Entry) []int64 { return []int64{inPage(r, 4)} }, 1024, 1279},
		{"two pages", func(r segment.Run, _ []segment.Entry) []int64 { return []int64{inPage(r, 4), inPage(r, 3)} }, 768, 1279},
		{"last page", func(r segment.Run, _ []segment.Entry) []int64 { return []int64{inPage(r, 7)} }, 1792, 1999},
		{"position of the last page", func(r segment.Run, _ []segment.Entry) []int64 {
			return []int64{r.IndexPos + int64(r.IndexBytes) - 1}
		}, 1536, 1999},
	}

	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			f, p, m, run, entries := build()
			for _, pos := range c.pos(run, entries) {
				flip(t, f.fs, f.log.path(m.Segments[0].ID), pos)
			}
			got, lost := readSkippingCorruption(t, p)
			if len(lost) != 1 || lost[0].First != c.first || lost[0].Last != c.last {
				t.Fatalf("corrupt ranges = %v, want only offsets %d to %d", lost, c.first, c.last)
			}

			var want []rec
			for i := range n {
				for _, r := range numbered(fmt.Sprint(i), 2, int64(2*i)) {
					if r.offset < c.first || r.offset > c.last {
						want = append(want, r)
					}
				}
			}

			equal(t, got, want)
			if err := f.log.Check(m.Segments[0].ID); !errors.Is(err, ErrCorrupt) {
				t.Fatalf("Check = %v, want a corruption error", err)
			}
		})
	}
}

// A batch with a valid CRC but undecodable records is reported as undecodable.
func TestCorruptRecordsWithValidCRC(t *testing.T) {
	f := newFixture(t, 0)
	p := f.create(1)
	f.publish(batch("a", 2, 0), p)
	bad := batch("b", 2, 0)
	bad = fixHeader(append(bad[:record.HeaderSize], "rubbish"...), record.Zstd)
	f.publish(bad, p)
	lie := batch("c", 2, 0)
	lie[record.HeaderSize] = 0x7e // the first record's length
	f.publish(fixHeader(lie, record.None), p)
	f.publish(batch("d", 2, 0), p)
	want := append(numbered("a", 2, 0), numbered("d", 2, 6)...)
	for range 2 {
		c := p.Cursor()
		var got []rec
		var lost []string
		for len(got) < len(want) {
			v, err := c.Next()
			if e := AsDecodeError(err); e != nil {
				lost = append(lost, fmt.Sprint(e.First, "-", e.Last))
				c.SeekTo(e.Last + 1)
				continue
			}

			if err != nil || v == nil {
				t.Fatalf("Next = %v, %v; want a record", v, err)
			}
			got = append(got, rec{v.Offset, string(v.Value)})
		}

		equal(t, got, want)
		if fmt.Sprint(lost) != "[2-3 4-5]" {
			t.Fatalf("corrupt ranges = %v, want [2-3 4-5]", lost)
		}
		f.flush()
	}
}

// Reads from a missing or unreadable segment return ErrMissing, while other segments
// stay readable. Adopt makes the restored segment available.
func TestMissingSegment(t *testing.T) {
	f := newFixture(t, 0)
	p, q := f.create(1), f.create(2)
	f.publish(batch("a", 3, 0), p)
	f.flush()
	f.publish(batch("b", 3, 0), p)
	f.publish(batch("q", 3, 0), q)
	m := f.flush()
	f.publish(batch("c", 3, 0), p)
	m3 := f.flush()
	if err := f.log.Close(); err != nil {
		t.Fatal(err)
	}
	name := f.log.path(m.Segments[1].ID)
	size, _ := f.fs.Size(name)
	for _, how := range []string{"removed", "corrupt"} {
		saved := make([]byte, size)
		file, _ := f.fs.Open(name)

		if _, err := file.ReadAt(saved, 0); err != nil {
			t.Fatal(err)
		}
		if how == "removed" {
			if err := f.fs.Remove(name); err != nil {
				t.Fatal(err)
			}
		} else {
			flip(t, f.fs, name, size-segment.FooterSize-30) // the run table
		}

		g := open(t, f.fs, f.wal, 0, m3)
		missing := g.log.Missing()
		if len(missing) != 1 || missing[0].ID != m.Segments[1].ID ||
			!errors.Is(missing[0].Err, fs.ErrNotExist) && !errors.Is(missing[0].Err, ErrCorrupt) {
			t.Fatalf("%s: Missing = %v, want only the second segment", how, missing)
		}

		p, q = g.log.Partition(1), g.log.Partition(2)
		var gap *MissingError
		if _, err := p.Read(4, 100, nil); !errors.Is(err, ErrMissing) || !errors.As(err, &gap) || *gap != (MissingError{4, 5}) {
			t.Fatalf("Read(4) = %v, want ErrMissing for offsets 4 to 5", err)
		}

		c := q.Cursor()
		if _, err := c.Next(); !errors.Is(err, ErrMissing) {
			t.Fatalf("Next = %v, want ErrMissing", err)
		}
		if raw, err := p.Read(6, 100, nil); err != nil || record.BaseOffset(raw) != 6 {
			t.Fatalf("Read(6) did not return the batch after the gap; error: %v", err)
		}
		if raw, err := p.Read(0, 10000, nil); err != nil || record.LastOffset(raw) != 2 {
			t.Fatalf("Read(0) did not return the batch before the gap; error: %v", err)
		}

		if err := writeFile(g.fs, name, saved); err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(g.log.Check(missing[0].ID), g.log.Adopt(missing[0].ID)); err != nil {
			t.Fatal(err)
		}

		equal(t, scan(t, p, 0), append(append(numbered("a", 3, 0), numbered("b", 3, 3)...), numbered("c", 3, 6)...))
		if v, err := c.Next(); err != nil || string(v.Value) != "q/0" {
			t.Fatalf("Next after Adopt = %v, %v; want q/0", v, err)
		}

		if err := g.log.Adopt(missing[0].ID); err != nil { // replaces the segment with itself
			t.Fatalf("second Adopt failed: %v", err)
		}
		equal(t, scan(t, q, 0), numbered("q", 3, 0))
		if err := g.log.Adopt(999); !errors.Is(err, fs.ErrNotExist) {
			t.Fatalf("Adopt of an unknown segment = %v, want ErrNotExist", err)
		}

		if err := g.log.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestReadersWaitForMissingSegmentsUntilTheyAreDropped(t *testing.T) {
	f := newFixture(t, 0)
	p := f.create(1)
	var m *Manifest
	for i, label := range []string{"a", "b", "c", "d"} {
		f.publish(batch(label, 2, int64(10*i)), p)
		m = f.flush()
	}

	if err := errors.Join(f.log.Close(), f.fs.Remove(f.log.path(m.Segments[1].ID))); err != nil {
		t.Fatal(err)
	}
	flip(t, f.fs, f.log.path(m.Segments[3].ID), m.Segments[3].Size-segment.FooterSize-5)
	l, err := Open(f.fs, dir, Options{Cache: NewCache(0), Source: f.wal}, m)
	if err != nil {
		t.Fatal(err)
	}
	p = l.Partition(1)
	for i, lost := range map[int]OffsetRange{1: {2, 3}, 3: {6, 7}} {
		_, err := p.Read(lost.First, 1, nil)
		if last, known := UnreadableEnd(err, lost.First); !known || last != lost.Last {
			t.Fatalf("Read(%d) = %v, want to wait for the offsets up to %d", lost.First, err, lost.Last)
		}
		if got, err := l.WholeLosses(m.Segments[i].ID); err != nil ||
			fmt.Sprint(got) != fmt.Sprint([]Loss{{Partition: 1, Ranges: []OffsetRange{lost}}}) {
			t.Fatalf("WholeLosses of segment %d = %+v, %v; want %v", i, got, err, lost)
		}
	}

	if at, _, err := p.TimeOffset(11); at > 2 || AsPending(err) == nil {
		t.Errorf("TimeOffset(11) = %d, %v; want to wait, and at most 2", at, err)
	}

	for _, i := range []int{1, 3} {
		plan := l.Merge(m.Index+uint64(i), m.Segments[i].ID)
		plan.OmitAll()
		if err := errors.Join(plan.Write(), l.Install(plan)); err != nil {
			t.Fatal(err)
		}
		plan.Release()
	}

	if !l.Complete() || len(l.Segments()) != 2 {
		t.Errorf("segments after the drops = %+v, want two intact ones", l.Segments())
	}
	equal(t, scan(t, p, 0), append(numbered("a", 2, 0), numbered("c", 2, 4)...))

	for ts, want := range map[int64]int64{1: 1, 2: 4, 11: 4, 21: 5, 30: 8} {
		if at, _, err := p.TimeOffset(ts); at != want || err != nil {
			t.Errorf("TimeOffset(%d) = %d, %v; want %d", ts, at, err, want)
		}
	}

	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
}

// A permission error on a segment fails Open; the segment is not treated as lost.
func TestSegmentPermissionError(t *testing.T) {
	f := newFixture(t, 0)
	f.publish(batch("a", 2, 0), f.create(1))
	m := f.flush()
	if err := f.log.Close(); err != nil {
		t.Fatal(err)
	}
	disk := vfstest.NewFault(f.fs, vfstest.Rule{Op: vfstest.OpOpen, Name: "*.seg", Err: fs.ErrPermission})

	if _, err := Open(disk, dir, Options{Source: f.wal}, m); !errors.Is(err, fs.ErrPermission) {
		t.Fatalf("Open = %v, want ErrPermission", err)
	}
}

// Open repairs a corrupt segment header or footer on disk without losing records.
func TestRepair(t *testing.T) {
	for _, pos := range []int64{2, 7, -5, -20, -30} { // magic, version, the footer's magic, crc and positions
		f := newFixture(t, 0)
		p := f.create(1)
		f.publish(batch("a", 3, 0), p)
		m := f.flush()
		seg := m.Segments[0]
		if err := f.log.Close(); err != nil {
			t.Fatal(err)
		}
		if pos < 0 {
			pos += seg.Size
		}
		flip(t, f.fs, f.log.path(seg.ID), pos)
		g := open(t, f.fs, f.wal, 0, m)

		equal(t, scan(t, g.log.Partition(1), 0), numbered("a", 3, 0))
		if got := g.log.Repaired(); len(got) != 1 || got[0] != seg.ID {
			t.Errorf("byte %d corrupt: Repaired = %v, want the one segment", pos, got)
		}

		if err := errors.Join(g.log.Check(seg.ID), g.log.Close()); err != nil {
			t.Fatal(err)
		}
		g = open(t, f.fs, f.wal, 0, m)
		if len(g.log.Repaired()) != 0 {
			t.Errorf("byte %d corrupt: the second Open repaired the segment again", pos)
		}
	}
}
