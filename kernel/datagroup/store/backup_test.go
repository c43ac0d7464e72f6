package store

import (
	"errors"
	"fmt"
	"io/fs"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// TestBackupRetainsFiles checks that an open backup keeps its files and unread log
// entries from being deleted, and that Close releases the files.
func TestBackupRetainsFiles(t *testing.T) {
	disk := vfstest.NewMem()
	n := newNode(t, disk, "data")

	n.limits.FlushBytes, n.keep = 8<<10, 1
	g := n.open()
	defer n.close(g)
	parts, _ := queue(t, g, 1, 1, kernel.RetainDay)
	publish(t, g, g.Targets(parts...), 0, 100)
	must(t, g.Put(soon(t), []kernel.KV{{Key: []byte("k"), Value: []byte("v")}}))
	index, err := g.Checkpoint(soon(t))
	must(t, err)
	b, err := g.Backup(soon(t), index)
	must(t, err)
	must(t, g.DropTopic(soon(t), topicN(1), 1))
	rounds := func() { // makes all earlier key files and segments obsolete
		parts, _ := queue(t, g, 2, 1, kernel.RetainDay)
		for i := range uint64(4) {
			publish(t, g, g.Targets(parts...), 100*i, 100*i+100)
			must(t, g.Put(soon(t), []kernel.KV{{Key: fmt.Append(nil, "k", i), Value: make([]byte, 4<<10)}}))
			_, err := g.Checkpoint(soon(t))
			must(t, err)
			must(t, g.awaitFlush(soon(t)))
		}
		must(t, g.DropTopic(soon(t), topicN(2), 1))
	}

	rounds()
	next := b.First
	must(t, b.Entries(func(l *raft.Log) error {
		if l.Index != next {
			t.Errorf("backup entry index = %d, want %d", l.Index, next)
		}
		next++
		return nil
	}))

	if next != b.Last+1 || b.Last < index || b.Checkpoint.Index > index {
		t.Errorf("last entry = %d, want %d; checkpoint index = %d, want the range between them to include %d",
			next-1, b.Last, b.Checkpoint.Index, index)
	}

	rounds()
	kinds := map[bool]int{}
	for _, f := range b.Files {
		if _, err := disk.Size(f.Path); err != nil {
			t.Errorf("file %s of an open backup: %v", f.Name, err)
		}
		must(t, b.Check(f, nil))
		kinds[f.segment != 0]++
	}

	if kinds[true] == 0 || kinds[false] < 2 {
		t.Errorf("backup files = %+v, want a segment and at least 2 other files", b.Files)
	}

	b.Close()
	rounds()
	for _, f := range b.Files {
		if _, err := disk.Size(f.Path); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("file %s after Close: got error %v, want ErrNotExist", f.Name, err)
		}
	}
}
