package wakeup

import (
	"context"
	"slices"
	"testing"
	"time"
)

func TestBackoffDoublesUpToItsMaximum(t *testing.T) {
	b := Backoff{Min: 2, Max: 10}
	got := []time.Duration{b.Next(), b.Next(), b.Next(), b.Next(), b.Next()}
	b.Reset()
	got = append(got, b.Next())
	if want := []time.Duration{2, 4, 8, 10, 10, 2}; !slices.Equal(got, want) {
		t.Errorf("pauses = %v, want %v", got, want)
	}
}

func TestSleepEndsWithItsContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for _, d := range []time.Duration{0, time.Hour} {
		if Sleep(ctx, d) {
			t.Errorf("Sleep(%v) with an ended context = true, want false", d)
		}
	}
}

func TestSignalsCoalesceWithoutBlocking(t *testing.T) {
	ch := make(chan struct{}, 1)
	if allocations := testing.AllocsPerRun(10, func() { Signal(ch) }); allocations != 0 {
		t.Errorf("allocations of a signal = %v, want 0", allocations)
	}
	if len(ch) != 1 {
		t.Errorf("pending signals = %d, want 1", len(ch))
	}
}
