package store

import (
	"bytes"
	"encoding/binary"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// TestAppendWithKV checks that a publish and its KV write share an entry and that the
// last write in log order wins, also after a restart.
func TestAppendWithKV(t *testing.T) {
	n := newNode(t, vfstest.NewMem(), "data")
	g := n.open()
	parts, id := queue(t, g, 1, 1, kernel.Retention{})
	type write struct {
		index uint64
		value string
	}
	var told []write
	g.cfg.Watch = func(index uint64, written []kernel.KV) {
		for _, e := range written {
			told = append(told, write{index, string(e.Value)})
		}
	}
	set := g.Targets(parts[0])
	a := newAnswers()
	key := []byte("k")
	const count = 100
	entries := g.metrics.Entries.Load()
	for i := range uint64(count) {
		value := binary.BigEndian.AppendUint64(nil, i)
		must(t, g.AppendWithKV(set, numbered(i), []kernel.KV{{Key: key, Value: value}}, kernel.IdempotencyKey{}, a, i))
	}
	must(t, g.AppendWithKV(nil, nil, []kernel.KV{{Key: []byte("alone"), Value: []byte("x")}}, kernel.IdempotencyKey{}, a, count))
	for token, res := range a.wait(t, count+1) {
		if want := int64(token); res.Err != nil || token < count && res.Offset != want || token == count && res.Offset != -1 {
			t.Errorf("publish %d = %+v, want success at that offset (-1 without a record)", token, res)
		}
	}
	if made := g.metrics.Entries.Load() - entries; made > count/2 {
		t.Errorf("got %d entries for %d publishes, want at most half as many", made, count)
	}
	if len(told) != count+1 || told[count-1].value != string(binary.BigEndian.AppendUint64(nil, count-1)) {
		t.Errorf("Watch saw %d writes, want 101 in publish order", len(told))
	}
	code(t, g.AppendWithKV(set, numbered(1), []kernel.KV{{}}, kernel.IdempotencyKey{}, a, 1000), kernel.CodeInvalid)
	code(t, g.AppendWithKV(set, &kernel.Record{Value: make([]byte, 18<<20)}, []kernel.KV{{Key: key}}, kernel.IdempotencyKey{}, a, 1000), kernel.CodeTooLarge)
	code(t, volatileGroup(t, Limits{}).AppendWithKV(nil, nil, []kernel.KV{{Key: key}}, kernel.IdempotencyKey{}, a, 1000), kernel.CodeNotAllowed)
	n.close(g)
	must(t, n.kv.Clear(nil))
	g = n.open()
	defer n.close(g)
	value, err := g.Get(key)
	if err != nil || !bytes.Equal(value, binary.BigEndian.AppendUint64(nil, count-1)) {
		t.Errorf("Get(k) after restart = %x, %v, want the last value written", value, err)
	}
	s := newSink()
	c := join(t, g, id, kernel.ConsumerOptions{}, s)
	c.Credit(2 * count)
	if got := s.wait(t, count); got[count-1].packetID != count-1 {
		t.Errorf("last record = %d, want 99", got[count-1].packetID)
	}
}

// TestDeleteUpTo checks that a conditional delete leaves a value written after the given
// index.
func TestDeleteUpTo(t *testing.T) {
	n := newNode(t, vfstest.NewMem(), "data")
	g := n.open()
	var index uint64
	g.cfg.Watch = func(i uint64, written []kernel.KV) { index = i }
	key := []byte("k")
	put := func(e kernel.KV) uint64 {
		t.Helper()
		must(t, g.Put(soon(t), []kernel.KV{e}))
		return index
	}
	want := func(want string) {
		t.Helper()
		if v, err := g.Get(key); err != nil || string(v) != want {
			t.Errorf("Get(k) = %q, %v, want %q", v, err, want)
		}
	}
	first := put(kernel.KV{Key: key, Value: []byte("old")})
	second := put(kernel.KV{Key: key, Value: []byte("new")})
	put(kernel.KV{Key: key, UpTo: first})
	want("new")
	put(kernel.KV{Key: key, UpTo: second})
	want("")
	put(kernel.KV{Key: key, Value: []byte("again")})
	put(kernel.KV{Key: key, UpTo: second})
	want("again")
	n.close(g)
	must(t, n.kv.Clear(nil))
	g = n.open()
	defer n.close(g)
	want("again")
}
