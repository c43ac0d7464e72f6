package controller

import (
	"sync/atomic"
	"time"
)

// catchUps replaces the lease of a process with a slow disk, which is either marked as slow or lags by
// more than a lease while the catalog keeps changing. Each of its requests waits until it has applied
// the revision that a later renewal has returned. Concurrent requests share a renewal.
type catchUps struct {
	needed atomic.Bool   // the disk is slow
	begun  atomic.Uint64 // number of the last renewal that has begun
	done   atomic.Uint64 // number of the last renewal whose revision is applied

	pending []catchUp // oldest first; only the goroutine that renews uses it
}

// catchUp is an answered renewal.
type catchUp struct {
	round    uint64
	revision uint64
}

// maxCatchUps bounds the pending renewals of a process whose disk hangs.
const maxCatchUps = 64

// add queues a renewal. Replacing the last one only makes its requests wait for this one.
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

// stayAvailable keeps a slow process available as a lease from start would. If its disk hangs, the
// controller ends it.
func (l *lease) stayAvailable(start time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.outage.Store(max(l.outage.Load(), int64(start+l.cfg.outage())))
	l.report()
}
