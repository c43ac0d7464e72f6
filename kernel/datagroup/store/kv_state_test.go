package store

import (
	"fmt"
	"runtime"
	"sync/atomic"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/storage/kv"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

func TestKVState(t *testing.T) {
	n := newNode(t, vfstest.NewMem(), "data")
	g := n.open()
	defer n.close(g)

	for i := range 5 {
		must(t, g.Put(soon(t), []kernel.KV{
			{Key: fmt.Appendf(nil, "k/%d", i), Value: fmt.Append(nil, i)},
			{Key: fmt.Append(nil, "other", i), Value: []byte("x")},
		}))
	}

	must(t, g.Put(soon(t), []kernel.KV{{Key: []byte("k/2")}, {Key: []byte("k/3"), Value: []byte("three")}}))
	var list []string
	must(t, g.Iterate([]byte("k/"), func(key, value []byte) error {
		list = append(list, string(key)+"="+string(value))
		return nil
	}))

	if got := fmt.Sprint(list); got != "[k/0=0 k/1=1 k/3=three k/4=4]" {
		t.Fatalf("Iterate = %s, want [k/0=0 k/1=1 k/3=three k/4=4]", got)
	}

	code(t, g.Put(soon(t), []kernel.KV{{Value: []byte("x")}}), kernel.CodeInvalid)
	code(t, g.Put(soon(t), []kernel.KV{{Key: []byte("x"), Value: make([]byte, 17<<20)}}), kernel.CodeTooLarge)
	v := volatileGroup(t, Limits{})
	code(t, v.Put(soon(t), []kernel.KV{{Key: []byte("x")}}), kernel.CodeNotAllowed)
}

func TestKVStateCountsForTheSizeOfAReplica(t *testing.T) {
	const size = 256 << 10
	n := newNode(t, vfstest.NewMem(), "data")

	n.limits.FlushBytes = 8 << 10
	g := n.open()
	parts, _ := queue(t, g, 1, 1, kernel.RetainDay)
	must(t, g.Put(soon(t), []kernel.KV{{Key: []byte("retained"), Value: incompressible(1, size).Key}}))
	for i, before := uint64(0), g.Metrics().Checkpoints.Load(); g.Metrics().Checkpoints.Load() < before+2; i += 10 {
		publish(t, g, g.Targets(parts...), i, i+10)
	}
	running := g.TotalDiskBytes()

	n.close(g)
	g = n.open()
	defer n.close(g)
	if reopened := g.TotalDiskBytes(); min(running, reopened) < size {
		t.Errorf("TotalDiskBytes = %d, and %d after a restart; want at least the %d of the KV state", running, reopened, size)
	}
}

// TestKVStateIsRebuilt checks that the checkpoint and log restore the exact KV state,
// regardless of the store's contents at startup.
func TestKVStateIsRebuilt(t *testing.T) {
	n := newNode(t, vfstest.NewMem(), "data")
	n.limits.FlushBytes = 8 << 10
	g := n.open()
	parts, _ := queue(t, g, 1, 1, kernel.RetainDay)
	put := func(key, value string) {
		e := kernel.KV{Key: []byte(key)}
		if value != "" {
			e.Value = []byte(value)
		}
		must(t, g.Put(soon(t), []kernel.KV{e}))
	}

	put("kept", "1")
	put("changed", "1")
	put("gone", "1")
	put("gone", "")
	put("gone later", "1")
	for i := uint64(0); g.Metrics().Checkpoints.Load() < 2; i += 10 {
		publish(t, g, g.Targets(parts...), i, i+10)
	}
	put("changed", "2")
	put("gone later", "")
	put("late", "1")
	n.close(g)

	check := func(g *Replica) {
		t.Helper()
		var got []string
		must(t, g.Iterate(nil, func(key, value []byte) error {
			got = append(got, string(key)+"="+string(value))
			return nil
		}))

		if want := "[changed=2 kept=1 late=1]"; fmt.Sprint(got) != want {
			t.Errorf("KV state = %v, want %s", got, want)
		}
	}

	must(t, n.kv.Clear(nil)) // simulate a lost directory
	g = n.open()
	check(g)

	n.close(g)
	must(t, n.kv.Put(g.kv.Key([]byte("invented")), []byte("x"), 1<<40)) // simulate corruption
	must(t, n.kv.Put(g.kv.Key([]byte("kept")), []byte("wrong"), 1<<40))
	must(t, n.kv.Delete(g.kv.Key([]byte("late")), 1<<40))
	g = n.open()
	defer n.close(g)
	check(g)
}

// TestKVWriteWaitsForDiskSpace checks that a committed KV write, and all commands after
// it, complete only once the store has disk space.
func TestKVWriteWaitsForDiskSpace(t *testing.T) {
	full := int64(1)
	var free, looks atomic.Int64
	free.Store(1 << 40)
	store, err := kv.Open(t.TempDir(), func() (int64, error) {
		looks.Add(1)
		return free.Load(), nil
	})
	must(t, err)
	defer store.Close()
	n := newNode(t, vfstest.NewMem(), "data")
	n.kv = store
	g := n.open()
	must(t, g.Put(soon(t), []kernel.KV{{Key: []byte("k"), Value: []byte("1")}}))
	free.Store(full)
	code(t, g.Put(soon(t), []kernel.KV{{Key: []byte("k"), Value: []byte("2")}}), kernel.CodeUnavailable)

	// Bypass the check in Put, as if the disk filled with the write in flight.
	first, err := g.prop.command(fsm.PutCommand([]kernel.KV{{Key: []byte("k"), Value: []byte("3")}}))
	must(t, err)
	second, err := g.prop.command(fsm.BarrierCommand())
	must(t, err)
	for before := looks.Load(); looks.Load() < before+2; { // wait for a failed write attempt
		runtime.Gosched()
	}

	if len(first)+len(second) > 0 {
		t.Fatal("command completed before the KV write was stored")
	}

	free.Store(1 << 40)
	for _, ch := range []<-chan fsm.CommandResult{first, second} {
		if res := <-ch; res.Err != nil {
			t.Fatal(res.Err)
		}
	}

	value, err := g.Get([]byte("k"))
	must(t, err)
	if string(value) != "3" {
		t.Errorf("Get(k) = %q, want 3", value)
	}

	free.Store(full) // Close does not wait for space; the write is in the log
	third, err := g.prop.command(fsm.PutCommand([]kernel.KV{{Key: []byte("k"), Value: []byte("4")}}))
	must(t, err)
	n.close(g)
	if res := <-third; res.Err == nil {
		t.Error("KV write on a full disk succeeded, want an error")
	}

	free.Store(1 << 40)
	g = n.open()
	defer n.close(g)
	if value, err := g.Get([]byte("k")); err != nil || string(value) != "4" {
		t.Errorf("Get(k) after restart = %q, %v, want 4", value, err)
	}
}

// While a committed KV write waits for disk space, the operations behind it are answered once.
func TestFullDiskDoesNotStallOperationsBehindKVWrite(t *testing.T) {
	slow.Skip(t)
	var free atomic.Int64
	free.Store(1 << 40)
	store, err := kv.Open(t.TempDir(), func() (int64, error) { return free.Load(), nil })
	must(t, err)
	defer store.Close()
	n := newNode(t, vfstest.NewMem(), "data")
	n.kv = store
	g := n.open()
	defer n.close(g)
	parts, id := queue(t, g, 1, 1, kernel.Retention{})
	set, puts := g.Targets(parts...), []kernel.KV{{Key: []byte("k"), Value: []byte("1")}}

	free.Store(0)
	code(t, g.AppendWithKV(set, numbered(0), puts, kernel.IdempotencyKey{}, nil, 0), kernel.CodeLimit)
	// Bypass the check in Put, as if the disk filled with the write in flight.
	put, err := g.prop.command(fsm.PutCommand(puts))
	must(t, err)
	published := newAnswers()
	must(t, g.Append(set, numbered(1), published, 1))

	if res := published.wait(t, 1)[1]; res.Err != nil {
		t.Errorf("publish behind the KV write: got %v, want a confirm", res.Err)
	}

	code(t, (<-put).Err, kernel.CodeUnknown)
	if purged, err := g.Purge(soon(t), id); purged != 1 || err != nil {
		t.Errorf("Purge = %d, %v, want 1", purged, err)
	}

	free.Store(1 << 40)
	must(t, g.out.Run(func() error { return nil }))
	if value, err := g.Get([]byte("k")); err != nil || string(value) != "1" {
		t.Errorf("Get(k) once there is space = %q, %v, want 1", value, err)
	}
	published.wait(t, 1) // fails after a second outcome
}

func TestKVWriteIsNotRefusedWhenSpaceHasJustBeenFreed(t *testing.T) {
	var isFullOnce atomic.Bool
	store, err := kv.Open(t.TempDir(), func() (int64, error) {
		if isFullOnce.Swap(false) {
			return 0, nil
		}
		return 1 << 40, nil
	})
	must(t, err)
	defer store.Close()
	n := newNode(t, vfstest.NewMem(), "data")
	n.kv = store
	g := n.open()
	defer n.close(g)
	parts, _ := queue(t, g, 1, 1, kernel.Retention{})
	puts, published := []kernel.KV{{Key: []byte("k"), Value: []byte("1")}}, newAnswers()

	isFullOnce.Store(true)
	must(t, g.AppendWithKV(g.Targets(parts...), numbered(0), puts, kernel.IdempotencyKey{}, published, 1))

	must(t, published.wait(t, 1)[1].Err)
}

// stalledWrites holds up the writes of a KV store, as a compaction may.
type stalledWrites struct {
	stall   atomic.Pointer[chan struct{}] // the next write waits until it is closed
	stalled chan struct{}
}

func (s *stalledWrites) free() (int64, error) {
	if stall := s.stall.Swap(nil); stall != nil {
		s.stalled <- struct{}{}
		<-*stall
	}
	return 1 << 40, nil
}

func TestPublishesOvertakeASlowKVWrite(t *testing.T) {
	writes := stalledWrites{stalled: make(chan struct{})}
	store, err := kv.Open(t.TempDir(), writes.free)
	must(t, err)
	defer store.Close()
	n := newNode(t, vfstest.NewMem(), "data")

	n.kv = store
	g := n.open()
	defer n.close(g)
	parts, _ := queue(t, g, 1, 1, kernel.Retention{})
	set, puts := g.Targets(parts...), []kernel.KV{{Key: []byte("k"), Value: []byte("1")}}

	resume := make(chan struct{})
	writes.stall.Store(&resume)
	withKV, plain := make(tokens, 2), make(tokens, 1)
	must(t, g.publish(&publication{set: set, r: numbered(1), command: fsm.PutCommand(puts), done: withKV, token: 1}))
	<-writes.stalled
	must(t, g.Append(set, numbered(2), withKV, 2))
	must(t, g.Append(set, numbered(3), plain, 3))
	select {
	case <-plain:
	case <-soon(t).Done():
		t.Error("a publish without KV writes was not confirmed during the KV write")
	}

	if len(withKV) > 0 {
		t.Error("the publisher of the KV write got a confirm before the write, want none")
	}

	close(resume)
	if first, second := <-withKV, <-withKV; first != 1 || second != 2 {
		t.Errorf("confirms came in the order %d, %d, want 1, 2", first, second)
	}

	must(t, g.out.Run(func() error { return nil }))
	if len(plain) > 0 || len(g.out.overtaking.waiting) > 0 {
		t.Errorf("%d repeated confirms and %d waiting publishers remain, want none", len(plain), len(g.out.overtaking.waiting))
	}
}

// tokens is a Completion that passes on the tokens.
type tokens chan uint64

func (c tokens) Completed(token uint64, _ kernel.Result) { c <- token }
func (c tokens) Flush()                                  {}

// A checkpoint must record deletions however much it knows about the changed keys.
func TestKVDeletionsSurviveCheckpoints(t *testing.T) {
	for name, most := range map[string]int{"all keys tracked": 1000, "deleted keys tracked": 20, "none tracked": 1} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t, vfstest.NewMem(), "data")
			g := n.open()

			g.kv.Dirty.Most = most
			checkpoint := func(puts []kernel.KV) {
				must(t, g.Put(soon(t), puts))
				_, err := g.do(soon(t), fsm.FlushCommand())
				must(t, err)
				must(t, g.awaitFlush(soon(t)))
			}

			var created, changed []kernel.KV
			for i := range 100 {
				key := fmt.Appendf(nil, "k%02d", i)
				created = append(created, kernel.KV{Key: key, Value: []byte("old")})
				if i%3 == 0 {
					changed = append(changed, kernel.KV{Key: key})
				}
			}

			checkpoint(created)
			checkpoint(append(changed, kernel.KV{Key: []byte("k03"), Value: []byte("new")},
				kernel.KV{Key: []byte("k04"), UpTo: 1}))

			want := g.kv.Sum()
			n.close(g)
			g = n.open()
			defer n.close(g)
			if got := g.kv.Sum(); got != want {
				t.Errorf("checksum of the KV state after a restart = %x, want %x", got, want)
			}
		})
	}
}
