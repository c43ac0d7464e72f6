package datagroup

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

var process9 = kernel.Location{Process: 9}

// testOutages marks every topic, at revision 100.
type testOutages struct {
	unreachable atomic.Bool
	probes      atomic.Int32
	revision    atomic.Uint64
	complete    chan struct{} // closed when marks complete
}

func newOutages(n *testNode) *testOutages {
	o := &testOutages{complete: make(chan struct{})}
	n.cfg.Outages = o
	return o
}

func (o *testOutages) Unreachable(context.Context, kernel.ProcessID) bool {
	o.probes.Add(1)
	return o.unreachable.Load()
}

func (o *testOutages) MarkIncomplete(ctx context.Context, topics []kernel.TopicID) ([]kernel.TopicID, error) {
	o.revision.Store(100)
	select {
	case <-o.complete:
		return topics, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (o *testOutages) MarkRevision(kernel.ProcessID) uint64 { return o.revision.Load() }

func TestAppendsAreDroppedOnlyAfterTheMark(t *testing.T) {
	c := newCluster(t)
	n := c.nodes[0]
	o := newOutages(n)
	c.leadWith(process9, 1, func(*Append, kernel.Completion, uint64) error { return nil })
	var out outcomes
	appendValue(t, n.Group(process9), 1, &out, 0)
	eventually(t, "the process is probed twice", func() bool { return o.probes.Load() >= 2 })
	if o.revision.Load() != 0 {
		t.Fatal("the queue of a reachable process was marked")
	}
	o.unreachable.Store(true)
	eventually(t, "the mark is committed", func() bool { return o.revision.Load() != 0 })
	if out.count() != 0 {
		t.Fatal("the append was confirmed before the mark was complete")
	}
	close(o.complete)
	out.await(t, 1)
	appendValue(t, n.Group(process9), 1, &out, 1)
	c.endProcess(9)
	eventually(t, "the queue is empty", func() bool {
		g := n.group(process9)
		g.mu.Lock()
		defer g.mu.Unlock()
		return len(g.queue.entries) == 0
	})
	for token, res := range out.await(t, 2) {
		if res.Err != nil {
			t.Errorf("outcome of append %d = %v, want success", token, res.Err)
		}
	}
	if got := n.cfg.Discards.Count(kernel.DiscardUnreachable); got != 2 {
		t.Errorf("discarded = %d, want 2", got)
	}
}

// The append is dropped if the node is unreachable, and otherwise sent again.
func TestBrokenStreamToProcess(t *testing.T) {
	for _, unreachable := range []bool{true, false} {
		c := newCluster(t)
		n := c.nodes[0]
		o := newOutages(n)
		close(o.complete)
		arrived := make(chan struct{})
		var attempts atomic.Int32
		c.leadWith(process9, 1, func(a *Append, done kernel.Completion, token uint64) error {
			if attempts.Add(1) == 1 {
				close(arrived)
			} else if !unreachable {
				return confirm(a, done, token)
			}
			return nil
		})
		var out outcomes
		appendValue(t, n.Group(process9), 1, &out, 0)
		<-arrived
		o.unreachable.Store(unreachable)
		n.breakStreams()
		if err := out.await(t, 1)[0].Err; err != nil {
			t.Errorf("unreachable=%v: outcome = %v, want success", unreachable, err)
		}
	}
}

// A node that knows a mark makes the process apply it before any later append, also on a slot that
// the stream has defined before.
func TestLaterAppendsWaitForTheMark(t *testing.T) {
	c := newCluster(t)
	o := newOutages(c.nodes[0])
	revisions := make(chan uint64, 1)
	c.leadWith(process9, 1, func(a *Append, done kernel.Completion, token uint64) error {
		revisions <- a.Targets.Revision
		return confirm(a, done, token)
	})
	for _, want := range []uint64{testTargets.Revision, 100} {
		appendValue(t, c.nodes[0].Group(process9), 1, nil, 0)
		if got := <-revisions; got != want {
			t.Errorf("the append waits for revision %d, want %d", got, want)
		}
		o.revision.Store(100)
	}
}
