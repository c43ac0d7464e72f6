package wal

import (
	"errors"
	"syscall"
	"testing"

	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

func TestShortFileIsCorrupt(t *testing.T) {
	disk, opts := vfstest.NewMem(), Options{FileSize: 4 << 10}
	w := openTest(t, disk, opts)
	must(t, w.Group(1).StoreLogs(entries(1, 3, 100)))
	name := w.cur.name
	must(t, w.Close())

	for size := opts.FileSize - 1; size > 0; size -= 13 {
		f, err := disk.OpenFile(name)
		must(t, err)
		must(t, errors.Join(f.Truncate(size), f.Close()))
		if _, err := Open(disk, "wal", opts); !errors.Is(err, ErrCorrupt) {
			t.Fatalf("Open with a file of %d bytes = %v, want %v", size, err, ErrCorrupt)
		}
	}
}

func TestCorruptEntryFailsTheLogAndReadErrorDoesNot(t *testing.T) {
	var failure error
	disk := vfstest.NewMem()
	fault := vfstest.NewFault(disk)
	w := openTest(t, fault, Options{FileSize: 4 << 10, TailCacheBytes: 1, OnFailure: func(err error) { failure = err }})
	defer w.Close()
	g := w.Group(1)
	must(t, g.StoreLogs(entries(1, 3, 100)))

	fault.Add(vfstest.Rule{Op: vfstest.OpRead, Times: 1, Err: syscall.EIO})
	if _, err := g.Data(1); !errors.Is(err, syscall.EIO) || failure != nil {
		t.Fatalf("Data during an I/O error = %v with failure %v, want %v and no failure", err, failure, syscall.EIO)
	}
	data, err := g.Data(1)
	must(t, err)

	name, offset, _ := g.Locate(1)
	f, err := disk.OpenFile(name)
	must(t, err)
	_, err = f.WriteAt([]byte{^data[0]}, offset)
	must(t, errors.Join(err, f.Close()))
	if _, err := g.Data(1); !errors.Is(err, ErrCorrupt) || !errors.Is(failure, ErrCorrupt) {
		t.Errorf("Data of a corrupt entry = %v with failure %v, want %v for both", err, failure, ErrCorrupt)
	}
	if err := g.StoreLogs(entries(4, 4, 100)); !errors.Is(err, ErrFailed) {
		t.Errorf("StoreLogs after the failure = %v, want %v", err, ErrFailed)
	}
}
