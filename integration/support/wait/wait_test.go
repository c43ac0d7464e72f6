package wait

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// recorder keeps the failure of a wait instead of ending the test.
type recorder struct {
	testing.TB
	failure string
}

func (r *recorder) Fatalf(format string, args ...any) { r.failure = fmt.Sprintf(format, args...) }

func TestTimeoutReportsTheLastValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &recorder{TB: t}
		left := 3
		Equal(Within(r, time.Second), "matching subscriptions", 0, func() int {
			left = max(left-1, 1)
			return left
		})

		if want := "matching subscriptions: after 1s: got 1, want 0"; r.failure != want {
			t.Errorf("failure = %q, want %q", r.failure, want)
		}
	})
}

func TestSlowAttemptIsFollowedByAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		attempts := 0
		Equal(Within(t, time.Second), "attempts", 2, func() int {
			time.Sleep(time.Hour)
			attempts++
			return attempts
		})
	})
}
