package segment

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

const name = "1.seg"

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// allEntries reads the index of a run.
func allEntries(t testing.TB, f *File, r *Run) (entries []Entry) {
	t.Helper()
	for i := range r.Pages() {
		page, err := f.Page(r, i)
		must(t, err)
		entries = append(entries, page...)
	}
	return entries
}

func batch(value string) []byte {
	var b record.Builder
	b.Append(&record.Record{Value: []byte(value), Timestamp: 5})
	b.Append(&record.Record{Timestamp: 7})
	return b.Finish(nil)
}

// value returns the value of batch i of partition 3. Batches 200 to 249 do not compress, and 150 is large.
func value(i int) string {
	switch {
	case i == 150:
		return strings.Repeat("large", 7_000)
	case i >= 200 && i < 250:
		return noise(uint64(i), 2000)
	}
	return fmt.Sprint("three-", i, strings.Repeat("x", 10*(i%50)))
}

func noise(seed uint64, n int) string {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8)}).Read(b) // never fails
	return string(b)
}

// build writes a segment of partitions 3 (300 batches) and 9 (a batch of its
// own and two that it shares with 3).
func build(t testing.TB, fs vfs.FS) (size int64, sum uint64) {
	t.Helper()
	file, err := fs.Create(name)
	must(t, err)

	w := NewWriter(file, 77)
	var three []Entry
	for i := range 300 {
		b := batch(value(i))
		three = append(three, Entry{
			Base:      int64(10 * i),
			Length:    int32(len(b)),
			LastDelta: 1,
			MaxTime:   int64(i),
			Appended:  int64(1000 - i%7),
			Shared:    i < 2,
		})
		must(t, w.Append(b, nil))
	}

	w.EndBlock()
	own := batch("nine")
	must(t, w.Append(own, nil))

	w.BeginRun(3)
	for i, e := range three {
		w.Add(e, i)
	}
	must(t, w.EndRun())

	w.BeginRun(9)
	w.Add(Entry{Base: 4, Length: int32(len(own)), LastDelta: 1, MaxTime: 7}, 300)
	for i, e := range three[:2] {
		e.Base = int64(6 + 2*i)
		w.Add(e, i)
	}
	must(t, w.EndRun())

	size, sum, err = w.Finish()
	if err := errors.Join(err, file.Sync(), file.Close()); err != nil {
		t.Fatal(err)
	}
	return size, sum
}

func raw(t testing.TB, fs vfs.FS) []byte {
	t.Helper()
	f, err := fs.Open(name)
	if err != nil {
		t.Fatal(err)
	}

	size, _ := f.Size()
	b := make([]byte, size)
	if _, err := f.ReadAt(b, 0); err != nil {
		t.Fatal(err)
	}
	return b
}

func with(t testing.TB, content []byte) vfs.FS {
	t.Helper()
	fs := vfstest.NewMem()

	f, err := fs.Create(name)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteAt(content, 0); err != nil {
		t.Fatal(err)
	}
	return fs
}

func TestRoundTrip(t *testing.T) {
	fs := vfstest.NewMem()
	size, sum := build(t, fs)
	f, table, err := Open(fs, name)
	if err != nil {
		t.Fatal(err)
	}

	if f.ID() != 77 || f.Size() != size || f.Checksum() != sum || f.Verify() != nil {
		t.Fatalf("ID, Size, Checksum, Verify = %d, %d, %x, %v; want the writer's values and no error",
			f.ID(), f.Size(), f.Checksum(), f.Verify())
	}

	runs := table.Runs
	if r := runs[0]; r.Base != 0 || r.End != 2992 || r.MaxTime != 299 || r.Entries != 300 {
		t.Fatalf("first run = %+v, want offsets [0, 2992), MaxTime 299 and 300 entries", r)
	}
	if len(runs) != 2 || runs[0].Partition != 3 || runs[1].Partition != 9 || runs[0].Pages() != 3 {
		t.Fatalf("runs = %+v, want partitions 3 (3 index pages) and 9", runs)
	}
	if r := runs[0]; r.Stored > size || r.Stored < size-300 || table.Saved < r.Bytes-r.Stored {
		t.Errorf("first run takes %d of %d bytes and %d are saved, want nearly all and about %d",
			r.Stored, size, table.Saved, r.Bytes-r.Stored)
	}

	want := map[uint64][]byte{9: batch("nine")}
	record.Stamp(want[9], 4, 0)
	for i := range 300 {
		b := batch(value(i))
		record.Stamp(b, int64(10*i), 0)
		want[3] = append(want[3], b...)
		record.Stamp(b, int64(6+2*i), 0)
		if i < 2 {
			want[9] = append(want[9], b...)
		}
	}

	for _, r := range runs {
		got, err := f.Batches([]byte("before"), new(RecentBlocks), allEntries(t, f, &r)...)
		if err != nil || string(got) != "before"+string(want[r.Partition]) {
			t.Fatalf("partition %d: Batches returned %d bytes and %v, want the %d that were written",
				r.Partition, len(got), err, len(want[r.Partition]))
		}
	}

	for i, e := range allEntries(t, f, &runs[0]) {
		if e.MaxTime != int64(i) || e.Appended != int64(1000-i%7) || e.Shared != (i < 2) {
			t.Fatalf("entry %d = %+v, want the fields that were written", i, e)
		}
	}

	again := vfstest.NewMem()
	if size2, sum2 := build(t, again); size2 != size || sum2 != sum || !bytes.Equal(raw(t, fs), raw(t, again)) {
		t.Fatal("writing the same input twice produced different files")
	}
	sent, err := io.ReadAll(f.Reader())
	if err != nil || !bytes.Equal(sent, raw(t, fs)) {
		t.Fatal("Reader did not return the file's contents; error:", err)
	}
}

func TestWrongVersion(t *testing.T) {
	fs := vfstest.NewMem()
	build(t, fs)
	b := raw(t, fs)
	b[len(headMagic)]++
	binary.BigEndian.PutUint32(b[HeaderSize-crcSize:], crc(b[:HeaderSize-crcSize]))
	if _, _, err := Open(with(t, b), name); !errors.Is(err, ErrVersion) {
		t.Fatalf("Open = %v, want ErrVersion", err)
	}
}

// Open detects truncation, and bit flips outside the batches and index pages. Verify
// detects all other bit flips.
func TestCorruptionIsDetected(t *testing.T) {
	fs := vfstest.NewMem()
	build(t, fs)
	whole := raw(t, fs)
	for cut := 0; cut < len(whole); cut += 1 + cut%97 + cut/50 {
		if _, _, err := Open(with(t, whole[:cut]), name); !errors.Is(err, ErrCorrupt) {
			t.Fatalf("Open of a file truncated at %d = %v, want a corruption error", cut, err)
		}
	}

	_, runs, err := Open(fs, name)
	must(t, err)
	for pos := range whole {
		table := pos < HeaderSize || int64(pos) >= runs.Pos
		if !table && pos%4999 != 0 {
			continue
		}
		b := bytes.Clone(whole)
		b[pos] ^= 4
		g, _, err := Open(with(t, b), name)
		if table {
			if !errors.Is(err, ErrCorrupt) {
				t.Fatalf("byte %d corrupt: Open = %v, want a corruption error", pos, err)
			}
			continue
		}
		if err != nil {
			t.Fatal(err)
		}

		if err := g.Verify(); !errors.Is(err, ErrCorrupt) {
			t.Fatalf("byte %d corrupt: Verify = %v, want a corruption error", pos, err)
		}
	}
}

// Batches returns the batches that precede a corrupt batch or block.
func TestBatchesStopsAtCorruption(t *testing.T) {
	fs := vfstest.NewMem()
	build(t, fs)
	f, table, err := Open(fs, name)
	must(t, err)
	entries := allEntries(t, f, &table.Runs[0])

	for what, bad := range map[string]int{"batch": 225, "block": 151} {
		if got := entries[bad].InBlock(); got != (what == "block") {
			t.Fatalf("%s: InBlock = %v", what, got)
		}
		b := raw(t, fs)
		b[entries[bad].Pos+63] ^= 1
		g, _, err := Open(with(t, b), name)
		must(t, err)

		out, err := g.Batches(nil, new(RecentBlocks), entries...)
		var e *CorruptionError
		if !errors.As(err, &e) || e.First != entries[bad].Base ||
			e.Last != entries[bad].Last() || e.Pos != entries[bad].Pos || !e.Permanent {
			t.Fatalf("%s: Batches = %v, want permanent corruption at offset %d", what, err, entries[bad].Base)
		}
		if want, _ := f.Batches(nil, new(RecentBlocks), entries[:bad]...); !bytes.Equal(out, want) {
			t.Fatalf("%s: Batches returned %d bytes, want the %d before the corruption", what, len(out), len(want))
		}
	}
}

// FuzzOpen checks that reading an arbitrary file with valid CRCs does not panic.
func FuzzOpen(f *testing.F) {
	fs := vfstest.NewMem()
	build(f, fs)
	whole := raw(f, fs)
	f.Add(whole)
	f.Add(whole[len(whole)-FooterSize-100:])
	f.Fuzz(func(t *testing.T, b []byte) {
		if len(b) < HeaderSize+FooterSize {
			return
		}
		repair(b)
		file, table, err := Open(with(t, b), name)
		if err != nil {
			return
		}
		for _, r := range table.Runs {
			for p := range min(r.Pages(), 4) {
				if page, err := file.Page(&r, p); err == nil {
					_, _ = file.Batches(nil, new(RecentBlocks), page...)
				}
			}
		}
		_ = file.Verify()
	})
}

// repair sets the magic numbers and the CRCs of header, footer and table.
func repair(b []byte) {
	copy(b, headMagic)
	b[len(headMagic)] = Version
	binary.BigEndian.PutUint32(b[HeaderSize-crcSize:], crc(b[:HeaderSize-crcSize]))
	foot := b[len(b)-FooterSize:]
	if pos := binary.BigEndian.Uint64(foot); pos < uint64(len(b)-FooterSize) {
		binary.BigEndian.PutUint32(foot[8:], crc(b[pos:len(b)-FooterSize]))
	}
	binary.BigEndian.PutUint32(foot[20:], crc(foot[:20]))
	copy(foot[24:], tailMagic)
}
