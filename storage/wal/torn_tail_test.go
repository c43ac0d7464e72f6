package wal

import (
	"bytes"
	"errors"
	"io"
	"testing"

	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

func fileContent(t *testing.T, disk vfs.FS, name string) []byte {
	t.Helper()
	f, err := disk.Open(name)
	must(t, err)
	defer f.Close()
	data, err := io.ReadAll(io.NewSectionReader(f, 0, maxFileSize))
	must(t, err)
	return data
}

// corruptLastWrite appends entry 2, closes the log and corrupts the first frame
// of that write. It returns the place of the write and its bytes.
func corruptLastWrite(t *testing.T, disk vfs.FS, w *WAL, size int) (name string, off int64, tail []byte) {
	t.Helper()
	name, off = w.cur.name, w.cur.end
	must(t, w.Group(1).StoreLogs(entries(2, 2, size)))
	if w.cur.name != name {
		name, off = w.cur.name, fileHeaderSize
	}
	end := w.cur.end
	must(t, w.Close())
	data := fileContent(t, disk, name)
	data[off+20] ^= 1
	must(t, vfs.ReplaceFile(disk, name, data))
	return name, off, data[off:end]
}

func TestTruncatedBytesAreSaved(t *testing.T) {
	for name, size := range map[string]int{"within a file": 400, "first write of a file": 3200} {
		t.Run(name, func(t *testing.T) {
			disk, opts := vfstest.NewMem(), Options{FileSize: 4 << 10}
			w := openTest(t, disk, opts)

			must(t, w.Group(1).StoreLogs(entries(1, 1, 1600)))
			saved := map[string][]byte{}
			for range 2 { // the second copy must not replace the first
				file, off, tail := corruptLastWrite(t, disk, w, size)
				w = openTest(t, disk, opts)
				got := w.Recovery().Truncations
				if len(got) != 1 || got[0].File != file || got[0].Offset != off || got[0].Bytes != int64(len(tail)) {
					t.Fatalf("truncations = %+v, want %d bytes of %s at %d", got, len(tail), file, off)
				}
				saved[got[0].SavedAs] = tail
			}

			must(t, w.Close())
			if len(saved) != 2 {
				t.Errorf("got %d copies, want 2", len(saved))
			}

			for file, want := range saved {
				if got := fileContent(t, disk.CrashClone(nil), file); !bytes.Equal(got, want) {
					t.Errorf("%s after a power loss = %x, want %x", file, got, want)
				}
			}
		})
	}
}

// Only a full disk lets Open truncate the log without a copy.
func TestTruncationWhenSavingFails(t *testing.T) {
	disk, opts := vfstest.NewMem(), Options{FileSize: 4 << 10}
	w := openTest(t, disk, opts)

	must(t, w.Group(1).StoreLogs(entries(1, 1, 400)))
	corruptLastWrite(t, disk, w, 400)
	failing := func(err error) vfs.FS {
		return vfstest.NewFault(disk, vfstest.Rule{Op: vfstest.OpWrite, Name: "*.truncated", Err: err})
	}
	if _, err := Open(failing(io.ErrShortWrite), "wal", opts); !errors.Is(err, io.ErrShortWrite) {
		t.Fatalf("Open = %v, want %v", err, io.ErrShortWrite)
	}

	w = openTest(t, failing(vfs.ErrNoSpace), opts)
	defer w.Close()
	if got := w.Recovery().Truncations; len(got) != 1 || got[0].SavedAs != "" || !errors.Is(got[0].SaveErr, vfs.ErrNoSpace) {
		t.Errorf("truncations = %+v, want one with ErrNoSpace and no copy", got)
	}
}
