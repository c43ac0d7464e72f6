package wal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"math/rand"
	"slices"
	"sync"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

func openTest(t testing.TB, fs vfs.FS, o Options) *WAL {
	t.Helper()
	o.NoPrecreate = true
	w, err := Open(fs, "wal", o)
	if err != nil {
		t.Fatal(err)
	}
	return w
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func entries(from, to uint64, size int) []*raft.Log {
	var logs []*raft.Log
	for i := from; i <= to; i++ {
		logs = append(logs, &raft.Log{Index: i, Term: 1, Data: bytes.Repeat([]byte{byte(i)}, size)})
	}
	return logs
}

func bounds(g *Group) [2]uint64 {
	first, _ := g.FirstIndex()
	last, _ := g.LastIndex()
	return [2]uint64{first, last}
}

// hashicorp/raft compares these errors by identity or text, so they must not be wrapped.
func TestExactErrors(t *testing.T) {
	w := openTest(t, vfstest.NewMem(), Options{})
	defer w.Close()

	g := w.Group(1)
	if err := g.GetLog(1, &raft.Log{}); err != raft.ErrLogNotFound { // the library compares with ==
		t.Errorf("GetLog = %v, want raft.ErrLogNotFound", err)
	}
	if _, err := g.Get([]byte("k")); err == nil || err.Error() != "not found" {
		t.Errorf("Get = %v, want \"not found\"", err)
	}
	if _, err := g.GetUint64([]byte("k")); err == nil || err.Error() != "not found" {
		t.Errorf("GetUint64 = %v, want \"not found\"", err)
	}
}

func TestLog(t *testing.T) {
	disk := vfstest.NewMem()
	w := openTest(t, disk, Options{TailCacheBytes: 1000})

	g := w.Group(3)
	must(t, g.StoreLogs(entries(5, 20, 100))) // an empty log may start at any index
	steps := []struct {
		name   string
		do     func() error
		fails  bool
		expect [2]uint64
	}{
		{"gap", func() error { return g.StoreLogs(entries(22, 23, 1)) }, true, [2]uint64{5, 20}},
		{"again", func() error { return g.StoreLogs(entries(20, 20, 1)) }, true, [2]uint64{5, 20}},
		{"hole in the batch", func() error { return g.StoreLogs([]*raft.Log{{Index: 21}, {Index: 23}}) }, true, [2]uint64{5, 20}},
		{"inside", func() error { return g.DeleteRange(7, 8) }, true, [2]uint64{5, 20}},
		{"below", func() error { return g.DeleteRange(1, 4) }, false, [2]uint64{5, 20}},
		{"above", func() error { return g.DeleteRange(21, 99) }, false, [2]uint64{5, 20}},
		{"prefix", func() error { return g.DeleteRange(1, 7) }, false, [2]uint64{8, 20}},
		{"suffix", func() error { return g.DeleteRange(18, 20) }, false, [2]uint64{8, 17}},
		{"append", func() error { return g.StoreLogs(entries(18, 19, 10)) }, false, [2]uint64{8, 19}},
		{"all", func() error { return g.DeleteRange(8, 19) }, false, [2]uint64{0, 0}},
		{"append to the emptied log", func() error { return g.StoreLogs(entries(3, 4, 10)) }, false, [2]uint64{3, 4}},
		{"index zero", func() error { return g.StoreLogs(entries(0, 0, 10)) }, true, [2]uint64{3, 4}},
	}

	for _, s := range steps {
		if err := s.do(); (err != nil) != s.fails {
			t.Errorf("%s: error = %v, want failure: %v", s.name, err, s.fails)
		}
		if got := bounds(g); got != s.expect {
			t.Errorf("%s: index range = %v, want %v", s.name, got, s.expect)
		}

		must(t, w.Close())
		w = openTest(t, disk, Options{TailCacheBytes: 1000})
		g = w.Group(3)
		if got := bounds(g); got != s.expect {
			t.Errorf("%s: index range after reopening = %v, want %v", s.name, got, s.expect)
		}
	}
	must(t, w.Close())
}

// The newest entries are served from memory without copying.
func TestTailCache(t *testing.T) {
	disk := vfstest.NewMem()
	fault := vfstest.NewFault(disk)
	w := openTest(t, fault, Options{TailCacheBytes: 10 * (1000 + cacheOverhead)})
	defer w.Close()

	g := w.Group(1)
	logs := entries(1, 30, 1000)
	must(t, g.StoreLogs(logs))
	fault.Add(vfstest.Rule{Op: vfstest.OpRead, Err: io.ErrUnexpectedEOF})
	for i := uint64(21); i <= 30; i++ {
		data, err := g.Data(i)
		must(t, err)
		if &data[0] != &logs[i-1].Data[0] {
			t.Errorf("entry %d was copied, want the cached slice", i)
		}
	}

	if _, err := g.Data(20); err == nil {
		t.Error("entry 20 was served from the cache, want a disk read")
	}

	fault.Clear()
	if data, err := g.Data(20); err != nil || !bytes.Equal(data, logs[19].Data) {
		t.Errorf("entry 20 differs from the one written; error: %v", err)
	}
	if got, want := g.Bytes(11, 20), 10*frameSize(1000, 0); got != want {
		t.Errorf("Bytes(11, 20) = %d, want %d", got, want)
	}
	if got, want := g.Bytes(0, 99), 30*frameSize(1000, 0); got != want {
		t.Errorf("Bytes(0, 99) = %d, want %d", got, want)
	}
}

func TestTermDoesNotReadTheDisk(t *testing.T) {
	fault := vfstest.NewFault(vfstest.NewMem())
	w := openTest(t, fault, Options{TailCacheBytes: 1})
	defer w.Close()
	g := w.Group(1)
	must(t, g.StoreLogs(entries(1, 3, 1000)))

	fault.Add(vfstest.Rule{Op: vfstest.OpRead, Err: io.ErrUnexpectedEOF})
	if term, err := g.Term(1); err != nil || term != 1 {
		t.Errorf("Term(1) = %d, %v; want 1", term, err)
	}
	if _, err := g.Term(4); !errors.Is(err, raft.ErrLogNotFound) {
		t.Errorf("Term(4): got the error %v, want %v", err, raft.ErrLogNotFound)
	}
}

// TestCorruption flips bits throughout a synced log. Open must not lose entries
// silently, except in the last write: corruption there looks like a torn write and is
// truncated.
func TestCorruption(t *testing.T) {
	disk := vfstest.NewMem()
	w := openTest(t, disk, Options{FileSize: 4 << 10, Rand: rand.New(rand.NewSource(1))})

	g := w.Group(1)
	for i := uint64(1); i <= 12; i++ {
		must(t, g.StoreLogs(entries(i, i, 400)))
	}
	lastEnd := w.cur.end - frameSize(400, 0)
	lastFile := w.cur.name

	if w.Stats().Files < 2 {
		t.Fatal("log has one file, want at least 2")
	}

	must(t, w.Close())
	names, err := disk.List("wal")
	must(t, err)
	for _, name := range names {
		name = "wal/" + name
		size, err := disk.Size(name)
		must(t, err)
		for off := int64(0); off < size; off += 7 {
			clone := disk.CrashClone(nil)
			f, err := clone.OpenFile(name)
			must(t, err)

			b := make([]byte, 1)
			_, err = f.ReadAt(b, off)
			must(t, err)
			b[0] ^= 0x40
			_, err = f.WriteAt(b, off)
			must(t, err)
			w, err := Open(clone, "wal", Options{FileSize: 4 << 10, NoPrecreate: true})
			if err != nil {
				if !errors.Is(err, ErrCorrupt) {
					t.Fatalf("%s corrupt at %d: Open = %v, want ErrCorrupt", name, off, err)
				}
				continue
			}

			last, _ := w.Group(1).LastIndex()
			atEnd := name == lastFile && off >= lastEnd
			for i := uint64(1); i <= last; i++ {
				_, err := w.Group(1).Data(i)
				must(t, err)
			}

			if last != 12 && !atEnd {
				t.Errorf("%s corrupt at %d: entries after %d were lost without an error", name, off, last)
			}
			must(t, w.Close())
		}
	}
}

// A read detects corruption that occurred after Open.
func TestBitRot(t *testing.T) {
	disk := vfstest.NewMem()
	w := openTest(t, disk, Options{TailCacheBytes: 1})
	defer w.Close()

	g := w.Group(1)
	must(t, g.StoreLogs(entries(1, 3, 2000)))
	f, err := disk.OpenFile(w.cur.name)
	must(t, err)
	_, err = f.WriteAt([]byte("rot"), fileHeaderSize+frameSize(0, 0)+frameHeaderSize+100)
	must(t, err)

	if _, err := g.Data(1); !errors.Is(err, ErrCorrupt) {
		t.Errorf("Data of a corrupt entry = %v, want ErrCorrupt", err)
	}

	if _, err := g.Data(2); err != nil {
		t.Error(err)
	}
}

func TestMissingFile(t *testing.T) {
	disk := vfstest.NewMem()
	w := openTest(t, disk, Options{FileSize: 4 << 10})

	for i := uint64(1); i <= 30; i++ {
		must(t, w.Group(1).StoreLogs(entries(i, i, 500)))
	}
	must(t, w.Close())
	for _, seq := range []uint64{1, 2} {
		clone := disk.CrashClone(nil)
		must(t, clone.Remove(fileName("wal", seq)))
		if _, err := Open(clone, "wal", Options{}); !errors.Is(err, ErrCorrupt) {
			t.Errorf("Open without file %d = %v, want ErrCorrupt", seq, err)
		}
	}
}

func TestVersion(t *testing.T) {
	disk := vfstest.NewMem()
	must(t, openTest(t, disk, Options{}).Close())
	f, err := disk.OpenFile(fileName("wal", 1))
	must(t, err)
	_, err = f.WriteAt([]byte{fileVersion + 1}, 4)
	must(t, err)

	if _, err := Open(disk, "wal", Options{}); !errors.Is(err, ErrCorrupt) {
		t.Errorf("Open with a corrupt version byte = %v, want ErrCorrupt", err)
	}

	head := make([]byte, fileHeaderSize)
	_, err = f.ReadAt(head, 0)
	must(t, err)
	binary.LittleEndian.PutUint32(head[20:], crc32.Checksum(head[:20], castagnoli))
	_, err = f.WriteAt(head, 0)
	must(t, err)

	if _, err := Open(disk, "wal", Options{}); !errors.Is(err, ErrVersion) {
		t.Errorf("Open with an unsupported version = %v, want ErrVersion", err)
	}
}

func TestLock(t *testing.T) {
	disk := vfstest.NewMem()
	w := openTest(t, disk, Options{})
	if _, err := Open(disk, "wal", Options{}); !errors.Is(err, vfs.ErrLocked) {
		t.Errorf("second Open = %v, want ErrLocked", err)
	}
	must(t, w.Close())
	must(t, openTest(t, disk, Options{}).Close())
}

// The term and the candidate of a vote are persisted atomically.
func TestVote(t *testing.T) {
	disk := vfstest.NewMem()
	w := openTest(t, disk, Options{})

	g := w.Group(1)
	must(t, g.SetUint64([]byte(keyVoteTerm), 3))
	must(t, g.Set([]byte(keyVoteCandidate), []byte("a")))
	syncs := w.Stats().Syncs
	must(t, g.SetUint64([]byte(keyVoteTerm), 4))
	if got := w.Stats().Syncs; got != syncs {
		t.Error("the vote's term was synced without its candidate")
	}

	reopened := openTest(t, disk.CrashClone(nil), Options{})
	if term, err := reopened.Group(1).GetUint64([]byte(keyVoteTerm)); err != nil || term != 3 {
		t.Errorf("vote term after an incomplete vote = %d, %v; want 3", term, err)
	}

	must(t, g.Set([]byte(keyVoteCandidate), []byte("b")))
	reopened = openTest(t, disk.CrashClone(nil), Options{})
	if term, err := reopened.Group(1).GetUint64([]byte(keyVoteTerm)); err != nil || term != 4 {
		t.Errorf("vote term after a complete vote = %d, %v; want 4", term, err)
	}
	must(t, w.Close())
}

// With SkipSync, a power loss may drop the newest acknowledged entries, but the log
// opens and has no gaps.
func TestSkipSync(t *testing.T) {
	for seed := range int64(100) {
		rng := rand.New(rand.NewSource(seed))
		disk := vfstest.NewMem()

		opts := Options{FileSize: 8 << 10, SkipSync: true}
		w := openTest(t, disk, opts)
		last := map[uint32]uint64{}
		for range 20 + rng.Intn(100) {
			id := uint32(1 + rng.Intn(3))
			n := uint64(1 + rng.Intn(3))
			must(t, w.Group(id).StoreLogs(entries(last[id]+1, last[id]+n, rng.Intn(700))))
			last[id] += n
			if rng.Intn(10) == 0 {
				must(t, w.Group(id).DeleteRange(1, last[id]/2))
			}
		}

		w = openTest(t, disk.CrashClone(rng), opts)
		for _, id := range w.Groups() {
			b := bounds(w.Group(id))
			for i := b[0]; i > 0 && i <= b[1]; i++ {
				_, err := w.Group(id).Data(i)
				must(t, err)
			}
			if b[1] > last[id] {
				t.Errorf("seed %d: recovered entry %d, which was never written", seed, b[1])
			}
		}
		must(t, w.Close())
	}
}

// Many groups append and truncate concurrently, with background preallocation. A power
// loss midway must not lose acknowledged entries.
func TestConcurrent(t *testing.T) {
	disk := vfstest.NewMem()
	w, err := Open(disk, "wal", Options{FileSize: 32 << 10, TailCacheBytes: 4 << 10})
	must(t, err)

	const groups, rounds = 8, 60
	var mu sync.Mutex
	confirmed := map[uint32]uint64{}
	var left *vfstest.MemFS
	var promised map[uint32]uint64
	var wg sync.WaitGroup
	for id := uint32(1); id <= groups; id++ {
		wg.Go(func() {
			g := w.Group(id)
			for i := uint64(0); i < rounds; i++ {
				if err := g.StoreLogs(entries(1+3*i, 3+3*i, 300)); err != nil {
					t.Error(err)
					return
				}

				mu.Lock()
				confirmed[id] = 3 + 3*i
				if id == 1 && i == rounds/2 {
					promised = map[uint32]uint64{}
					for k, v := range confirmed {
						promised[k] = v
					}
					left = disk.CrashClone(rand.New(rand.NewSource(7)))
				}

				mu.Unlock()
				if i%10 == 9 {
					if err := g.DeleteRange(1, 3*i-5); err != nil {
						t.Error(err)
					}
				}

				var l raft.Log
				if err := g.GetLog(3+3*i, &l); err != nil || l.Index != 3+3*i {
					t.Errorf("GetLog did not return the entry just appended; error: %v", err)
				}
			}
		})
	}

	wg.Wait()
	s := w.Stats()
	// Group commit is not guaranteed: on one CPU, every call may need its own sync.
	const calls, files = groups*rounds + groups*rounds/10, 20
	if s.Syncs > calls+files {
		t.Errorf("got %d syncs, want at most one for each of %d calls and %d files", s.Syncs, calls, files)
	}

	must(t, w.Close())
	for _, d := range []*vfstest.MemFS{left, disk.CrashClone(nil)} {
		w := openTest(t, d, Options{})
		for id := uint32(1); id <= groups; id++ {
			want := promised[id]
			if d != left {
				want = 3 * rounds
			}
			b := bounds(w.Group(id))
			if b[1] < want {
				t.Errorf("group %d ends at index %d, want at least the acknowledged %d", id, b[1], want)
			}

			for i := b[0]; i > 0 && i <= b[1]; i++ {
				if data, err := w.Group(id).Data(i); err != nil || len(data) != 300 || data[0] != byte(i) {
					t.Errorf("group %d entry %d differs from the one written; error: %v", id, i, err)
				}
			}
		}
		must(t, w.Close())
	}
}

func TestGroupsAndClose(t *testing.T) {
	disk := vfstest.NewMem()
	w := openTest(t, disk, Options{})

	must(t, w.Group(9).StoreLogs(entries(1, 1, 1)))
	must(t, w.Group(2).SetUint64([]byte("x"), 1))
	must(t, w.Close())
	if err := w.Close(); !errors.Is(err, ErrClosed) {
		t.Errorf("second Close = %v, want ErrClosed", err)
	}
	if err := w.Group(9).StoreLogs(entries(2, 2, 1)); !errors.Is(err, ErrClosed) {
		t.Errorf("StoreLogs after Close = %v, want ErrClosed", err)
	}

	w = openTest(t, disk, Options{})
	if got := w.Groups(); !slices.Equal(got, []uint32{2, 9}) {
		t.Errorf("Groups = %v, want [2 9]", got)
	}
	if r := w.Recovery(); r.Files != 1 || r.Entries != 1 || len(r.Truncations) != 0 {
		t.Errorf("Recovery = %+v, want 1 file, 1 entry and no truncations", r)
	}
	must(t, w.Close())
}
