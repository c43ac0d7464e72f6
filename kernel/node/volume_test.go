package node

import (
	"errors"
	"testing"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/storage/kv"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// volume is a file system on a volume of a given size.
type volume struct {
	vfs.FS
	capacity, free int64
	err            error
}

func (v volume) Capacity(string) (int64, error) { return v.capacity, v.err }
func (v volume) Free(string) (int64, error)     { return v.free, v.err }

func TestLogUnitFollowsTheVolume(t *testing.T) {
	for capacity, want := range map[int64]int64{
		100 << 20: 32 << 20,
		400 << 20: 32 << 20,
		800 << 20: 50 << 20,
		1 << 40:   64 << 20,
	} {
		if got := datadir.LogUnit(volume{FS: vfs.OS(), capacity: capacity}, "."); got != want {
			t.Errorf("%d MiB: %d, want %d", capacity>>20, got, want)
		}
	}
	if got := datadir.LogUnit(volume{err: errors.New("unknown")}, "."); got != datadir.MaxLogUnit {
		t.Errorf("unknown: %d", got)
	}
}

// TestNodeStartsOnALowDisk checks that the KV state is kept in memory if the disk has no space
// for its files, so that the node starts and can be drained.
func TestNodeStartsOnALowDisk(t *testing.T) {
	for free, onDisk := range map[int64]bool{
		kv.MinFreeBytes + datadir.MaxLogUnit - 1: false,
		kv.MinFreeBytes + 2*datadir.MaxLogUnit:   true,
	} {
		dir := t.TempDir()
		b := &Node{log: zerolog.Nop()}
		if err := b.openKV(volume{FS: vfs.OS(), free: free}, dir, datadir.MaxLogUnit); err != nil {
			t.Fatal(err)
		}
		files, err := vfs.OS().List(dir)

		if err != nil || (len(files) > 0) != onDisk {
			t.Errorf("%d MiB free: files %v, %v", free>>20, files, err)
		}

		if err := b.kv.Close(); err != nil {
			t.Error(err)
		}
	}
}
