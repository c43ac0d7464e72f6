package kernel

import (
	"context"
	"time"
)

// Sleep waits for d. It reports false if ctx has ended, and then returns early.
func Sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// Backoff spaces the attempts of an operation: the pause begins at Min and doubles up to Max. It is
// not safe for concurrent use.
type Backoff struct {
	Min, Max time.Duration

	last time.Duration
}

// Next returns the next pause.
func (b *Backoff) Next() time.Duration {
	b.last = min(max(2*b.last, b.Min), b.Max)
	return b.last
}

// Wait sleeps for the next pause. It reports false if ctx has ended.
func (b *Backoff) Wait(ctx context.Context) bool { return Sleep(ctx, b.Next()) }

// Reset makes Min the next pause.
func (b *Backoff) Reset() { b.last = 0 }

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
