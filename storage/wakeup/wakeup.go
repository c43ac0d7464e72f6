// Package wakeup resumes goroutines: on a signal, after a pause, or after pauses that grow. It imports only the standard
// library, and every layer may import it.
package wakeup

import (
	"context"
	"time"
)

// Signal wakes the goroutine that receives from ch, which must have capacity 1. It never blocks: if a signal is already
// pending, the receiver wakes only once.
func Signal(ch chan<- struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}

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
