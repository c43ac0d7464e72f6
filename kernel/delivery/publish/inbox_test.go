package publish

import (
	"testing"
	"testing/synctest"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/record"
)

func TestUnmatchedOnlyWithoutOtherTargets(t *testing.T) {
	stored, unmatched := kernel.Result{}, kernel.Result{Unmatched: true}
	for _, tc := range []struct {
		name    string
		results []kernel.Result
		inboxes int // the last of results
		want    bool
		routed  uint64
	}{
		{"one inbox", []kernel.Result{unmatched}, 1, true, 0},
		{"two inboxes", []kernel.Result{unmatched, unmatched}, 2, true, 0},
		{"one of two stores it", []kernel.Result{unmatched, stored}, 2, false, 1},
		{"one of two fails", []kernel.Result{unmatched, {Err: errUnknown}}, 2, false, 0},
		{"a queue", []kernel.Result{stored, unmatched}, 1, false, 0},
	} {
		var groups []*fakeGroup
		for range tc.results {
			groups = append(groups, &fakeGroup{})
		}
		got := &outcomes{}
		p, route := fanOut(got, groups...)
		route.inboxes = route.targets[len(groups)-tc.inboxes:]
		o := &inboxOutcome{Completion: p.sink, traffic: new(exchangeCounters), reason: kernel.DiscardNoSubscribers}
		if route.onlyInboxes() {
			o.alone = true
			o.discards = new(kernel.Discards)
			o.unrouted = new(unroutedExample)
		}

		if _, err := p.send(&publication{}, route, &kernel.Record{}, o, 1); err != nil {
			t.Fatal(err)
		}
		for i, g := range groups {
			if len(got.flushed) > 0 {
				t.Fatalf("%s: got an outcome after %d groups, want none", tc.name, i)
			}
			g.complete(tc.results[i])
		}

		if len(got.flushed) != 1 || got.flushed[0].Unmatched != tc.want || o.traffic.out.Load() != tc.routed {
			t.Errorf("%s: got %v and %d routed copies, want Unmatched = %v and %d",
				tc.name, got.flushed, o.traffic.out.Load(), tc.want, tc.routed)
		}
		if counted := o.discards != nil && o.discards.Count(o.reason) > 0; counted != tc.want {
			t.Errorf("%s: counted as discarded = %v, want %v", tc.name, counted, tc.want)
		}
	}
}

func TestBatchWaitsForEveryCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := &fakeGroup{}, &fakeGroup{}
		got := &outcomes{}
		b := &batchCopy{
			copier: &copier{sink: newSink(got), copied: new(copiedBatches)},
			to:     []target{{group: first}, {group: second}},
			batch:  make([]byte, record.HeaderSize),
		}

		b.Completed(1, kernel.Result{Offset: 7})
		synctest.Wait()
		first.complete(kernel.Result{Offset: 99})
		if len(got.flushed) > 0 {
			t.Fatalf("got %v after the first of two copies, want no outcome", got.flushed)
		}

		second.complete(kernel.Result{Offset: -1, Unmatched: true})
		if want := (kernel.Result{Offset: 7}); len(got.flushed) != 1 || got.flushed[0] != want {
			t.Errorf("outcomes = %v, want %v", got.flushed, want)
		}
	})
}

func TestRetriedBatchIsCopiedUntilStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		copied := new(copiedBatches)
		for attempt, tc := range []struct {
			copies bool
			err    error
		}{{true, errUnknown}, {true, nil}, {false, nil}} {
			inbox := &fakeGroup{}
			got := &outcomes{}
			// Each attempt comes on a new connection. A header of zeros has the producer ID 0.
			b := &batchCopy{
				copier: &copier{sink: newSink(got), copied: copied},
				to:     []target{{group: inbox}},
				batch:  make([]byte, record.HeaderSize),
			}

			b.Completed(1, kernel.Result{Offset: 7})
			synctest.Wait()
			if copies := inbox.done != nil; copies != tc.copies {
				t.Fatalf("attempt %d: copied = %v, want %v", attempt, copies, tc.copies)
			}

			if tc.copies {
				inbox.complete(kernel.Result{Err: tc.err})
			}
			if len(got.flushed) != 1 || (got.flushed[0].Offset == 7) != (tc.err == nil) {
				t.Errorf("attempt %d: outcomes = %v, want one, with the offset 7 unless the copy failed", attempt, got.flushed)
			}
		}
	})
}
