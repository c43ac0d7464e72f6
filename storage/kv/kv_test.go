package kv

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/storage/vfs"
)

func memory(t testing.TB) *Store {
	t.Helper()
	s, err := OpenMemory()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return s
}

func must(t rapid.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func want(t rapid.TB, s *Store, key, value string, index uint64) {
	t.Helper()
	v, at, ok, err := s.Get([]byte(key))
	must(t, err)
	if value == "" {
		if ok {
			t.Fatalf("Get(%s) = %q at index %d, want not found", key, v, at)
		}
		return
	}

	if !ok || string(v) != value || at != index {
		t.Fatalf("Get(%s) = %q at index %d (found: %v), want %q at index %d", key, v, at, ok, value, index)
	}
}

func TestDeleteUpToSparesLaterWrites(t *testing.T) {
	s := memory(t)
	k := []byte("k")
	deleteUpTo := func(index, upTo uint64) {
		var b Batch
		b.DeleteUpTo(k, index, upTo)
		must(t, s.Commit(&b))
	}

	must(t, s.Put(k, []byte("v"), 10))
	deleteUpTo(11, 9)
	want(t, s, "k", "v", 10)

	deleteUpTo(12, 10)
	want(t, s, "k", "", 0)
	deleteUpTo(13, 10)
	want(t, s, "k", "", 0)
}

func TestIterate(t *testing.T) {
	s := memory(t)
	for i := range 20 {
		must(t, s.Put(fmt.Appendf(nil, "a/%02d", i), fmt.Appendf(nil, "%d", i), uint64(i+1)))
		must(t, s.Put(fmt.Appendf(nil, "b/%02d", i), nil, 1))
	}

	must(t, s.Delete([]byte("a/03"), 50))
	var got []string
	must(t, s.Iterate([]byte("a/"), func(key, value []byte, index uint64) error {
		got = append(got, fmt.Sprintf("%s=%s@%d", key, value, index))
		return nil
	}))

	if len(got) != 19 || got[0] != "a/00=0@1" || got[3] != "a/04=4@5" {
		t.Fatalf("Iterate = %v, want a/00 to a/19 without a/03", got)
	}

	n := 0
	must(t, s.Iterate(nil, func(_, _ []byte, _ uint64) error {
		n++
		if n == 5 {
			return ErrStop
		}
		return nil
	}))

	if n != 5 {
		t.Fatalf("Iterate visited %d keys, want it to stop after 5", n)
	}

	bad := errors.New("bad")
	if err := s.Iterate(nil, func(_, _ []byte, _ uint64) error { return bad }); !errors.Is(err, bad) {
		t.Fatalf("Iterate = %v, want the callback's error", err)
	}
}

// Replaying the log from any index produces the same state.
func TestReplay(t *testing.T) {
	s := memory(t)
	run := 0
	rapid.Check(t, func(t *rapid.T) {
		run++
		rng := rand.New(rand.NewSource(rapid.Int64().Draw(t, "seed")))

		key := func(i int) []byte { return fmt.Appendf(nil, "%d/%d", run, i) }
		model := map[int]string{}
		written := map[int]int{}
		var story []func(*Batch)
		for index := range 40 {
			k, kind := rng.Intn(6), rng.Intn(4)
			if kind == 0 {
				upTo := 1 + rng.Intn(index+1)
				if written[k] <= upTo {
					delete(model, k)
				}
				story = append(story, func(b *Batch) { b.DeleteUpTo(key(k), uint64(index), uint64(upTo)) })
			} else if kind == 1 {
				delete(model, k)
				story = append(story, func(b *Batch) { b.Delete(key(k), uint64(index)) })
			} else {
				model[k] = fmt.Sprint("v", index)
				written[k] = index
				story = append(story, func(b *Batch) { b.Put(key(k), fmt.Appendf(nil, "v%d", index), uint64(index)) })
			}
		}

		apply := func(from int) {
			var b Batch
			for _, step := range story[from:] {
				step(&b)
				if b.Len() > 5 {
					must(t, s.Commit(&b))
					b.Reset()
				}
			}
			must(t, s.Commit(&b))
		}

		apply(0)
		apply(rng.Intn(len(story)))
		got := map[string]string{}
		must(t, s.Iterate(fmt.Appendf(nil, "%d/", run), func(k, v []byte, _ uint64) error {
			got[string(k)] = string(v)
			return nil
		}))

		if len(got) != len(model) {
			t.Fatalf("state after replay = %v, want %v", got, model)
		}

		for k, v := range model {
			if got[string(key(k))] != v {
				t.Fatalf("key %d after replay = %q, want %q", k, got[string(key(k))], v)
			}
		}
	})
}

// A batch may exceed one transaction. Open discards the previous contents of the
// directory, even if they are corrupt.
func TestLargeValuesAndReopen(t *testing.T) {
	dir := t.TempDir()
	s, err := Open(dir, nil)
	must(t, err)

	var b Batch
	large := bytes.Repeat([]byte("x"), 300<<10)
	for i := range 30 { // far beyond one transaction
		b.Put(fmt.Appendf(nil, "large/%d", i), large, 5)
	}
	for i := range 20_000 {
		b.Put(fmt.Appendf(nil, "small/%d", i), large[:100], 6)
	}
	must(t, s.Commit(&b))
	n := 0
	count := func(_, _ []byte, _ uint64) error { n++; return nil }
	must(t, s.Iterate(nil, count))

	if n != 20_030 {
		t.Fatalf("store has %d keys, want 20030", n)
	}
	want(t, s, "large/29", string(large), 5)
	must(t, s.Close())

	s, err = Open(dir, nil)
	must(t, err)
	n = 0
	must(t, s.Iterate(nil, count))
	if n != 0 {
		t.Errorf("reopened store has %d keys, want 0", n)
	}

	must(t, s.Close())
	must(t, os.WriteFile(filepath.Join(dir, "MANIFEST"), []byte("nonsense"), 0o600))
	s, err = Open(dir, nil)
	must(t, err)
	must(t, s.Close())
}

func TestClear(t *testing.T) {
	s := memory(t)
	for i := range 20 {
		must(t, s.Put(fmt.Appendf(nil, "a/%02d", i), []byte("v"), 7))
		must(t, s.Put(fmt.Appendf(nil, "b/%02d", i), []byte("v"), 7))
	}

	must(t, s.Delete([]byte("a/03"), 50))
	must(t, s.Clear([]byte("a/")))
	want(t, s, "a/04", "", 0)
	want(t, s, "b/04", "v", 7)

	must(t, s.Put([]byte("a/03"), []byte("w"), 1))
	want(t, s, "a/03", "w", 1)
}

// When disk space is low, writes fail without effect and can be retried. Close still
// succeeds, but Open fails.
func TestLowDiskSpace(t *testing.T) {
	dir := t.TempDir()
	available := int64(MinFreeBytes + 1<<20)
	free := func() (int64, error) { return available, nil }
	s, err := Open(dir, free)
	must(t, err)
	must(t, s.Put([]byte("k"), []byte("v"), 1))
	available = MinFreeBytes + 100
	var b Batch
	b.Put([]byte("k"), make([]byte, 100), 2)

	if err := s.Commit(&b); !errors.Is(err, vfs.ErrNoSpace) {
		t.Fatalf("Commit = %v, want ErrNoSpace", err)
	}
	want(t, s, "k", "v", 1)

	available = MinFreeBytes + 1<<20
	must(t, s.Commit(&b))
	want(t, s, "k", string(make([]byte, 100)), 2)

	available = 0
	if err := s.Clear(nil); !errors.Is(err, vfs.ErrNoSpace) {
		t.Errorf("Clear = %v, want ErrNoSpace", err)
	}

	must(t, s.Clear([]byte("unused"))) // as when a replica is opened for the first time
	must(t, s.Close())
	if _, err := Open(dir, free); !errors.Is(err, vfs.ErrNoSpace) {
		t.Errorf("Open = %v, want ErrNoSpace", err)
	}
}

func TestMemory(t *testing.T) {
	slow.Skip(t)
	heap := func() uint64 {
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return m.HeapAlloc
	}

	before := heap()
	s, err := Open(t.TempDir(), nil)
	must(t, err)
	for i := range 100 {
		must(t, s.Put(fmt.Appendf(nil, "%d", i), make([]byte, 100), 1))
	}

	if grew := int64(heap()) - int64(before); grew > 30<<20 {
		t.Errorf("an idle store uses %d bytes of heap, want at most 30 MiB", grew)
	} else {
		t.Logf("an idle store uses %d KiB of heap", grew>>10)
	}
	must(t, s.Close())
}

// Close times out instead of blocking shutdown if the store's directory was removed.
func TestCloseWithoutFiles(t *testing.T) {
	closeTime = 300 * time.Millisecond
	defer func() { closeTime = 10 * time.Second }()
	dir := filepath.Join(t.TempDir(), "kv")
	s, err := Open(dir, func() (int64, error) { return 1 << 40, nil })
	must(t, err)
	must(t, s.Put([]byte("a"), []byte("b"), 1))
	must(t, os.RemoveAll(dir))

	if err := s.Close(); !errors.Is(err, ErrNotClosed) {
		t.Errorf("Close = %v, want ErrNotClosed", err)
	}
}
