package kernel

import (
	"sync/atomic"
	"time"
)

// The process clock is the wall time at startup plus monotonic time since. TTLs use it,
// so that changing the system clock neither shortens nor extends them. A later timestamp
// in the log moves it forward.
var (
	clockStart = time.Now()
	clockAhead atomic.Int64 // ms
)

// Millis returns the expiry clock in Unix milliseconds. It never runs backwards on a
// leader. It is safe for concurrent use.
func Millis() int64 {
	return clockStart.Add(time.Since(clockStart)).UnixMilli() + clockAhead.Load()
}

// Now returns the expiry clock at full precision.
func Now() time.Time {
	return clockStart.Add(time.Since(clockStart) + time.Duration(clockAhead.Load())*time.Millisecond)
}

// followSlack is the tolerated difference from the leader's clock in milliseconds, to
// allow for network delay.
const followSlack = 500

// Follow sets a follower's clock to the leader's time ms, so that TTLs continue
// correctly after a failover. The clock may move backwards.
func Follow(ms int64) {
	if off := ms - Millis(); off > followSlack || off < -followSlack {
		clockAhead.Add(off)
	}
}

// NotBefore advances the clock to ms if it is behind, for example because the system
// clock was set back while the node was down.
func NotBefore(ms int64) {
	for {
		ahead := clockAhead.Load()
		if late := ms - Millis(); late <= 0 || clockAhead.CompareAndSwap(ahead, ahead+late) {
			return
		}
	}
}
