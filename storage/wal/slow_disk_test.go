package wal

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// Slow reports repeated slow syncs, counting one still in progress. Isolated slow syncs
// are ignored.
func TestSlowSyncs(t *testing.T) {
	var now, step atomic.Int64 // step is how long a sync takes
	w := openTest(t, vfstest.NewFault(vfstest.NewMem(), vfstest.Rule{
		Op:     vfstest.OpSync,
		Name:   "*.wal",
		Before: func(vfstest.Op, string) { now.Add(step.Load()) },
	}),
		Options{SlowWrite: time.Second, Now: func() time.Time { return time.Unix(0, now.Load()) }})

	last := uint64(0)
	write := func(took time.Duration) {
		t.Helper()
		step.Store(int64(took))
		last++
		must(t, w.Group(1).StoreLogs(entries(last, last, 10)))
	}

	is := func(slow bool, why string) {
		t.Helper()
		if w.Slow(time.Minute) != slow {
			t.Errorf("%s: Slow = %v, want %v", why, !slow, slow)
		}
	}

	is(false, "new")
	fast := func(rounds int) {
		for range rounds {
			write(time.Second - 1)
		}
	}

	for range 5 {
		write(time.Minute)
		is(false, "isolated slow sync")
		fast(20)
	}

	for range 4 {
		is(false, "fewer than four slow syncs")
		write(2 * time.Second)
		fast(2)
	}

	is(true, "four slow syncs with few others between them")
	fast(30)
	is(true, "fast syncs within the period")
	if w.WriteDuration() != 0 {
		t.Error("WriteDuration is nonzero with no sync in progress")
	}

	now.Add(int64(time.Minute))
	is(false, "a minute later")
	write(6 * time.Second)
	is(false, "one very slow sync")
	begun := now.Load()
	step.Store(int64(5 * time.Second))
	w.fs.(*vfstest.Fault).Add(vfstest.Rule{
		Op:   vfstest.OpSync,
		Name: "*.wal",
		Before: func(vfstest.Op, string) {
			if got := w.WriteDuration(); got != time.Duration(now.Load()-begun) || got < 5*time.Second {
				t.Errorf("WriteDuration = %v, want the time since the sync began (at least 5s)", got)
			}
			is(true, "second very slow sync in progress")
		},
	})

	last++
	must(t, w.Group(1).StoreLogs(entries(last, last, 10)))
	w.fs.(*vfstest.Fault).Clear()
	must(t, w.Close())
}
