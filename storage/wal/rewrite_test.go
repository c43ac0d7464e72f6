package wal

import (
	"errors"
	"io"
	"testing"

	"github.com/trivium-mq/trivium/integration/codebase/mutants"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// afterFailedSync returns a disk with the synced entries 1 to 100, and entry 101 of the given size, whose sync has failed.
func afterFailedSync(t *testing.T, opts Options, size int) *vfstest.MemFS {
	t.Helper()
	disk := vfstest.NewMem()
	fault := vfstest.NewFault(disk)
	w := openTest(t, fault, opts)
	must(t, w.Group(1).StoreLogs(entries(1, 100, 100)))

	fault.Add(vfstest.Rule{
		Op:    vfstest.OpWrite,
		After: headerWrites(w, size),
		Times: 1,
		Before: func(vfstest.Op, string) {
			fault.Add(vfstest.Rule{Op: vfstest.OpSync, Err: io.ErrUnexpectedEOF})
		},
	})

	if err := w.Group(1).StoreLogs(entries(101, 101, size)); !errors.Is(err, ErrFailed) {
		t.Fatalf("StoreLogs = %v, want ErrFailed", err)
	}
	return disk.RestartClone()
}

// headerWrites returns 1 if an entry of the given size needs a new file, and otherwise 0.
func headerWrites(w *WAL, size int) int {
	if w.cur.end+int64(size) > w.cur.limit {
		return 1
	}
	return 0
}

// wantAfterPowerLoss checks that a power loss leaves the entries 1 to last.
func wantAfterPowerLoss(t *testing.T, disk *vfstest.MemFS, last uint64) {
	t.Helper()
	w, err := Open(disk.CrashClone(nil), "wal", Options{NoPrecreate: true})
	if err != nil {
		t.Fatalf("violation: Open after a power loss = %v, want the entries 1 to %d", err, last)
	}
	defer w.Close()

	if got := bounds(w.Group(1)); got != [2]uint64{1, last} {
		t.Errorf("violation: index range after a power loss = %v, want [1 %d]", got, last)
	}
}

func TestRewriteKeepsEntriesThatFollowFailedSync(t *testing.T) {
	for name, fileSize := range map[string]int64{"within a file": 1 << 20, "first write of a file": 32 << 10} {
		t.Run(name, func(t *testing.T) {
			opts := Options{FileSize: fileSize}
			disk := afterFailedSync(t, opts, 20_000)

			w := openTest(t, disk, opts)
			for index := uint64(102); index <= 1100; index++ {
				must(t, w.Group(1).StoreLogs(entries(index, index, 100)))
			}
			must(t, w.Close())

			wantAfterPowerLoss(t, disk, 1100)
		})
	}
}

func TestRewriteOnFullDiskHoldsBackAllWrites(t *testing.T) {
	for name, op := range map[string]vfstest.Op{"write": vfstest.OpWrite, "sync": vfstest.OpSync} {
		t.Run(name, func(t *testing.T) {
			opts := Options{FileSize: 1 << 20}
			disk := afterFailedSync(t, opts, 20_000)
			fault := vfstest.NewFault(disk, vfstest.Rule{Op: op, Name: "*1.wal", Err: vfs.ErrNoSpace})

			w := openTest(t, fault, opts)
			defer w.Close()
			g := w.Group(1)
			for what, err := range map[string]error{
				"FinishRecovery": w.FinishRecovery(),
				"StoreLogs":      g.StoreLogs(entries(102, 102, 100)),
				"WriteLogs":      g.WriteLogs(entries(102, 102, 100)),
				"SetUint64":      g.SetUint64([]byte("CurrentTerm"), 2),
			} {
				if !errors.Is(err, vfs.ErrNoSpace) || errors.Is(err, ErrFailed) {
					t.Errorf("violation: %s on a full disk = %v, want a non-fatal ErrNoSpace", what, err)
				}
			}
			wantAfterPowerLoss(t, disk, 100)

			fault.Clear()
			must(t, w.FinishRecovery())
			wantAfterPowerLoss(t, disk, 101)
			must(t, g.StoreLogs(entries(102, 102, 100)))
			wantAfterPowerLoss(t, disk, 102)
		})
	}
}

// If the zeros that replace a torn write are lost, its intact frames could follow new ones of the same size.
func TestRewriteRepeatsZerosAfterFailedSync(t *testing.T) {
	disk, opts := vfstest.NewMem(), Options{FileSize: 64 << 10}
	w := openTest(t, disk, opts)

	must(t, w.Group(1).StoreLogs(entries(1, 1, 1000)))
	name, off := w.cur.name, w.cur.end
	must(t, w.Group(1).StoreLogs(entries(2, 3, 1000)))
	must(t, w.Close())
	data := fileContent(t, disk, name)
	data[off+20] ^= 1
	must(t, vfs.ReplaceFile(disk, name, data))

	failing := vfstest.NewFault(disk, vfstest.Rule{Op: vfstest.OpSync, Name: "*.wal", Err: io.ErrUnexpectedEOF})
	if _, err := Open(failing, "wal", opts); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Fatalf("Open with a failing sync = %v, want its error", err)
	}
	w = openTest(t, disk, opts)
	must(t, w.Group(1).StoreLogs(entries(2, 2, 1000)))
	must(t, w.Close())

	wantAfterPowerLoss(t, disk, 2)
}

func TestRewriteMutants(t *testing.T) {
	slow.Skip(t)
	mutants.Check(t, mutants.Run{
		Test:    "TestRewrite(Keeps|OnFull).*",
		Finding: `violation: .*`,
	}, "tail-not-rewritten", "append-before-rewrite")
}
