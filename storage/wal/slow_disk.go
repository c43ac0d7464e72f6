package wal

import (
	"sync/atomic"
	"time"
)

// writeTimes records the timing of write rounds. It uses no lock, so that it can be read
// while a write hangs. Times are nanoseconds since Open, and never zero.
type writeTimes struct {
	opened time.Time
	begun  atomic.Int64 // start of the current round; 0 = none
	slow   atomic.Int64 // end of the last slow round; 0 = none
	before atomic.Int64 // end of the slow round before that
}

func (w *WAL) age() int64 { return int64(w.opts.Now().Sub(w.times.opened)) + 1 }

// beginWrite records the start of a round and returns it for endWrite.
func (w *WAL) beginWrite() (start int64) {
	start = w.age()
	w.times.begun.Store(start)
	return start
}

func (w *WAL) endWrite(start int64) {
	end := w.age()
	w.times.begun.Store(0)
	if time.Duration(end-start) >= w.opts.SlowWrite {
		w.times.before.Store(w.times.slow.Load())
		w.times.slow.Store(end)
	}
}

// WriteDuration returns how long the current round has been writing and syncing, or 0 if
// there is none. It does not block on a stalled disk.
func (w *WAL) WriteDuration() time.Duration {
	if begun := w.times.begun.Load(); begun != 0 {
		return max(time.Duration(w.age()-begun), 1)
	}
	return 0
}

// WriteDuration calls [WAL.WriteDuration].
func (g *Group) WriteDuration() time.Duration { return g.w.WriteDuration() }

// Slow reports whether two rounds took at least Options.SlowWrite within the given
// period; a single one may be an outlier. The current round counts once it has taken
// that long. Slow does not block on a stalled disk.
func (w *WAL) Slow(within time.Duration) bool {
	second := &w.times.before
	if w.WriteDuration() >= w.opts.SlowWrite {
		second = &w.times.slow
	}
	at := second.Load()
	return at != 0 && time.Duration(w.age()-at) < within
}
