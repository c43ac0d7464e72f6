package kernel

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

func TestDutyCycleIgnoresOneLongRun(t *testing.T) {
	var cycle DutyCycle
	for i, run := range []struct{ took, want time.Duration }{{900, 0}, {1, 10}, {900, 10}, {2, 20}, {50, 20}, {60, 500}} {
		if got := cycle.Pause(run.took, 10); got != run.want {
			t.Errorf("pause after run %d: got %v, want %v", i, got, run.want)
		}
	}
}
