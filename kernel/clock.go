package kernel

import (
	"sync/atomic"
	"time"
)

// Timestamps, TTLs and retention follow the system clock, through Now and Millis. Leases and timeouts
// use the monotonic clock.
//
// In a cluster, a process also knows the time of the majority of the nodes, as an offset from its own monotonic clock.
// Each reading of the system clock is compared with the majority's time, so a step of the system clock has no effect
// even before the next measurement. Nothing about the clock is stored.

// ClockTolerance is the largest difference between two clocks that agree.
const ClockTolerance = 2 * time.Second

// ClusterTime is the result of a comparison of the clocks of a cluster.
type ClusterTime struct {
	// Time is the cluster's time at the local time At, which has a monotonic reading. If At is zero, the
	// system clock is used as it is.
	Time, At time.Time
	// InDoubt is set while no majority of the clocks agrees. Time is then only an estimate.
	InDoubt bool
}

var clusterTime atomic.Pointer[ClusterTime]

// SetClusterTime replaces the process's knowledge of the cluster's time. The zero value is that of a
// single node. It is safe for concurrent use, as are the other functions of the clock.
func SetClusterTime(c ClusterTime) { clusterTime.Store(&c) }

// Now returns the time of the system clock, or that of the cluster if they differ by more than
// ClockTolerance.
func Now() time.Time { return Corrected(time.Now()) }

// Millis returns Now in Unix milliseconds. It can go backwards.
func Millis() int64 { return Now().UnixMilli() }

// Corrected returns what Now would have returned for a result of time.Now.
func Corrected(system time.Time) time.Time {
	c := clusterTime.Load()
	if c == nil || c.At.IsZero() {
		return system
	}

	agreed := c.Time.Round(0).Add(system.Sub(c.At))
	if system.Sub(agreed).Abs() > ClockTolerance {
		return agreed
	}
	return system
}

// ClockAgreed reports whether the time is certain enough to delete by. Expiry and retention wait while
// it is false.
func ClockAgreed() bool {
	c := clusterTime.Load()
	return c == nil || !c.InDoubt
}

// ExpiryTime returns the time to compare deadlines with. That is normally now. While ClockAgreed is false it is 0, so
// that nothing expires. The argument and the result are in Unix milliseconds.
func ExpiryTime(now int64) int64 {
	if !ClockAgreed() {
		return 0
	}
	return now
}
