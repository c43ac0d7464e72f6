package store

import (
	"errors"
	"io"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/snapshot"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// queueFlushes publishes one record and then requests flushes until the group is
// behind. The caller prevents segments from being written.
func queueFlushes(t *testing.T, g *Replica, set *TargetSet) {
	t.Helper()
	publish(t, g, set, 0, 1)
	for ctx := soon(t); !g.snapshots.Behind(); {
		_, err := g.do(ctx, fsm.FlushCommand())
		must(t, err)
	}
}

func TestLaggingFlushSlowsPublishers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stalled := make(chan struct{})
		resume := sync.OnceFunc(func() { close(stalled) })
		stall := vfstest.Rule{Op: vfstest.OpWrite, Name: "*.seg.tmp", Before: func(vfstest.Op, string) { <-stalled }}
		n := newNode(t, vfstest.NewFault(vfstest.NewMem(), stall), "data")
		g := n.open()
		defer n.close(g)
		defer resume()
		parts, id := queue(t, g, 1, 1, kernel.RetainUsed)
		set := g.Targets(parts...)
		queueFlushes(t, g, set)

		start := time.Now()
		must(t, g.Wait(nil))
		if got := time.Since(start); got != maxPublishDelay {
			t.Errorf("Wait during a stalled flush took %v, want %v", got, maxPublishDelay)
		}
		publish(t, g, set, 1, 10)

		start = time.Now()
		time.AfterFunc(maxPublishDelay/4, resume)
		must(t, g.Wait(nil))
		if got := time.Since(start); got != maxPublishDelay/4 {
			t.Errorf("Wait took %v, want it to end with the stall after %v", got, maxPublishDelay/4)
		}
		consume(t, g, id, 10)
	})
}

func TestFailingFlushRefusesPublishers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfstest.NewFault(vfstest.NewMem(), vfstest.Rule{Op: vfstest.OpWrite, Name: "*.seg.tmp", Err: io.ErrShortWrite})
		n := newNode(t, fs, "data")
		g := n.open()
		defer n.close(g)

		parts, _ := queue(t, g, 1, 1, kernel.RetainUsed)
		set := g.Targets(parts...)
		queueFlushes(t, g, set)
		<-time.After(snapshot.MaxRetryDelay)
		if err := g.Append(set, numbered(1), nil, 0); !errors.Is(err, errFlush) {
			t.Errorf("Append while flushes fail = %v, want %v", err, errFlush)
		}

		fs.Clear()
		must(t, g.awaitFlush(soon(t)))
		publish(t, g, set, 1, 10)
	})
}

// A backup and a split may wait for the same flush.
func TestEveryWaiterSeesTheEndOfAFlush(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stalled := make(chan struct{})
		resume := sync.OnceFunc(func() { close(stalled) })
		stall := vfstest.Rule{Op: vfstest.OpWrite, Name: "*.seg.tmp", Before: func(vfstest.Op, string) { <-stalled }}
		n := newNode(t, vfstest.NewFault(vfstest.NewMem(), stall), "data")
		g := n.open()
		defer n.close(g)
		defer resume()

		parts, _ := queue(t, g, 1, 1, kernel.RetainUsed)
		publish(t, g, g.Targets(parts...), 0, 1)
		ctx := soon(t)
		_, err := g.do(ctx, fsm.FlushCommand())
		must(t, err)

		const waiters = 20
		outcomes := make(chan error, waiters)
		for range waiters {
			go func() { outcomes <- g.awaitFlush(ctx) }()
		}
		synctest.Wait()
		resume()
		synctest.Wait()

		if got := len(outcomes); got != waiters {
			t.Errorf("after the flush, %d waiters have returned, want %d", got, waiters)
		}
	})
}
