package repair

import (
	"context"
	"errors"
	"testing"
	"time"
)

// TestFetchIsRateLimited checks that fetches are rate limited, more strictly on the leader,
// unless a reader is waiting.
func TestFetchIsRateLimited(t *testing.T) {
	var waited time.Duration
	serves, goesOn := true, true
	f := &Fetcher{
		IsLeader: func() bool { return serves },
		Pause: func(d time.Duration) bool {
			waited += d
			return goesOn
		},
	}

	second := func(bytes int) time.Duration {
		t.Helper()
		waited = 0
		for range bytes / pullChunk {
			if err := f.pace(pullChunk); err != nil {
				t.Fatal(err)
			}
		}
		return waited
	}

	if d := second(leaderFetchRate); d < 999*time.Millisecond || d > time.Second {
		t.Errorf("leader: %d bytes took %v, want 1s", leaderFetchRate, d)
	}

	serves = false
	if d := second(pullIdle); d < 999*time.Millisecond || d > time.Second {
		t.Errorf("follower: %d bytes took %v, want 1s", pullIdle, d)
	}

	f.Urgent.Store(true)
	if d := second(pullIdle); d != 0 {
		t.Errorf("urgent fetch paused for %v, want 0", d)
	}

	f.Urgent.Store(false)
	goesOn = false
	if !errors.Is(f.pace(pullChunk), context.Canceled) {
		t.Error("pace did not return context.Canceled after an interrupted pause")
	}
}
