package datagroup

import (
	"sync/atomic"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
)

var process9 = kernel.Location{Process: 9}

func TestAppendToSilentProcessIsDroppedWhenItEnds(t *testing.T) {
	c := newCluster(t)
	n := c.nodes[0]
	var arrived atomic.Int32
	c.leadWith(process9, 1, func(*Append, kernel.Completion, uint64) error {
		arrived.Add(1)
		return nil
	})

	var out outcomes
	appendValue(t, n.Group(process9), 1, &out, 0)
	wait.Above(t, "the append arrives", 0, func() int32 { return arrived.Load() })
	if out.count() != 0 {
		t.Fatal("the append was confirmed before the process had ended")
	}

	c.endProcess(9)
	if err := out.await(t, 1)[0].Err; err != nil {
		t.Errorf("outcome = %v, want success", err)
	}
	if got := n.cfg.Discards.Count(kernel.DiscardUnreachable); got != 1 {
		t.Errorf("discarded = %d, want 1", got)
	}
}

func TestAppendToProcessIsResentAfterABrokenStream(t *testing.T) {
	c := newCluster(t)
	n := c.nodes[0]
	arrived := make(chan struct{})
	var attempts atomic.Int32
	c.leadWith(process9, 1, func(a *Append, done kernel.Completion, token uint64) error {
		if attempts.Add(1) == 1 {
			close(arrived)
			return nil
		}
		return confirm(a, done, token)
	})

	var out outcomes
	appendValue(t, n.Group(process9), 1, &out, 0)
	<-arrived
	n.breakStreams()
	if err := out.await(t, 1)[0].Err; err != nil {
		t.Errorf("outcome = %v, want success", err)
	}
}

func TestAppendsOfAnEndedProcessAreNotStored(t *testing.T) {
	c := newCluster(t)
	n := c.nodes[0]
	c.newQueue(group1, 1)
	var out outcomes
	appendValue(t, n.Group(group1), 1, &out, 0)
	out.await(t, 1)

	c.endProcess(1)
	appendValue(t, n.Group(group1), 1, &out, 1)
	if err := out.await(t, 2)[1].Err; kernel.CodeOf(err) != kernel.CodeUnavailable {
		t.Errorf("outcome of the ended process's append = %v, want CodeUnavailable", err)
	}

	n.process.Store(4)
	appendValue(t, n.Group(group1), 1, &out, 2)
	if got, want := out.await(t, 3)[2], (kernel.Result{Offset: 1}); got != want {
		t.Errorf("outcome of the next process's append = %+v, want %+v", got, want)
	}
}
