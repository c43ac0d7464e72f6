package store

import (
	"bytes"
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/kvstate"
	"github.com/trivium-mq/trivium/storage/keyfile"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// spoil overwrites the middle of a file.
func spoil(t *testing.T, fs vfs.FS, name string) {
	t.Helper()
	f, err := fs.OpenFile(name)
	must(t, err)
	size, err := f.Size()
	must(t, err)
	_, err = f.WriteAt([]byte("broken"), size/2)
	must(t, err)
	must(t, f.Close())
}

// loaded returns a stopped node with a queue, KV state and at least the given number of
// checkpoints.
func loaded(t *testing.T, fs vfs.FS, checkpoints uint64) (n *node, id ShareGroupID, records int, keys map[string]string) {
	n = newNode(t, fs, "data")
	n.limits.FlushBytes, n.keep = 8<<10, 1
	g := n.open()
	parts, id := queue(t, g, 1, 1, kernel.RetainDay)
	keys = map[string]string{}
	for i := 0; g.Metrics().Checkpoints.Load() < checkpoints; i++ {
		publish(t, g, g.Targets(parts...), uint64(records), uint64(records+10))
		records += 10
		key, value := fmt.Sprint("key ", i%40), fmt.Sprint("value ", i)
		must(t, g.Put(soon(t), []kernel.KV{{Key: []byte(key), Value: []byte(value)}, {Key: []byte("gone"), Value: []byte("x")}}))
		must(t, g.Put(soon(t), []kernel.KV{{Key: []byte("gone")}}))
		keys[key] = value
		waitForFlushes(t, g)
	}

	distinct := func() bool { // whether a key file belongs only to the newest checkpoint
		kept := g.snapshots.Kept()
		older, newest := kept[0].Chain, kept[1].Chain
		return len(newest) > 0 && !slices.Contains(older, newest[len(newest)-1])
	}

	for n.close(g); !distinct(); n.close(g) {
		g = n.open()
		keys["last"] += "x"
		must(t, g.Put(soon(t), []kernel.KV{{Key: []byte("last"), Value: []byte(keys["last"])}}))
		g.snapshots.ProposeFlush()
		awaitCheckpoint(t, g)
	}
	return n, id, records, keys
}

func sameKeys(t *testing.T, g *Replica, want map[string]string) {
	t.Helper()
	got := map[string]string{}
	must(t, g.Iterate(nil, func(key, value []byte) error {
		got[string(key)] = string(value)
		return nil
	}))

	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("keys %v, want %v", got, want)
	}
}

// TestCheckpointFallback corrupts the newest checkpoint, or a key file that only it
// references. The group must recover from the previous checkpoint without loss.
func TestCheckpointFallback(t *testing.T) {
	for _, what := range []string{"checkpoints", "keys"} {
		fs := vfstest.NewMem()
		n, id, records, keys := loaded(t, fs, 3)
		names, err := fs.List(path.Join("data/p1", what))
		must(t, err)
		newest := slices.MaxFunc(names, strings.Compare)
		spoil(t, fs, path.Join("data/p1", what, newest))
		must(t, n.kv.Clear(nil))

		g := n.open()
		set, err := fs.List("data/p1/checkpoints")
		must(t, err)
		if !slices.ContainsFunc(set, func(s string) bool { return strings.HasSuffix(s, ".corrupt") }) {
			t.Fatalf("corrupt %s: checkpoint files = %v, want one marked as corrupt", what, set)
		}
		sameKeys(t, g, keys)

		consume(t, g, id, records)
		for made := g.Metrics().Checkpoints.Load(); g.Metrics().Checkpoints.Load() < made+2; {
			publish(t, g, g.Targets(1), 0, 10)
			waitForFlushes(t, g)
		}

		n.close(g)
		g = n.open()
		sameKeys(t, g, keys)
		n.close(g)
	}
}

// TestAllCheckpointsCorrupt checks that Open keeps failing when both checkpoints are
// corrupt and the log is truncated. It must delete no files, since segments may hold the
// only copy of their records.
func TestAllCheckpointsCorrupt(t *testing.T) {
	fs := vfstest.NewMem()
	n, _, _, _ := loaded(t, fs, 4)
	list := func(dir string) []string {
		names, err := fs.List(path.Join("data/p1", dir))
		must(t, err)
		return names
	}

	segments, keys := list("segments"), list("keys")
	for _, name := range list("checkpoints") {
		spoil(t, fs, path.Join("data/p1/checkpoints", name))
	}
	for range 2 {
		if _, err := n.tryOpen(); err == nil {
			t.Fatal("Open with corrupt checkpoints succeeded, want an error")
		}
		must(t, n.wal.Close())
	}

	if after := list("segments"); !slices.Equal(segments, after) {
		t.Fatalf("failed Open changed the segments from %q to %q", segments, after)
	}
	if after := list("keys"); !slices.Equal(keys, after) {
		t.Fatalf("failed Open changed the key files from %q to %q", keys, after)
	}
}

// TestKVDeltas checks that a checkpoint writes only changed keys, that total file size
// stays proportional to the data, and that unreferenced files are deleted.
func TestKVDeltas(t *testing.T) {
	const keys, size = 2000, 200
	fs := vfstest.NewMem()
	n := newNode(t, fs, "data")
	g := n.open()

	want := map[string]string{}
	put := func(from, to int, mark byte) {
		var list []kernel.KV
		for i := from; i < to; i++ {
			key, value := fmt.Sprintf("key %06d", i%keys), bytes.Repeat([]byte{mark}, size)
			want[key] = string(value)
			list = append(list, kernel.KV{Key: []byte(key), Value: value})
		}
		must(t, g.Put(soon(t), list))
	}

	put(0, keys, 'a')
	checkpoint := func() kvstate.Chain {
		made := g.Metrics().Checkpoints.Load()
		g.snapshots.ProposeFlush()
		for g.Metrics().Checkpoints.Load() == made {
			must(t, g.Put(soon(t), nil))
		}
		g.kv.Mu.Lock()
		defer g.kv.Mu.Unlock()
		return g.kv.Chain
	}

	base := checkpoint()
	if len(base) != 1 || base[0].Kind != keyfile.Base || base[0].Size < keys*size {
		t.Fatalf("first chain = %+v, want one base file with all keys", base)
	}
	if again := checkpoint(); len(again) != 1 || again[0] != base[0] {
		t.Fatalf("chain changed from %+v to %+v without any write", base, again)
	}

	var written int64
	bases := 0
	const rounds = 120
	for i := range rounds {
		put(i*100, i*100+100, byte('b'+i%20))
		if i%10 == 0 {
			key := fmt.Sprintf("key %06d", i*100%keys)
			must(t, g.Put(soon(t), []kernel.KV{{Key: []byte(key)}}))
			delete(want, key)
		}

		chain := checkpoint()
		last := chain[len(chain)-1]
		written += last.Size
		if last.Kind == keyfile.Base {
			bases++
		} else if last.Size > 2*100*size {
			t.Fatalf("delta for 100 keys has %d bytes, want at most twice their size", last.Size)
		}

		if all := chain.Size(); all > 3*base[0].Size {
			t.Fatalf("chain has %d bytes for %d values of %d bytes, want at most 3 times the base", all, keys, size)
		}
	}

	if net := int64(rounds * 100 * size); written > 3*net || bases == 0 {
		t.Errorf("wrote %d bytes for %d bytes of updates with %d bases, want amplification of at most 3 and a new base",
			written, net, bases)
	}

	names, err := fs.List("data/p1/keys")
	must(t, err)
	if len(names) > kvstate.MaxChain {
		t.Errorf("key files = %v, want at most MaxChain", names)
	}

	n.close(g)
	must(t, n.kv.Clear(nil))
	g = n.open()
	defer n.close(g)
	sameKeys(t, g, want)
}
