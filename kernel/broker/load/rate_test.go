package load

import (
	"math"
	"testing"
	"time"
)

func TestRateIsRightFromTheFirstIntervalAndOutlastsAReopenedReplica(t *testing.T) {
	var r rate
	now := time.Unix(1, 0)
	check := func(after string, end, appended int64, want float64) {
		t.Helper()
		now = now.Add(5 * time.Second)
		r = r.next(now, end, appended)
		if math.Abs(r.messages-want) > 0.5 || math.Abs(r.bytes-10*want) > 5 {
			t.Errorf("after %s: got %.1f messages and %.1f bytes per second, want %.0f and %.0f",
				after, r.messages, r.bytes, want, 10*want)
		}
	}

	check("one sample", 9000, 90000, 0)
	check("two samples", 9500, 95000, 100)
	check("a reset of the byte counter", 10000, 0, 100)
	check("an idle interval", 10000, 0, 48)
}
