package wal

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

func TestOnlyFullFilesAreShareable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfstest.NewMem()
		w, err := Open(fs, "wal", Options{FileSize: 256 << 10, NoPrecreate: true})
		if err != nil {
			t.Fatal(err)
		}
		defer w.Close()

		g := w.Group(1)
		data := bytes.Repeat([]byte("data"), 1<<10)
		store := func(from, to uint64) {
			for index := from; index <= to; index++ {
				if err := g.StoreLog(&raft.Log{Index: index, Term: 1, Data: data}); err != nil {
					t.Error(err)
				}
			}
		}

		store(1, 10)
		name, offset, _ := g.Locate(2)
		file, err := fs.Open(name)
		if err != nil {
			t.Fatal(err)
		}
		got := make([]byte, len(data))

		if _, err := file.ReadAt(got, offset); err != nil || !bytes.Equal(got, data) {
			t.Errorf("the bytes at the located offset %d are not the entry's data; error: %v", offset, err)
		}
		if g.Shareable(name) {
			t.Error("the file that is being written is shareable")
		}

		time.AfterFunc(fullWait/2, func() { store(11, 100) })
		if !g.Shareable(name) {
			t.Error("a file that filled during the wait is not shareable")
		}

		synctest.Wait()
		if w.Group(2).Shareable(name) {
			t.Error("a file is shareable for a group that has no entries in it")
		}
	})
}
