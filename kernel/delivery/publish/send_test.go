package publish

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trivium-mq/trivium/integration/codebase/mutants"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/storage/record"
)

// fakeGroup is a data group whose latest append the test completes.
type fakeGroup struct {
	datagroup.Group
	refusal error
	batch   []byte
	done    kernel.Completion
	token   uint64
}

func (g *fakeGroup) Wait(<-chan struct{}) error { return nil }

func (g *fakeGroup) Append(a *datagroup.Append, done kernel.Completion, token uint64) error {
	if g.refusal == nil {
		g.batch = bytes.Clone(a.Batch)
		g.done = done
		g.token = token
	}
	return g.refusal
}

func (g *fakeGroup) complete(res kernel.Result) {
	g.done.Completed(g.token, res)
	g.done.Flush()
}

// outcomes records the outcomes that have been flushed.
type outcomes struct{ pending, flushed []kernel.Result }

func (o *outcomes) Completed(_ uint64, res kernel.Result) { o.pending = append(o.pending, res) }
func (o *outcomes) Flush()                                { o.flushed, o.pending = append(o.flushed, o.pending...), nil }

// fanOut returns a publisher and a route to the groups.
func fanOut(done kernel.Completion, groups ...*fakeGroup) (*Publisher, *resolvedRoute) {
	route := &resolvedRoute{matched: len(groups)}
	for _, g := range groups {
		route.targets = append(route.targets, target{group: g, set: &datagroup.Targets{}})
	}
	s := &Service{cfg: Config{Quotas: quota.New(quota.Config{View: metacache.New()})}}
	return &Publisher{s: s, tenant: new(metacache.Tenant), counters: new(kernel.TrafficCounters), sink: newSink(done)}, route
}

var errUnknown = kernel.NewError(kernel.CodeUnknown, "the leader failed")

func TestFanOutConfirmsAfterLastGroup(t *testing.T) {
	for _, tc := range []struct{ first, last, want error }{
		{nil, nil, nil},
		{nil, errUnknown, errUnknown},
		{kernel.ErrQueueFull, nil, kernel.ErrQueueFull},
		{kernel.ErrQueueFull, errUnknown, errUnknown},
	} {
		a := &fakeGroup{}
		b := &fakeGroup{}
		got := &outcomes{}
		p, route := fanOut(got, a, b)
		if _, err := p.send(&publication{}, route, &kernel.Record{}, p.sink, 1); err != nil {
			t.Fatal(err)
		}
		a.complete(kernel.Result{Err: tc.first})

		if len(got.flushed) > 0 {
			t.Fatalf("early outcome: got %v after the first of two groups, want none", got.flushed)
		}

		b.complete(kernel.Result{Err: tc.last})
		if len(got.flushed) != 1 || got.flushed[0].Err != tc.want {
			t.Errorf("outcomes after %v and %v = %v, want one with %v", tc.first, tc.last, got.flushed, tc.want)
		}
	}
}

func TestFanOutTestFindsEarlyConfirm(t *testing.T) {
	slow.Skip(t)
	mutants.Check(t, mutants.Run{
		Test:    "TestFanOutConfirmsAfterLastGroup",
		Finding: `early outcome: .*`,
	}, "confirm-after-first-group")
}

func TestFanOutRefusals(t *testing.T) {
	accepts := &fakeGroup{}
	refuses := &fakeGroup{refusal: kernel.ErrBusy}
	got := &outcomes{}
	p, route := fanOut(got, refuses, accepts)
	if _, err := p.send(&publication{}, route, &kernel.Record{}, p.sink, 1); err != refuses.refusal || accepts.done != nil {
		t.Errorf("refusal by the first group: got %v, appended %v; want the refusal and no append", err, accepts.done != nil)
	}

	p, route = fanOut(got, accepts, refuses)
	if _, err := p.send(&publication{}, route, &kernel.Record{}, p.sink, 1); err != nil {
		t.Fatal(err)
	}
	accepts.complete(kernel.Result{})
	if len(got.flushed) != 1 || got.flushed[0].Err != refuses.refusal {
		t.Errorf("refusal by the second group: got the outcomes %v, want one with the refusal", got.flushed)
	}
}

func TestSendDoesNotAllocate(t *testing.T) {
	p, route := fanOut(nil, &fakeGroup{})
	r := &kernel.Record{}
	if n := testing.AllocsPerRun(100, func() { _, _ = p.send(&publication{}, route, r, p.sink, 1) }); n != 0 {
		t.Errorf("a publish to one group made %v allocations, want 0", n)
	}
}

func TestBatchCopy(t *testing.T) {
	gap := kernel.NewError(kernel.CodeSequenceGap, "gap")
	for _, tc := range []struct {
		partition, copy error
		want            kernel.Code
	}{{nil, nil, 0}, {gap, nil, kernel.CodeSequenceGap}, {nil, kernel.ErrQueueFull, kernel.CodeUnknown}} {
		synctest.Test(t, func(t *testing.T) {
			linked, got := &fakeGroup{}, &outcomes{}
			// A header of zeros has the producer ID 0.
			b := &batchCopy{
				copier: &copier{sink: newSink(got), copied: new(copiedBatches)},
				to:     []target{{group: linked}},
				batch:  make([]byte, record.HeaderSize),
			}

			b.Completed(1, kernel.Result{Offset: 7, Err: tc.partition})
			b.Flush()
			synctest.Wait()
			if copied := linked.done != nil; copied != (tc.partition == nil) {
				t.Fatalf("copied = %v after the partition's outcome %v", copied, tc.partition)
			} else if copied {
				if id := record.ProducerID(linked.batch); id != -1 || len(got.flushed) > 0 {
					t.Errorf("the copy has the producer ID %d and follows %d outcomes, want -1 and 0", id, len(got.flushed))
				}
				linked.complete(kernel.Result{Offset: 99, Err: tc.copy})
			}
			if len(got.flushed) != 1 || kernel.CodeOf(got.flushed[0].Err) != tc.want ||
				tc.want == 0 && got.flushed[0].Offset != 7 {
				t.Errorf("outcomes = %v, want one with code %d, or with the partition's offset", got.flushed, tc.want)
			}
		})
	}
}

// TestSettleIsCancellable checks that Settle does not wait forever for outcomes.
func TestSettleIsCancellable(t *testing.T) {
	s := newSink(nil)
	s.Completed(1, kernel.Result{})
	if err := s.await(context.Background(), 1); err != nil {
		t.Error(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	cancel()

	if err := s.await(ctx, 2); !errors.Is(err, context.Canceled) {
		t.Errorf("await with a canceled context = %v, want its error", err)
	}

	synctest.Test(t, func(t *testing.T) {
		if err := newSink(nil).await(context.Background(), 1); kernel.CodeOf(err) != kernel.CodeUnavailable {
			t.Errorf("await without an outcome = %v, want CodeUnavailable", err)
		}
	})
}

// crowdedGroup has room whenever a publisher waits, but others take it a few times.
type crowdedGroup struct {
	fakeGroup
	refusals int
}

func (g *crowdedGroup) Append(a *datagroup.Append, done kernel.Completion, token uint64) error {
	if g.refusals > 0 {
		g.refusals--
		return kernel.ErrBusy
	}
	return g.fakeGroup.Append(a, done, token)
}

// congestedGroup has no room until its channel is closed.
type congestedGroup struct {
	fakeGroup
	room chan struct{}
}

func (g *congestedGroup) Congested() bool { return true }

func (g *congestedGroup) Wait(stop <-chan struct{}) error {
	select {
	case <-g.room:
	case <-stop:
	}
	return nil
}

func TestImpatientPublishFailsWithoutEffect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		free, slow := &congestedGroup{room: make(chan struct{})}, &congestedGroup{room: make(chan struct{})}
		close(free.room)
		p, route := fanOut(&outcomes{}, &free.fakeGroup, &slow.fakeGroup)
		route.targets[0].group, route.targets[1].group = free, slow
		p.GiveUpAfter(time.Second)

		if _, err := p.send(&publication{}, route, &kernel.Record{}, p.sink, 1); !errors.Is(err, kernel.ErrBusy) || free.done != nil {
			t.Fatalf("got the error %v and an append=%v, want ErrBusy and none", err, free.done != nil)
		}

		time.AfterFunc(time.Second/2, func() { close(slow.room) })
		if _, err := p.send(&publication{}, route, &kernel.Record{}, p.sink, 1); err != nil || slow.done == nil {
			t.Errorf("after a shorter wait: got the error %v, want both appends made", err)
		}
	})
}

func TestPublishWaitsAgainIfOthersTakeTheRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second, got := &crowdedGroup{refusals: 3}, &crowdedGroup{refusals: 3}, &outcomes{}
		p, route := fanOut(got, &first.fakeGroup, &second.fakeGroup)
		p.publisher = p
		route.targets[0].group, route.targets[1].group = first, second

		if _, err := p.send(&publication{}, route, &kernel.Record{}, p.sink, 1); err != nil || second.done == nil {
			t.Fatalf("got the error %v and the outcomes %v, want both appends made", err, got.flushed)
		}
		first.complete(kernel.Result{})
		second.complete(kernel.Result{})
		if len(got.flushed) != 1 || got.flushed[0].Err != nil {
			t.Errorf("got the outcomes %v, want one success", got.flushed)
		}
	})
}
