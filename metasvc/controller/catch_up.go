package controller

import (
	"sync/atomic"
	"time"
)

// catchUps lets a process with a slow disk serve requests without a lease. Such a process is either marked as slow, or
// lags by more than a lease while the catalog keeps changing. A request waits for the next renewal to return the
// controller's revision, and then until the process has applied that revision. This wait is a catch-up. Concurrent
// requests share a renewal.
type catchUps struct {
	needed atomic.Bool   // the disk is slow
	begun  atomic.Uint64 // number of the last renewal that has begun
	done   atomic.Uint64 // number of the last renewal whose revision is applied

	pending []catchUp // oldest first; only the goroutine that renews uses it
}

// catchUp is a renewal that the controller has answered: its number, and the revision that the process must apply.
type catchUp struct {
	round    uint64
	revision uint64
}

// maxCatchUps bounds the pending renewals of a process whose disk hangs.
const maxCatchUps = 64

// add queues a renewal. If the queue is full or its last renewal has the same revision, next replaces that renewal,
// whose requests then wait for next.
func (c *catchUps) add(next catchUp) {
	if n := len(c.pending); n == maxCatchUps || (n > 0 && c.pending[n-1].revision == next.revision) {
		c.pending = c.pending[:n-1]
	}
	c.pending = append(c.pending, next)
}

// applied completes the catch-ups up to a revision.
func (l *lease) applied(revision uint64) {
	c := &l.catchUps
	var last catchUp
	for len(c.pending) > 0 && c.pending[0].revision <= revision {
		last = c.pending[0]
		c.pending = c.pending[1:]
	}
	if last.round == 0 {
		return
	}
	c.done.Store(last.round)
	l.changed.Broadcast()
}

// stayAvailable keeps a slow process available for as long as a lease that began at start would. If the disk hangs, the
// controller ends the process.
func (l *lease) stayAvailable(start time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.outage.Store(max(l.outage.Load(), int64(start+l.cfg.outage())))
	l.report()
}
