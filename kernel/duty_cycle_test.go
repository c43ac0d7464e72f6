package kernel

import (
	"testing"
	"time"
)

func TestDutyCycleIgnoresOneLongRun(t *testing.T) {
	var cycle DutyCycle
	for i, run := range []struct{ took, want time.Duration }{{900, 0}, {1, 10}, {900, 10}, {2, 20}, {50, 20}, {60, 500}} {
		if got := cycle.Pause(run.took, 10); got != run.want {
			t.Errorf("pause after run %d: got %v, want %v", i, got, run.want)
		}
	}
}
