package kernel

import (
	"math"
	"testing"
	"time"
)

func TestRetainMillis(t *testing.T) {
	for ms, want := range map[int64]Retention{
		-1:            {},
		0:             {Delete: true, Age: 5 * time.Minute},
		1:             {Age: time.Millisecond},
		math.MaxInt64: {},
	} {
		if got := RetainMillis(ms); got != want {
			t.Errorf("RetainMillis(%d) = %+v, want %+v", ms, got, want)
		}
	}
}
