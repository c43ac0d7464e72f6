package store

import (
	"bytes"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// consume receives and acks n records of a share group.
func consume(t *testing.T, g *Replica, id ShareGroupID, n int) {
	t.Helper()
	s := newSink()
	c := join(t, g, id, kernel.ConsumerOptions{AutoSettle: true}, s)
	c.Credit(n)
	s.wait(t, n)
	c.Leave()
}

// offer is like publish but stops at the first backpressure error. It returns the next
// record number.
func offer(t *testing.T, g *Replica, set *TargetSet, from, to uint64) uint64 {
	t.Helper()
	a, next := newAnswers(), from

	for ; next < to; next++ {
		if err := g.Append(set, numbered(next), a, next); err != nil {
			code(t, err, kernel.CodePressure)
			break
		}
	}

	if next > from {
		a.wait(t, int(next-from))
	}
	return next
}

// publishPatiently is like publish but retries on backpressure.
func publishPatiently(t *testing.T, g *Replica, set *TargetSet, from, to uint64) {
	t.Helper()
	for ctx := soon(t); from < to; {
		from = offer(t, g, set, from, to)
		must(t, ctx.Err())
	}
}

// TestFailedFlushTakesNewSnapshot checks that a flush that hits a full disk is retried
// with current state. Once all records are acked it needs no segment, and publishing
// resumes, also after a restart.
func TestFailedFlushTakesNewSnapshot(t *testing.T) {
	fs := vfstest.NewFault(vfstest.NewMem(), vfstest.Rule{Op: vfstest.OpWrite, Name: "*.seg.tmp", Err: vfs.ErrNoSpace})
	n := newNode(t, fs, "data")

	n.limits.FlushBytes = 8 << 10
	g := n.open()
	parts, id := queue(t, g, 1, 1, kernel.RetainUsed)
	count := uint64(0)
	for full := false; !full; {
		next := offer(t, g, g.Targets(parts...), count, count+10)
		count, full = next, next < count+10 // publishes are rejected once the flush has failed
	}

	consume(t, g, id, int(count))
	awaitCheckpoint(t, g) // segment writes are still failing
	fs.Clear()
	publishPatiently(t, g, g.Targets(parts...), count, count+10)
	n.close(g)

	g = n.open()
	defer n.close(g)
	publish(t, g, g.Targets(parts...), count+10, count+20)
	if ready, _, _ := g.Count(id); ready != 20 {
		t.Errorf("%d records are ready, want 20", ready)
	}
	consume(t, g, id, 20)
}

// TestFlushRetriesAfterDiskFull checks that an abandoned flush is repeated without
// losing records once space is available.
func TestFlushRetriesAfterDiskFull(t *testing.T) {
	fs := vfstest.NewFault(vfstest.NewMem(), vfstest.Rule{Op: vfstest.OpWrite, Name: "*.seg.tmp", Times: 2, Err: vfs.ErrNoSpace})
	n := newNode(t, fs, "data")

	n.limits.FlushBytes = 8 << 10
	g := n.open()
	parts, id := queue(t, g, 1, 1, kernel.RetainUsed)
	for i := uint64(0); i < 2000; i += 10 {
		publishPatiently(t, g, g.Targets(parts...), i, i+10)
	}

	awaitCheckpoint(t, g)
	n.close(g)

	g = n.open()
	defer n.close(g)
	consume(t, g, id, 2000)
}

const floor = 1 << 20

// lowNode returns a node with ample free space and a small free-space limit.
func lowNode(t *testing.T) (*node, *vfstest.MemFS) {
	fs := vfstest.NewMem()
	fs.SetFree(256 << 20)
	n := newNode(t, fs, "data")
	n.limits.FlushBytes, n.limits.DiskFloor = 8<<10, floor
	return n, fs
}

// TestLowDisk checks that low disk space blocks publishes, allows operations
// that free space, and clears automatically.
func TestLowDisk(t *testing.T) {
	n, fs := lowNode(t)
	g := n.open()
	defer func() { n.close(g) }()
	parts, id := queue(t, g, 1, 1, kernel.RetainUsed)
	other, _ := queue(t, g, 2, 1, kernel.RetainUsed)
	publish(t, g, g.Targets(parts[0], other[0]), 0, 20)

	fs.SetFree(floor - 1)
	g.tick()
	refused := func() {
		t.Helper()
		code(t, g.Append(g.Targets(parts...), numbered(1), nil, 0), kernel.CodePressure)
	}

	refused()
	queue(t, g, 1, 1, kernel.RetainUsed) // already exists
	consume(t, g, id, 10)
	if purged, err := g.Purge(soon(t), id); purged != 10 || err != nil {
		t.Errorf("Purge = %d, %v, want 10", purged, err)
	}

	must(t, g.DropTopic(soon(t), topicN(2), 1))
	must(t, g.Put(soon(t), []kernel.KV{{Key: []byte("k"), Value: []byte("v")}}))

	fs.SetFree(floor) // hysteresis: reaching the limit does not clear the alarm
	g.tick()
	refused()
	fs.SetFree(2 * floor)
	g.tick()
	publish(t, g, g.Targets(parts...), 0, 10)
	queue(t, g, 3, 1, kernel.RetainUsed)

	fs.SetFree(floor - 1)
	n.close(g)
	fs.SetFree(floor + floor/16)
	n.limits.DiskFloor = 2 * floor
	g = n.open()
	code(t, g.Append(g.Targets(parts...), numbered(1), nil, 0), kernel.CodePressure) // the alarm is active at startup
	consume(t, g, id, 10)
}

// smallVolume is a file system with a fixed capacity.
type smallVolume struct {
	vfs.FS
	size int64
}

func (v smallVolume) Capacity(string) (int64, error) { return v.size, nil }

// TestDiskLimitOnSmallVolume checks that the default free-space limit is capped at a
// quarter of the volume.
func TestDiskLimitOnSmallVolume(t *testing.T) {
	n, fs := lowNode(t)
	n.fs = smallVolume{fs, 2 * floor}
	n.limits.DiskFloor = 0
	g := n.open()
	defer n.close(g)
	parts, _ := queue(t, g, 1, 1, kernel.RetainUsed)
	fs.SetFree(floor - 1)
	g.tick()
	publish(t, g, g.Targets(parts...), 0, 10)
	fs.SetFree(floor/2 - 1)
	g.tick()
	code(t, g.Append(g.Targets(parts...), numbered(1), nil, 0), kernel.CodePressure)
}

// TestLowDiskIsFreed checks that acked records are deleted while disk space is low,
// although no publish triggers a flush.
func TestLowDiskIsFreed(t *testing.T) {
	n, fs := lowNode(t)
	g := n.open()
	defer n.close(g)

	parts, id := queue(t, g, 1, 1, kernel.RetainUsed)
	count := fillSegments(t, g, g.Targets(parts...), 3)
	fs.SetFree(floor - 1)
	consume(t, g, id, int(count))
	for try := 0; ; try++ {
		g.tick()
		must(t, g.Put(soon(t), []kernel.KV{{Key: []byte("k")}})) // waits for the tick's proposals
		names, err := fs.List("data/p1/segments")
		must(t, err)
		if len(names) == 0 {
			return
		}

		if try == 1<<14 {
			t.Fatalf("remaining segments = %v, want none", names)
		}
	}
}

// TestWritesTriggerDiskCheck checks that a burst of writes checks free space without
// waiting for a tick.
func TestWritesTriggerDiskCheck(t *testing.T) {
	var d disk
	looks := 0
	d.wrote(1 << 30) // no-op without a disk
	d.floor, d.seen = 100, 0
	d.free = func() (int64, error) { looks++; return 0, nil }
	for bytes := uint64(0); bytes <= 4*diskCheckBytes; bytes += diskCheckBytes / 4 {
		d.wrote(bytes)
	}

	if looks != 4 || !d.low.Load() {
		t.Errorf("got %d free-space checks, low = %v, want 4 and true", looks, d.low.Load())
	}
}

// TestWALPreallocationFails simulates a quota: the disk reports free space but the next
// WAL file cannot be created. Publishes are rejected, acks use the rest of the current
// file, and the alarm clears automatically.
func TestWALPreallocationFails(t *testing.T) {
	fs := vfstest.NewFault(vfstest.NewMem(), vfstest.Rule{
		Op:    vfstest.OpPreallocate,
		Name:  "*.wal",
		After: 1,
		Err:   vfs.ErrNoSpace,
	})

	n := newNode(t, fs, "data")
	told := make(chan bool, 10)
	n.onDisk = func(low bool, _, _ int64) { told <- low }
	g := n.open()
	defer n.close(g)
	parts, id := queue(t, g, 1, 1, kernel.RetainUsed)
	set := g.Targets(parts...)
	a := newAnswers()
	count := uint64(0)
	for {
		err := g.Append(set, &kernel.Record{Value: make([]byte, 64<<10)}, a, count)
		if err != nil {
			code(t, err, kernel.CodePressure)
			break
		}
		count++
		a.wait(t, int(count))
	}

	if low := <-told; !low {
		t.Error("OnDisk reported low = false, want true")
	}

	consume(t, g, id, int(count))
	fs.Clear()
	eventually(t, g, "the disk alarm to clear", func() bool { return !g.disk.low.Load() })
	if low := <-told; low {
		t.Error("OnDisk reported low = true after recovery, want false")
	}

	publish(t, g, set, count, count+10)
	consume(t, g, id, 10)
}

// TestLowDiskOnFollower checks that low disk space is logged as a warning on a follower
// and as an error once the node becomes leader.
func TestLowDiskOnFollower(t *testing.T) {
	fs, leads := vfstest.NewMem(), false
	fs.SetFree(1 << 20)
	var out bytes.Buffer
	d := &disk{leads: func() bool { return leads }}
	d.open(Config{FS: fs, Logger: zerolog.New(&out)}, "", 2<<20)
	if text := out.String(); !strings.Contains(text, `"level":"warn"`) ||
		!strings.Contains(text, "would refuse publishes as leader") {
		t.Errorf("follower logged %s, want a low-disk warning", text)
	}

	out.Reset()
	leads = true
	d.led()
	if text := out.String(); !strings.Contains(text, `"level":"error"`) ||
		!strings.Contains(text, "low disk space: publishes are refused") {
		t.Errorf("leader logged %s, want a low-disk error", text)
	}

	out.Reset()
	fs.SetFree(1 << 30)
	d.check()

	d.led()
	if text := out.String(); !strings.Contains(text, "disk alarm cleared") || strings.Contains(text, "refused") {
		t.Errorf("logged %s after space was freed, want only the recovery message", text)
	}
}

// TestDiskAlarmAndRejectionAreAtomic checks that no publish is accepted after the alarm
// (connection.blocked) is raised and none is rejected before.
func TestDiskAlarmAndRejectionAreAtomic(t *testing.T) {
	d := &disk{floor: 100, logger: zerolog.Nop(), free: func() (int64, error) { return 99, nil }}
	var told atomic.Bool
	refused := make(chan bool)
	d.notify = func(bool, int64, int64) {
		if !d.low.Load() {
			t.Error("alarm was raised while publishes were still accepted")
		}
		go func() { refused <- d.refuses() && told.Load() }()
		runtime.Gosched()
		told.Store(true)
	}

	d.check()
	if !<-refused {
		t.Error("publish was accepted, or rejected before the alarm was raised")
	}
}

func TestOnlyTheDefaultFloorAdaptsToTheVolume(t *testing.T) {
	for _, c := range []struct{ configured, volume, want int64 }{
		{0, 100 << 30, 192 << 20},
		{0, 400 << 20, 100 << 20},
		{192 << 20, 400 << 20, 192 << 20},
		{1 << 40, 100 << 30, 1 << 40},
	} {
		if got := (Limits{DiskFloor: c.configured}).FloorOf(c.volume); got != c.want {
			t.Errorf("the floor for a setting of %d on a volume of %d bytes: got %d, want %d",
				c.configured, c.volume, got, c.want)
		}
	}
}
