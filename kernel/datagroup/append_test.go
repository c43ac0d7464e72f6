package datagroup

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
)

func appendValue(t testing.TB, g Group, size int, done kernel.Completion, token uint64) {
	t.Helper()
	if err := g.Append(&Append{
		Targets: testTargets,
		Record:  &kernel.Record{Value: make([]byte, size)},
	}, done, token); err != nil {
		t.Fatalf("Append: %v", err)
	}
}

func confirm(_ *Append, done kernel.Completion, token uint64) error {
	done.Completed(token, kernel.Result{Offset: -1})
	done.Flush()
	return nil
}

func TestAppendsWaitForALeader(t *testing.T) {
	for leader := range 2 {
		c := newCluster(t)
		var out outcomes
		for i := range uint64(100) {
			appendValue(t, c.nodes[0].Group(group1), 1, &out, i)
		}
		c.newQueue(group1, leader)

		for token, res := range out.await(t, 100) {
			if res != (kernel.Result{Offset: int64(token)}) {
				t.Fatalf("leader %d: outcome of append %d = %+v, want that offset", leader, token, res)
			}
		}

		if leader == 0 {
			wait.For(t, "appends are direct calls again", func() bool { return c.nodes[0].group(group1).direct.Load() != nil })
		}
	}
}

func TestAppendsFailWithoutALeader(t *testing.T) {
	n := newCluster(t).nodes[0]
	n.leaderWait = 10 * time.Millisecond
	var out outcomes
	appendValue(t, n.Group(group1), 1, nil, 0)
	appendValue(t, n.Group(group1), 1, &out, 0)
	if err := out.await(t, 1)[0].Err; kernel.CodeOf(err) != kernel.CodeUnavailable {
		t.Errorf("outcome = %v, want CodeUnavailable", err)
	}
	if got := n.cfg.Discards.Count(kernel.DiscardPublishFailed); got != 1 {
		t.Errorf("discarded = %d, want 1 for the append without a Completion", got)
	}
}

func TestCloseFailsWaitingAppends(t *testing.T) {
	n := newCluster(t).nodes[0]
	var out outcomes
	appendValue(t, n.Group(group1), 1, &out, 0)
	n.Close()
	if err := out.await(t, 1)[0].Err; kernel.CodeOf(err) != kernel.CodeUnavailable {
		t.Errorf("outcome = %v, want CodeUnavailable", err)
	}
}

func TestAppendsWaitOutPressure(t *testing.T) {
	c := newCluster(t)
	q := c.newQueue(group1, 0)

	refusals := []error{kernel.NewError(kernel.CodePressure, "low disk"), kernel.ErrBusy}
	c.leadWith(group1, 0, func(a *Append, done kernel.Completion, token uint64) (err error) {
		if len(refusals) > 0 {
			err, refusals = refusals[0], refusals[1:]
			return err
		}
		return q.store.Append(q.set, a.Record, done, token)
	})

	var out outcomes
	for i := range uint64(10) {
		appendValue(t, c.nodes[1].Group(group1), 1, &out, i)
	}
	for token, res := range out.await(t, 10) {
		if res != (kernel.Result{Offset: int64(token)}) {
			t.Errorf("outcome of append %d = %+v, want that offset", token, res)
		}
	}
}

// While a leader is under pressure, an append that cannot wait is refused, even behind one that
// waits. Those that wait keep their order.
func TestFailFastAppendsAreRefusedUnderPressure(t *testing.T) {
	slow.Skip(t)
	for name, from := range map[string]int{"local leader": 0, "remote leader": 1} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t)

			g := c.nodes[from].Group(group1)
			var waiting, refused outcomes
			for i := range uint64(5) {
				appendValue(t, g, 1, &waiting, i)
				if err := g.Append(&Append{
					Targets:  testTargets,
					Record:   &kernel.Record{},
					FailFast: true,
				}, &refused, i); err != nil {
					t.Fatalf("Append: %v", err)
				}
			}

			var relieved atomic.Bool
			var stored atomic.Int64
			c.leadWith(group1, 0, func(_ *Append, done kernel.Completion, token uint64) error {
				if !relieved.Load() {
					return kernel.NewError(kernel.CodePressure, "low disk")
				}
				done.Completed(token, kernel.Result{Offset: stored.Add(1) - 1})
				done.Flush()
				return nil
			})

			for token, res := range refused.await(t, 5) {
				if kernel.CodeOf(res.Err) != kernel.CodePressure {
					t.Errorf("outcome of fail-fast append %d = %+v, want CodePressure", token, res)
				}
			}

			relieved.Store(true)
			for token, res := range waiting.await(t, 5) {
				if res != (kernel.Result{Offset: int64(token)}) {
					t.Errorf("outcome of waiting append %d = %+v, want that offset", token, res)
				}
			}
		})
	}
}

func TestAppendsThatUseTheReserveOvertakeRefusedOnes(t *testing.T) {
	slow.Skip(t)
	for name, from := range map[string]int{"local leader": 0, "remote leader": 1} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t)
			g := c.nodes[from].Group(group1)
			var waiting, due outcomes
			for i := range uint64(5) {
				appendValue(t, g, 1, &waiting, i)
				a := &Append{Targets: testTargets, Record: &kernel.Record{}, Key: kernel.IdempotencyKey{UsesReserve: true}}
				if err := g.Append(a, &due, i); err != nil {
					t.Fatalf("Append: %v", err)
				}
			}

			var stored atomic.Int64
			c.leadWith(group1, 0, func(a *Append, done kernel.Completion, token uint64) error {
				if stored.Load() < 5 && !a.Key.UsesReserve {
					return kernel.NewError(kernel.CodePressure, "low disk")
				}
				done.Completed(token, kernel.Result{Offset: stored.Add(1) - 1})
				done.Flush()
				return nil
			})

			for first, out := range map[int64]*outcomes{0: &due, 5: &waiting} {
				for token, res := range out.await(t, 5) {
					if want := first + int64(token); res != (kernel.Result{Offset: want}) {
						t.Errorf("outcome of append %d: got %+v, want offset %d", token, res, want)
					}
				}
			}
		})
	}
}

// An append that the leader still holds from a broken stream is not stored beside its repeat.
func TestBrokenStreamStoresNothingAfterItsReplacement(t *testing.T) {
	c := newCluster(t)
	log := modelLog{queue: c.newQueue(group1, 0)}
	c.lead(group1, 0, log.newTerm)
	awaitInFlight := func(n int) {
		wait.Equal(t, "the appends have reached the leader", n, func() int {
			log.mu.Lock()
			defer log.mu.Unlock()
			return len(log.inFlight)
		})
	}

	var out outcomes
	appendValue(t, c.nodes[1].Group(group1), 8, &out, 0)
	awaitInFlight(1)

	c.nodes[1].breakStreams()
	awaitInFlight(2)
	log.commit()
	if err, stored := out.await(t, 1)[0].Err, log.stored(t); err != nil || len(stored) != 1 {
		t.Errorf("outcome = %v with %d stored records, want success and 1", err, len(stored))
	}
}

func TestSequenceEndsAtAnUnknownOutcome(t *testing.T) {
	c := newCluster(t)
	started := make(chan struct{})
	c.leadWith(group1, 0, func(*Append, kernel.Completion, uint64) error {
		close(started)
		return nil // it is in flight when the stream breaks
	})

	c.nodes[1].leaderWait = 10 * time.Millisecond
	var sequence Sequence
	var out outcomes
	g := c.nodes[1].Group(group1)
	if err := g.Append(&Append{Targets: testTargets, Record: &kernel.Record{}, Sequence: &sequence}, &out, 0); err != nil {
		t.Fatalf("Append: %v", err)
	}
	<-started
	c.depose(group1)
	c.nodes[1].breakStreams()

	if err := out.await(t, 1)[0].Err; kernel.CodeOf(err) != kernel.CodeUnknown {
		t.Errorf("outcome of an append in doubt without a leader = %v, want CodeUnknown", err)
	}

	c.leadWith(group1, 0, confirm)
	next := &Append{Targets: testTargets, Record: &kernel.Record{Value: []byte("next")}, Sequence: &sequence}
	if err := g.Append(next, &out, 1); kernel.CodeOf(err) != kernel.CodeUnknown {
		t.Errorf("next append of the sequence = %v, want CodeUnknown", err)
	}

	appendValue(t, g, 1, &out, 1)
	if err := out.await(t, 2)[1].Err; err != nil {
		t.Errorf("outcome of an append outside the sequence = %v, want success", err)
	}
}

func TestBrokenSequenceDoesNotReachTheNextLeader(t *testing.T) {
	for leader := range 2 {
		c := newCluster(t)
		var sequence Sequence
		var out outcomes
		g := c.nodes[0].Group(group1)
		if err := g.Append(&Append{Targets: testTargets, Record: &kernel.Record{}, Sequence: &sequence}, &out, 0); err != nil {
			t.Fatalf("Append: %v", err)
		}
		appendValue(t, g, 1, &out, 1)
		sequence.record(errSequenceBroken)

		out.await(t, 1)
		c.newQueue(group1, leader)
		got := out.await(t, 2)
		if kernel.CodeOf(got[0].Err) != kernel.CodeUnknown || got[1] != (kernel.Result{}) {
			t.Errorf("leader %d: outcomes = %+v, want CodeUnknown and offset 0", leader, got)
		}
	}
}

func TestUnreachableProcess(t *testing.T) {
	c := newCluster(t)
	g := c.nodes[0].group(kernel.Location{Process: 9})
	var out outcomes
	const size = 8 << 20
	appendValue(t, g, size, &out, 0)
	wait.For(t, "Wait no longer delays publishers", func() bool { return g.awaitRoom() == nil })

	n := 1
	for g.Append(&Append{Targets: testTargets, Batch: make([]byte, size)}, &out, uint64(n)) == nil {
		n++
		if n > maxQueueBytes/size {
			t.Fatalf("%d appends of %d bytes were queued, want a limit of %d bytes", n, size, maxQueueBytes)
		}
	}

	if g.awaitRoom() == nil {
		t.Error("Wait does not delay publishers whose appends would be refused")
	}
	if err := g.Wait(nil); !errors.Is(err, kernel.ErrBusy) {
		t.Errorf("Wait for a full queue = %v, want %v", err, kernel.ErrBusy)
	}

	c.endProcess(9)
	for token, res := range out.await(t, n) {
		if res.Err != nil {
			t.Errorf("outcome of append %d to an ended process = %v, want success", token, res.Err)
		}
	}
}

func TestFullQueueDelaysOnlyItsGroup(t *testing.T) {
	c := newCluster(t)
	group2 := kernel.Location{Group: 2}
	c.leadWith(group2, 1, confirm)
	var waiting, out outcomes
	g := c.nodes[0].group(group1)
	appendValue(t, g, queueBytes, &waiting, 0)
	room := g.awaitRoom()

	if room == nil {
		t.Fatal("Wait does not delay publishers although the queue is full")
	}

	appendValue(t, c.nodes[0].Group(group2), 1, &out, 0)
	out.await(t, 1)
	c.leadWith(group1, 1, confirm)
	<-room
	waiting.await(t, 1)
}

func TestTargetsAreSentOnce(t *testing.T) {
	c := newCluster(t)
	seen := map[uint64]*Targets{}
	var changes atomic.Int32
	c.leadWith(group1, 0, func(a *Append, done kernel.Completion, token uint64) error {
		if a.Targets.Revision != uint64(a.Record.Timestamp) {
			t.Errorf("append %d arrived with the targets of %d", a.Record.Timestamp, a.Targets.Revision)
		}
		if seen[a.Targets.Revision] != a.Targets {
			seen[a.Targets.Revision] = a.Targets
			changes.Add(1)
		}
		return confirm(a, done, token)
	})

	const sets = maxSlots + 100
	var out outcomes
	for i := range uint64(sets) {
		a := &Append{
			Targets: &Targets{Partitions: testTargets.Partitions, Revision: i},
			Record:  &kernel.Record{Timestamp: int64(i)},
		}
		for j := range uint64(2) {
			if err := c.nodes[1].Group(group1).Append(a, &out, 2*i+j); err != nil {
				t.Fatal(err)
			}
		}
	}

	out.await(t, 2*sets)
	if changes.Load() != sets {
		t.Errorf("the leader saw %d target sets, want %d", changes.Load(), sets)
	}
}

func TestDirectAppendDoesNotAllocate(t *testing.T) {
	c := newCluster(t)
	c.leadWith(group1, 0, func(*Append, kernel.Completion, uint64) error { return nil })
	g, a := c.nodes[0].Group(group1), &Append{Targets: testTargets, Record: &kernel.Record{}}
	if n := testing.AllocsPerRun(1000, func() { _, _ = g.Wait(nil), g.Append(a, nil, 0) }); n != 0 {
		t.Errorf("allocations per append = %v, want 0", n)
	}
}

func BenchmarkRemoteAppend(b *testing.B) {
	c := newCluster(b)
	c.lead(group1, 0, func(context.Context) Leader { return groupFunc(confirm) })
	var done counter
	g := c.nodes[1].Group(group1)
	a := &Append{
		Targets: testTargets,
		Record: &kernel.Record{
			Key:     []byte("key"),
			Value:   make([]byte, 100),
			Headers: []kernel.Header{{Key: "h", Value: []byte("v")}},
		},
	}

	b.ReportAllocs()
	for range b.N {
		if err := g.Wait(nil); err != nil || g.Append(a, &done, 0) != nil {
			b.Fatal("the append failed")
		}
	}
	wait.For(b, "all appends are complete", func() bool { return done.Load() == int64(b.N) })
}

type counter struct{ atomic.Int64 }

func (c *counter) Completed(uint64, kernel.Result) { c.Add(1) }
func (c *counter) Flush()                          {}
