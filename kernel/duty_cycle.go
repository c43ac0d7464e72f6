package kernel

import "time"

// DutyCycle spaces the runs of periodic work by their duration, to limit the share of a CPU that the work takes.
// The zero value is ready to use. It is not safe for concurrent use.
type DutyCycle struct{ last time.Duration }

// Pause returns the pause after a run: ratio times the duration of the shorter of the last two runs. One long run
// may only mean that the process was suspended, which must not postpone the work for many times as long.
func (d *DutyCycle) Pause(took time.Duration, ratio int) time.Duration {
	shorter := min(took, d.last)
	d.last = took
	return time.Duration(ratio) * shorter
}
