package vfstest

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand"
	"slices"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/storage/vfs"
)

// TestUnsynced compares Unsynced with MemFS under random operations. A process sees all
// its own writes; after a restart only synced data remains.
func TestUnsynced(t *testing.T) {
	for seed := range int64(300) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewSource(seed))
			disk, model := NewMem(), NewMem()

			must(t, disk.MkdirAll("d"))
			must(t, model.MkdirAll("d"))
			for range 4 { // process restarts
				u := NewUnsynced(disk)
				for range 60 {
					if rng.Intn(10) == 0 {
						same(t, "before the kill", u, model)
					}
					step(t, rng, u, model)
				}

				same(t, "before the kill", u, model)
				model = model.CrashClone(nil)
				same(t, "after a kill", NewUnsynced(disk), model)
			}
		})
	}
}

func step(t *testing.T, rng *rand.Rand, u *Unsynced, model *MemFS) {
	t.Helper()
	name := func() string { return fmt.Sprintf("d/%d", rng.Intn(5)) }
	from := name()
	to := name()
	kind := rng.Intn(12)
	off := rng.Int63n(9000)
	size := rng.Int63n(9000)
	b := byte(rng.Intn(255) + 1)
	var results []error
	for _, f := range []vfs.FS{u, model} {
		var err error
		switch kind {
		case 0:
			err = second(f.Create(from))
		case 1:
			err = f.Remove(from)
		case 2, 3:
			err = f.Rename(from, to)
		case 4:
			err = f.SyncDir("d")
		default:
			err = onFile(f, from, kind, off, size, b)
		}
		results = append(results, err)
	}

	if (results[0] == nil) != (results[1] == nil) ||
		errors.Is(results[0], fs.ErrNotExist) != errors.Is(results[1], fs.ErrNotExist) {
		t.Fatalf("operation %d on %s = %v, want %v", kind, from, results[0], results[1])
	}
}

func onFile(f vfs.FS, name string, kind int, off, size int64, b byte) error {
	h, err := f.OpenFile(name)
	if err != nil {
		return err
	}
	defer h.Close()
	switch kind {
	case 5, 6:
		return h.Sync()
	case 7:
		return h.Truncate(size)
	default:
		_, err = h.WriteAt([]byte(strings.Repeat(string(rune('a'+b%26)), int(size))), off)
		return err
	}
}

func same(t *testing.T, when string, u vfs.FS, model vfs.FS) {
	t.Helper()
	got, err := u.List("d")
	must(t, err)
	want, err := model.List("d")
	must(t, err)
	if !slices.Equal(got, want) {
		t.Fatalf("%s: List = %v, want %v", when, got, want)
	}

	for _, name := range want {
		if read(t, u, "d/"+name) != read(t, model, "d/"+name) {
			t.Fatalf("%s: content of %s differs from the model", when, name)
		}
	}
}
