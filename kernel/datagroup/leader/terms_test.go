package leader

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
)

// leadAgain replaces the leader on the same host, so that the services created since see a term begin.
func (f *fixture) leadAgain() {
	f.t.Helper()
	old := f.leader
	f.host.Lead(1, f.store, f.store.Raft().Term())
	wait.For(f.t, "the next leader serves", func() bool {
		l, ok := f.host.Leader(location)
		f.leader = l
		return ok && l != old
	})
	<-f.leader.claimsEnded
}

func TestTermsHoldStateOnlyDuringTheTerm(t *testing.T) {
	f := newFixture(t)
	var running atomic.Int32
	terms := NewTerms(f.host, TermConfig[context.Context]{
		Open: func(ctx context.Context, _ *Leader) context.Context { return ctx },
		Run: func(ctx context.Context) {
			running.Add(1)
			<-ctx.Done()
			running.Add(-1)
		},
	})

	f.leadAgain()
	first, _ := terms.At(location)
	f.leadAgain()
	second, ok := terms.At(location)
	if first.Err() == nil || !ok || second.Err() != nil {
		t.Fatalf("first term ended: %v, second term present: %v; want both", first.Err() != nil, ok)
	}

	terms.Close()
	if left := slices.Collect(terms.All()); len(left) != 0 || running.Load() != 0 || terms.Go(func() {}) {
		t.Errorf("after Close: %d states and %d goroutines, want none, and Go refused", len(left), running.Load())
	}
}

type workerFunc func(context.Context)

func (w workerFunc) Run(ctx context.Context) { w(ctx) }

func TestSupervisorReplacesWorkersOneAtATime(t *testing.T) {
	f := newFixture(t)
	var version, started, running atomic.Int32
	version.Store(1)
	work := func(ctx context.Context) {
		if n := running.Add(1); n != 1 {
			t.Errorf("%d workers run for one key, want 1", n)
		}
		defer running.Add(-1)
		if started.Add(1) > 1 { // the first returns by itself
			<-ctx.Done()
		}
	}

	s := NewSupervisor(f.host, func(add func(Job[string])) {
		if v := version.Load(); v != 0 {
			add(Job[string]{Key: "here", At: location, Version: v, New: func(*Leader) Worker { return workerFunc(work) }})
		}
		add(Job[string]{Key: "elsewhere", At: kernel.Location{Group: 2}})
	})
	defer s.Close()
	f.leadAgain()

	wait.Equal(t, "a worker that returned is replaced", 2, func() int32 { return started.Load() })
	version.Store(2)
	s.Wake()
	wait.Equal(t, "a new version replaces the worker", 3, func() int32 { return started.Load() })

	f.leadAgain()
	wait.Equal(t, "a new term replaces the worker", 4, func() int32 { return started.Load() })
	version.Store(0)
	s.Wake()
	wait.Equal(t, "the worker of a removed job has stopped", 0, func() int { return len(s.Workers()) })
}

func TestStuckWorkLeavesTimeForTheTransfer(t *testing.T) {
	f := newFixture(t)
	l, _ := f.host.Leader(location)
	l.work.begin()
	defer l.work.end()
	ctx, cancel := context.WithTimeout(t.Context(), workTime)
	defer cancel()
	defer f.host.Yield(ctx, 1)()
	if err := ctx.Err(); err != nil {
		t.Errorf("context of the transfer after Yield: got %v, want time left", err)
	}
}

func TestSweeperDeletesMatchingKeysAfterAFailure(t *testing.T) {
	f := newFixture(t)
	const keys = 3*deleteKeys + 1
	writes := []kernel.KV{{Key: []byte("other"), Value: []byte{1}}}
	for i := range keys {
		writes = append(writes, kernel.KV{Key: fmt.Appendf(nil, "key/%04d", i), Value: []byte{byte(min(i%3, 1))}})
	}
	must(t, f.leader.Put(soon(t), writes))
	var sweeps atomic.Int32
	s := NewSweeper(f.host, "keys", time.Millisecond, func(ctx context.Context, l *Leader) error {
		defer sweeps.Add(1)
		if sweeps.Load() == 0 {
			return errors.New("planned failure")
		}
		return l.DeleteKeys(ctx, []byte("key/"), func(_, value []byte) bool { return value[0] == 1 })
	})
	defer s.Close()
	f.leadAgain()

	wait.Equal(t, "the sweep is repeated", 2, func() int32 { return sweeps.Load() })
	left := 0
	must(t, f.store.Iterate([]byte("key/"), func(_, _ []byte) error {
		left++
		return nil
	}))

	other, err := f.store.Get([]byte("other"))
	if left != deleteKeys+1 || other == nil {
		t.Errorf("%d keys are left, and the key with another prefix is %v (%v); want %d, and that key kept",
			left, other, err, deleteKeys+1)
	}

	s.Wake()
	wait.Equal(t, "Wake causes a sweep", 3, func() int32 { return sweeps.Load() })
}
