package background

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"testing/synctest"
	"time"
)

var errDisk = errors.New("input/output error")

func wantFailures(t *testing.T, r *Registry, when string, want int) []Failure {
	t.Helper()
	got := r.Failures()
	if len(got) != want {
		t.Fatalf("failures %s: got %+v, want %d", when, got, want)
	}
	return got
}

func TestTaskFailsAfterItsPatienceAndUntilASuccess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r Registry
		flush := Task{Name: "flush", Patience: Retried}
		p := r.Reporter(t.Context(), DataGroup(1))
		p.Report(flush, nil)
		succeeded := time.Now()

		time.Sleep(time.Second)
		p.Report(flush, errDisk)
		first := time.Now()
		time.Sleep(Retried)
		wantFailures(t, &r, "after one attempt", 0)

		p.Report(flush, errDisk)
		got := wantFailures(t, &r, "after repeated attempts", 1)[0]
		if want := (Failure{flush, DataGroup(1), errDisk.Error(), first, succeeded}); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}

		p.Report(flush, nil)
		wantFailures(t, &r, "after a success", 0)
	})
}

func TestFailureExpiresWithoutAttempts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r Registry
		r.Reporter(t.Context(), Object{}).Report(Task{Expiry: time.Minute}, errDisk)
		wantFailures(t, &r, "at first", 1)
		time.Sleep(time.Minute)
		wantFailures(t, &r, "after the expiry", 0)
	})
}

func TestOutcomesEndWithTheirReporter(t *testing.T) {
	var r Registry
	for i := range 1000 {
		ctx, cancel := context.WithCancel(t.Context())
		p := r.Reporter(ctx, Object{Tenant: strconv.Itoa(i)})
		p.Report(Task{}, errDisk)
		cancel()
		p.Report(Task{}, errDisk)
	}

	wantFailures(t, &r, "of ended reporters", 0)
	if len(r.states) > 2 {
		t.Errorf("states in memory: got %d, want at most 2", len(r.states))
	}
}
