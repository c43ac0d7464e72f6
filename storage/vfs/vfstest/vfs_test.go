package vfstest

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"math"
	"math/rand"
	"os"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/storage/vfs"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t testing.TB, f vfs.FS, name string) string {
	t.Helper()
	h, err := f.Open(name)

	if errors.Is(err, fs.ErrNotExist) {
		return "-"
	}
	must(t, err)
	size, err := h.Size()
	must(t, err)
	b := make([]byte, size)

	if n, err := h.ReadAt(b, 0); int64(n) != size {
		t.Fatal(err)
	}

	must(t, h.Close())
	return string(b)
}

func write(t testing.TB, f vfs.FS, name, content string, sync bool) {
	t.Helper()
	h, err := f.Create(name)
	must(t, err)
	_, err = h.WriteAt([]byte(content), 0)
	must(t, err)
	if sync {
		must(t, h.Sync())
	}
	must(t, h.Close())
}

// TestImplementations checks the behaviour common to all FS implementations.
func TestImplementations(t *testing.T) {
	for name, f := range map[string]vfs.FS{
		"os":       vfs.OS(),
		"mem":      NewMem(),
		"fault":    NewFault(NewMem()),
		"unsynced": NewUnsynced(vfs.OS()),
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir() + "/a/b"
			must(t, f.MkdirAll(dir))
			must(t, f.MkdirAll(dir))
			h, err := f.Create(dir + "/x")
			must(t, err)
			var bufs [][]byte
			var want []byte
			for i := range 3000 { // more buffers than IOV_MAX, some of them empty
				b := bytes.Repeat([]byte{byte(i)}, i%5)
				bufs = append(bufs, b)
				want = append(want, b...)
			}

			n, err := h.WritevAt(bufs, 10)
			if err != nil || n != len(want) {
				t.Fatalf("WritevAt wrote %d bytes, want %d; error: %v", n, len(want), err)
			}

			got := make([]byte, len(want))
			_, err = h.ReadAt(got, 10)
			must(t, err)
			if !bytes.Equal(got, want) {
				t.Error("file content differs from the buffers passed to WritevAt")
			}
			if n, err := h.ReadAt(make([]byte, 8), int64(len(want))+6); n != 4 || !errors.Is(err, io.EOF) {
				t.Errorf("ReadAt across the end = %d, %v; want 4, EOF", n, err)
			}

			must(t, h.Preallocate(1<<20))
			must(t, h.Preallocate(100))
			must(t, h.Sync())
			if size, err := f.Size(dir + "/x"); err != nil || size != 1<<20 {
				t.Errorf("Size after Preallocate = %d, %v; want 1 MiB", size, err)
			}

			must(t, h.Truncate(12))
			if size, err := h.Size(); err != nil || size != 12 {
				t.Errorf("Size after Truncate = %d, %v; want 12", size, err)
			}

			must(t, h.Truncate(20))
			if b := read(t, f, dir+"/x"); b[12:] != string(make([]byte, 8)) {
				t.Errorf("Truncate extended the file with %q, want zeros", b[12:])
			}

			must(t, h.Close())
			if err := h.Close(); !errors.Is(err, vfs.ErrClosed) {
				t.Errorf("second Close = %v, want ErrClosed", err)
			}
			names(t, f, dir)
		})
	}
}

func names(t *testing.T, f vfs.FS, dir string) {
	write(t, f, dir+"/y", "yy", true)
	must(t, f.Rename(dir+"/y", dir+"/x"))
	if got := read(t, f, dir+"/x"); got != "yy" {
		t.Errorf("content after Rename = %q, want yy", got)
	}

	write(t, f, dir+"/a", "", true)
	if got, err := f.List(dir); err != nil || !slices.Equal(got, []string{"a", "x"}) {
		t.Errorf("List = %v, %v; want [a x]", got, err)
	}

	must(t, f.Remove(dir+"/a"))
	must(t, f.SyncDir(dir))
	for what, err := range map[string]error{
		"remove": f.Remove(dir + "/a"),
		"open":   second(f.Open(dir + "/a")),
		"rw":     second(f.OpenFile(dir + "/a")),
		"size":   second(f.Size(dir + "/a")),
		"rename": f.Rename(dir+"/a", dir+"/b"),
		"create": second(f.Create(dir + "/none/b")),
		"list":   second(f.List(dir + "/none")),
		"sync":   f.SyncDir(dir + "/none"),
	} {
		if !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s of a missing file = %v, want ErrNotExist", what, err)
		}
	}

	l, err := f.Lock(dir + "/LOCK")
	must(t, err)
	if _, err := f.Lock(dir + "/LOCK"); !errors.Is(err, vfs.ErrLocked) {
		t.Errorf("second Lock = %v, want ErrLocked", err)
	}

	must(t, l.Close())
	l, err = f.Lock(dir + "/LOCK")
	must(t, err)
	must(t, l.Close())
	h, err := f.Open(dir + "/x")
	must(t, err)

	if _, err := h.WriteAt([]byte("z"), 0); err == nil {
		t.Error("wrote to a file opened for reading")
	}
	must(t, h.Close())
}

func second[T any](_ T, err error) error { return err }

func TestCrashClone(t *testing.T) {
	m := NewMem()
	must(t, m.MkdirAll("d"))
	write(t, m, "d/synced", "old", true)
	write(t, m, "d/gone", "x", true)
	must(t, m.SyncDir("d"))
	write(t, m, "d/unnamed", "x", true) // its directory is not synced
	h, err := m.OpenFile("d/synced")
	must(t, err)
	_, err = h.WriteAt([]byte("new longer"), 0)
	must(t, err)
	must(t, m.Remove("d/gone"))
	write(t, m, "d/tmp", "renamed", true)
	must(t, m.Rename("d/tmp", "d/target"))

	c := m.CrashClone(nil)
	for name, want := range map[string]string{"d/synced": "old", "d/gone": "x", "d/unnamed": "-", "d/tmp": "-", "d/target": "-"} {
		if got := read(t, c, name); got != want {
			t.Errorf("%s after a crash = %q, want %q", name, got, want)
		}
	}

	if got := read(t, m, "d/synced"); got != "new longer" {
		t.Errorf("CrashClone changed the original file to %q", got)
	}

	must(t, h.Sync())
	must(t, m.SyncDir("d"))
	c = m.CrashClone(rand.New(rand.NewSource(1)))
	for name, want := range map[string]string{"d/synced": "new longer", "d/gone": "-", "d/unnamed": "x", "d/target": "renamed"} {
		if got := read(t, c, name); got != want {
			t.Errorf("%s after a sync and a crash = %q, want %q", name, got, want)
		}
	}
}

// Any subset of the sectors of an unsynced write can survive a crash.
func TestCrashSectors(t *testing.T) {
	m := NewMem()
	h, err := m.Create("f")
	must(t, err)
	must(t, h.Preallocate(4*sector))
	must(t, h.Sync())
	must(t, m.SyncDir("."))
	_, err = h.WriteAt(bytes.Repeat([]byte("x"), 4*sector), 0)
	must(t, err)
	seen := map[string]bool{}
	rng := rand.New(rand.NewSource(1))

	for range 200 {
		b := read(t, m.CrashClone(rng), "f")
		var pattern []byte
		for i := 0; i < len(b); i += sector {
			s := b[i : i+sector]
			if s != string(bytes.Repeat([]byte{s[0]}, sector)) {
				t.Fatal("a sector was partly written, want atomic sector writes")
			}
			pattern = append(pattern, s[0])
		}
		seen[string(pattern)] = true
	}

	if len(seen) != 16 {
		t.Errorf("saw %d subsets of sectors, want all 16", len(seen))
	}

	a := read(t, m.CrashClone(rand.New(rand.NewSource(5))), "f")
	if b := read(t, m.CrashClone(rand.New(rand.NewSource(5))), "f"); a != b {
		t.Error("CrashClone gave different results for the same seed")
	}
}

func TestNoSpace(t *testing.T) {
	m := NewMem()
	m.SetFree(100)
	h, err := m.Create("f")
	must(t, err)
	must(t, h.Preallocate(80))
	_, err = h.WriteAt(make([]byte, 90), 0)
	must(t, err)

	if _, err := h.WriteAt(make([]byte, 20), 85); !errors.Is(err, vfs.ErrNoSpace) {
		t.Errorf("WriteAt = %v, want ErrNoSpace", err)
	}
	if err := h.Preallocate(200); !errors.Is(err, vfs.ErrNoSpace) {
		t.Errorf("Preallocate = %v, want ErrNoSpace", err)
	}

	must(t, m.Remove("f"))
	h, err = m.Create("g")
	must(t, err)
	must(t, h.Preallocate(100))
}

func TestFault(t *testing.T) {
	cause := errors.New("cause")
	f := NewFault(NewMem(), Rule{Op: OpWrite, Name: "*.log", After: 1, Times: 1, Err: cause, Short: 3})

	h, err := f.Create("a.log")
	must(t, err)
	other, err := f.Create("a.txt")
	must(t, err)
	for i, want := range []error{nil, cause, nil} {
		n, err := h.WritevAt([][]byte{[]byte("ab"), []byte("cd")}, int64(10*i))
		if !errors.Is(err, want) || (want != nil && n != 3) {
			t.Errorf("write %d = %d, %v; want only write 1 to fail, after 3 bytes", i, n, err)
		}
		_, err = other.WriteAt([]byte("x"), 0)
		must(t, err)
	}

	if got := read(t, f, "a.log")[10:14]; got != "abc\x00" {
		t.Errorf("short write left %q, want only the first 3 bytes", got)
	}

	calls := 0
	f.Add(Rule{Before: func(Op, string) { calls++ }})
	f.Add(Rule{Op: OpSync, Err: os.ErrDeadlineExceeded})
	if err := h.Sync(); !errors.Is(err, os.ErrDeadlineExceeded) || calls != 1 {
		t.Errorf("Sync = %v with %d Before calls, want ErrDeadlineExceeded and 1", err, calls)
	}

	f.Clear()
	must(t, h.Sync())
}

func TestFree(t *testing.T) {
	m := NewMem()
	if n, err := m.Free("."); n != math.MaxInt64 || err != nil {
		t.Errorf("Free without a limit = %d, %v; want MaxInt64", n, err)
	}

	m.SetFree(100)
	f, err := m.Create("f")
	if err != nil {
		t.Fatal(err)
	}
	if err := f.Preallocate(40); err != nil {
		t.Fatal(err)
	}

	if n, err := NewFault(m).Free("."); n != 60 || err != nil {
		t.Errorf("Free = %d, %v; want 60", n, err)
	}
	if n, err := vfs.OS().Free(t.TempDir()); n <= 0 || err != nil {
		t.Errorf("Free on the OS file system = %d, %v; want a positive size", n, err)
	}
	if size, err := NewFault(vfs.OS()).Capacity(t.TempDir()); size <= 0 || err != nil {
		t.Errorf("Capacity on the OS file system = %d, %v; want a positive size", size, err)
	}
	if size, err := m.Capacity("."); size != math.MaxInt64 || err != nil {
		t.Errorf("Capacity on MemFS = %d, %v; want MaxInt64", size, err)
	}
	if _, err := vfs.OS().Free(t.TempDir() + "/missing"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Free of a missing directory = %v, want ErrNotExist", err)
	}
}
