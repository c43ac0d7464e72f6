package kv

import (
	"errors"
	"fmt"
	"testing"

	"github.com/trivium-mq/trivium/storage/vfs"
)

// TestLoad bulk-loads an empty disk store, a non-empty one and an in-memory one. The
// loaded keys must be readable and writable.
func TestLoad(t *testing.T) {
	disk, err := Open(t.TempDir(), nil)
	must(t, err)
	beside, err := Open(t.TempDir(), nil)
	must(t, err)

	must(t, beside.Put([]byte("other"), []byte("1"), 1))
	memory, err := OpenMemory()
	must(t, err)
	const n = 5000
	key := func(i int) []byte { return fmt.Appendf(nil, "p/%06d", i) }
	for i, s := range []*Store{disk, beside, memory} {
		l, err := s.Load(1<<20, true)
		must(t, err)
		if (l.stream != nil) != (i == 0) {
			t.Errorf("store %d: streaming load = %v, want true only for the empty disk store", i, l.stream != nil)
		}

		for k := range n {
			must(t, l.Put(key(k), fmt.Append(nil, k), uint64(k+10)))
		}
		must(t, l.Put([]byte("q"), make([]byte, 100<<10), 7)) // a large value
		must(t, l.Finish())
		must(t, s.Put(key(4), []byte("newer"), 1<<20))
		must(t, s.Delete(key(5), 1<<20))
		seen := 0
		must(t, s.Iterate([]byte("p/"), func(_, _ []byte, _ uint64) error { seen++; return nil }))

		if seen != n-1 {
			t.Errorf("store %d has %d keys, want 4999", i, seen)
		}

		for k, want := range map[int]string{3: "3", 4: "newer", 4999: "4999"} {
			if v, _, _, err := s.Get(key(k)); err != nil || string(v) != want {
				t.Errorf("store %d: key %d = %q, %v; want %q", i, k, v, err, want)
			}
		}

		if v, at, ok, err := s.Get([]byte("q")); err != nil || !ok || at != 7 || len(v) != 100<<10 {
			t.Errorf("store %d: large value has %d bytes, error %v; want 100 KiB at index 7", i, len(v), err)
		}
		must(t, s.Close())
	}
}

// Load fails when disk space is low, a sorted load rejects unsorted keys, and the store
// is usable after Abort.
func TestLoadErrors(t *testing.T) {
	free := int64(1 << 40)
	s, err := Open(t.TempDir(), func() (int64, error) { return free, nil })
	must(t, err)
	defer s.Close()

	free = MinFreeBytes + 1<<20
	if _, err := s.Load(8<<20, true); !errors.Is(err, vfs.ErrNoSpace) {
		t.Fatalf("Load = %v, want vfs.ErrNoSpace", err)
	}

	free = 1 << 40
	l, err := s.Load(0, true)
	must(t, err)
	must(t, l.Put([]byte("b"), nil, 1))
	if err := l.Put([]byte("a"), nil, 1); !errors.Is(err, ErrUnsorted) {
		t.Fatalf("Put = %v, want ErrUnsorted", err)
	}
	if err := l.Delete([]byte("c")); !errors.Is(err, ErrUnsorted) {
		t.Fatalf("Delete = %v, want ErrUnsorted", err)
	}

	must(t, l.Abort())
	must(t, s.Clear(nil))
	must(t, s.Put([]byte("a"), []byte("1"), 1))
	if v, _, ok, err := s.Get([]byte("a")); err != nil || !ok || string(v) != "1" {
		t.Fatalf("Get after Abort = %q, %v, %v; want 1", v, ok, err)
	}
}
