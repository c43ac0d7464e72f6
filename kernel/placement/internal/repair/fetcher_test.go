package repair

import (
	"context"
	"errors"
	"testing"
	"time"
)

// TestPullsArePaced: what is pulled takes no more of disk and network in a second than is
// said, less while the node serves; not if somebody waits for it.
func TestPullsArePaced(t *testing.T) {
	var waited time.Duration
	serves, goesOn := true, true
	p := &Fetcher{Serving: func() bool { return serves }, Pause: func(d time.Duration) bool {
		waited += d
		return goesOn
	}}
	second := func(bytes int) time.Duration {
		t.Helper()
		waited = 0
		for range bytes / pullChunk {
			if err := p.pace(pullChunk); err != nil {
				t.Fatal(err)
			}
		}
		return waited
	}
	if d := second(pullServing); d < 999*time.Millisecond || d > time.Second {
		t.Errorf("while it serves %d bytes take %v", pullServing, d)
	}
	serves = false
	if d := second(pullIdle); d < 999*time.Millisecond || d > time.Second {
		t.Errorf("while it does not %d bytes take %v", pullIdle, d)
	}
	p.Urgent.Store(true)
	if d := second(pullIdle); d != 0 {
		t.Errorf("while somebody waits they take %v", d)
	}
	p.Urgent.Store(false)
	if goesOn = false; !errors.Is(p.pace(pullChunk), context.Canceled) {
		t.Error("it does not stop")
	}
}
