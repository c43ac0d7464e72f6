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
	last   atomic.Int64 // duration of the last round that was not deferred
	score  atomic.Int64 // slow rounds raise it, and other rounds lower it by one
	slow   atomic.Int64 // end of the last slow round that left score at slowScore or more; 0 = none
}

const (
	// slowRoundScore is the score of a slow round. It is doubled if the round is five times as slow.
	slowRoundScore = 10
	// slowScore is the score at which the disk counts as slow. Reaching it takes four slow rounds or two very slow
	// rounds, with few other rounds between them.
	slowScore = 32
	maxScore  = slowScore + slowRoundScore
	// timePerByte is the time that the size of a round may add on a healthy disk: 50 MB/s.
	timePerByte = 20 * time.Nanosecond
)

// scoreOf returns what a round of the given duration adds to the score.
func (w *WAL) scoreOf(took time.Duration) int64 {
	switch {
	case took >= 5*w.opts.SlowWrite:
		return 2 * slowRoundScore
	case took >= w.opts.SlowWrite:
		return slowRoundScore
	}
	return -1
}

func (w *WAL) age() int64 { return int64(w.opts.Now().Sub(w.times.opened)) + 1 }

// beginWrite records the start of a round and returns it for endWrite.
func (w *WAL) beginWrite() (start int64) {
	start = w.age()
	w.times.begun.Store(start)
	return start
}

// endWrite scores a round. A fast round whose sync was deferred says nothing about the disk.
func (w *WAL) endWrite(start, bytes int64, deferred bool) {
	end := w.age()
	w.times.begun.Store(0)
	if !deferred {
		w.times.last.Store(end - start)
	}

	added := w.scoreOf(time.Duration(end-start) - time.Duration(bytes)*timePerByte)
	if deferred && added < 0 {
		return
	}

	score := min(max(w.times.score.Load()+added, 0), maxScore)
	w.times.score.Store(score)
	if added > 0 && score >= slowScore {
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

// LastWriteDuration returns how long the last round with a sync has taken, whichever groups it served. It
// does not block on a stalled disk.
func (g *Group) LastWriteDuration() time.Duration { return time.Duration(g.w.times.last.Load()) }

// Slow reports whether several rounds in close succession took at least Options.SlowWrite, the last
// of them within the given period. Isolated slow rounds do not count. The current round counts once
// it has taken that long. Slow does not block on a stalled disk.
func (w *WAL) Slow(within time.Duration) bool {
	score := w.times.score.Load() // loaded first, so that a round that ends now is not counted twice
	if added := w.scoreOf(w.WriteDuration()); added > 0 && score+added >= slowScore {
		return true
	}
	at := w.times.slow.Load()
	return at != 0 && time.Duration(w.age()-at) < within
}
