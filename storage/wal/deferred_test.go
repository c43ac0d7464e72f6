package wal

import (
	"errors"
	"math"
	"math/rand"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trivium-mq/trivium/integration/codebase/mutants"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// wantSurvives checks that a power loss keeps the entries of a group that count as synced, and its term.
func wantSurvives(t *testing.T, disk *vfstest.MemFS, rng *rand.Rand, g *Group) {
	t.Helper()
	synced := g.LimitToSynced(bounds(g)[1])
	term, _ := g.GetUint64([]byte("CurrentTerm")) // 0 if absent

	w, err := Open(disk.CrashClone(rng), g.w.dir, Options{FileSize: g.w.opts.FileSize, NoPrecreate: true})
	if err != nil {
		t.Errorf("violation: the log does not open after a power loss: %v", err)
		return
	}
	left := w.Group(g.id)

	if left.next <= synced && synced >= bounds(g)[0] && synced > 0 {
		t.Errorf("violation: group %d has entries %v after a power loss, want all up to %d", g.id, bounds(left), synced)
	}
	if got, _ := left.GetUint64([]byte("CurrentTerm")); got < term {
		t.Errorf("violation: group %d has term %d after a power loss, want %d", g.id, got, term)
	}

	if err := w.Close(); err != nil {
		t.Error(err)
	}
}

func TestDeferredEntriesAreSyncedByAnyOtherWrite(t *testing.T) {
	for name, write := range map[string]func(*WAL) error{
		"Sync":                     func(w *WAL) error { return w.Group(1).Sync(2) },
		"a term":                   func(w *WAL) error { return w.Group(1).SetUint64([]byte("CurrentTerm"), 2) },
		"entries of another group": func(w *WAL) error { return w.Group(2).StoreLogs(entries(1, 1, 10)) },
	} {
		t.Run(name, func(t *testing.T) {
			disk := vfstest.NewMem()
			w := openTest(t, disk, Options{FileSize: 64 << 10})
			g := w.Group(1)
			must(t, g.StoreLogs(entries(1, 1, 10)))
			before := w.Stats().Syncs

			must(t, g.WriteLogs(entries(2, 2, 10)))
			must(t, g.WriteLogs(entries(3, 3, 10)))
			must(t, g.Sync(1))
			if _, err := g.Data(3); err != nil || g.LimitToSynced(3) != 1 {
				t.Errorf("violation: before the sync: read error %v, synced up to %d; want none and 1", err, g.LimitToSynced(3))
			}

			must(t, write(w))
			must(t, g.Sync(3))
			if synced, syncs := g.LimitToSynced(3), w.Stats().Syncs-before; synced != 3 || syncs != 1 {
				t.Errorf("synced up to %d with %d syncs, want 3 with 1", synced, syncs)
			}
			wantSurvives(t, disk, nil, g)
		})
	}
}

// The kernel may drop the pages of a failed sync, and report the next one as a success.
func TestDeferredSyncFailsForGood(t *testing.T) {
	disk := vfstest.NewFault(vfstest.NewMem())
	g := openTest(t, disk, Options{FileSize: 64 << 10}).Group(1)
	must(t, g.StoreLogs(entries(1, 1, 10)))
	must(t, g.WriteLogs(entries(2, 2, 10)))

	disk.Add(vfstest.Rule{Op: vfstest.OpSync, Times: 1, Err: errCrash})
	for range 2 {
		if err := g.Sync(2); !errors.Is(err, ErrFailed) || g.LimitToSynced(2) != 1 {
			t.Errorf("violation: Sync returned %v, synced up to %d; want ErrFailed and 1", err, g.LimitToSynced(2))
		}
	}
}

// One group defers its syncs and truncates its log, so that files are begun and removed. Another has only a term.
func TestDeferredEntriesAcrossFiles(t *testing.T) {
	disk, rng := vfstest.NewMem(), rand.New(rand.NewSource(1))
	w := openTest(t, disk, Options{FileSize: 8 << 10, MaxSyncBytes: 2 << 10, NoPrecreate: true})
	g, idle := w.Group(1), w.Group(2)
	must(t, idle.SetUint64([]byte("CurrentTerm"), 5))

	for index := uint64(1); index < 300 && !t.Failed(); index++ {
		if rng.Intn(4) == 0 {
			must(t, g.DeleteRange(0, index))
		}
		must(t, g.WriteLogs(entries(index, index, rng.Intn(1500))))
		must(t, w.reclaim()) // as a concurrent truncation would
		if got := w.unsyncedBytes(); got > w.opts.MaxSyncBytes {
			t.Errorf("%d bytes are unsynced, want at most %d", got, w.opts.MaxSyncBytes)
		}

		for _, keep := range []*rand.Rand{nil, rng} {
			wantSurvives(t, disk, keep, g)
			wantSurvives(t, disk, keep, idle)
		}
	}
}

// Leaders and followers of several groups share a log. Each waits for the sync in progress and for its own.
func TestDeferredAndOtherWritesShareSyncs(t *testing.T) {
	const syncTime = 10 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewMem()
		w := openTest(t, vfstest.NewFault(disk, vfstest.Rule{Op: vfstest.OpSync, Delay: syncTime}), Options{FileSize: 256 << 10})
		must(t, w.Group(9).StoreLogs(entries(1, 1, 10))) // the first round of a file is never deferred

		var writers sync.WaitGroup
		for id := range uint32(6) {
			g, rng := w.Group(id), rand.New(rand.NewSource(int64(id)))
			writers.Go(func() {
				for index := uint64(1); index <= 30; index++ {
					time.Sleep(time.Duration(rng.Int63n(int64(syncTime))))
					begin := time.Now()
					var err error
					if id%2 == 0 {
						err = errors.Join(g.WriteLogs(entries(index, index, 10)), g.Sync(math.MaxUint64))
					} else {
						err = g.StoreLogs(entries(index, index, 10))
					}

					if took := time.Since(begin); err != nil || took > 2*syncTime || g.LimitToSynced(index) != index {
						t.Errorf("group %d: entry %d: error %v after %v, synced up to %d; want it synced within two syncs",
							id, index, err, took, g.LimitToSynced(index))
					}
					wantSurvives(t, disk, nil, g)
				}
			})
		}
		writers.Wait()
	})
}

func TestDeferredSyncCountsAsSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewFault(vfstest.NewMem())
		w := openTest(t, disk, Options{FileSize: 64 << 10})
		g := w.Group(1)
		must(t, g.StoreLogs(entries(1, 1, 10)))

		disk.Add(vfstest.Rule{Op: vfstest.OpSync, Delay: 2 * time.Second})
		for round := range uint64(4) {
			for i := range uint64(10) {
				index := 2 + 10*round + i
				must(t, g.WriteLogs(entries(index, index, 10)))
			}
			must(t, g.Sync(math.MaxUint64))
		}

		if !w.Slow(time.Minute) {
			t.Error("Slow = false after four slow syncs with fast writes between them, want true")
		}
	})
}

func TestDeferredSyncMutants(t *testing.T) {
	slow.Skip(t)
	mutants.Check(t, mutants.Run{Test: "TestDeferred(Entries|SyncFails).*", Finding: `violation: .*`},
		"deferred-counts-as-synced", "deferred-preamble", "deferred-left-in-old-file", "failed-sync-counts")
}
