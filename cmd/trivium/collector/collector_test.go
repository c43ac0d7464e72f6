package collector

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"
)

func TestCollectorTargetFollowsTheLoad(t *testing.T) {
	for _, test := range []struct {
		name  string
		share float64 // of the collector at a target of 100
		live  uint64
		want  int
	}{
		{"an idle node", 0, 10 << 20, 50},
		{"an ordinary load", 0.005, 80 << 20, 50},
		{"a higher load", 0.013, 80 << 20, 75},
		{"full rate with a large heap", 0.2, 1 << 30, 100},
		{"full rate with a small heap", 0.2, 24 << 20, 200},
	} {
		for _, target := range []int{50, 100, 400} {
			for range 20 {
				target = nextTarget(target, test.share*100/float64(target), test.live)
			}
			if target != test.want {
				t.Errorf("%s: the target settles at %d, want %d", test.name, target, test.want)
			}
		}
	}
}

func TestCollectorKeepsTheTargetThatTheUserHasSet(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(123))
	t.Setenv("GOGC", "123")
	Tune(t.Context())
	runtime.GC()

	sample := []metrics.Sample{{Name: "/gc/gogc:percent"}}
	metrics.Read(sample)
	if got := sample[0].Value.Uint64(); got != 123 {
		t.Errorf("got the target %d, want 123", got)
	}
}
