package raftgroup

import (
	"sync"
	"time"
)

// resumeGuard keeps a follower from campaigning right after its process was paused. When all nodes
// pause, the leader steps down and all election timers expire together, which splits the vote or
// moves the leadership. With the guard, the previous leader wins one election.
type resumeGuard struct {
	heartbeat time.Duration

	mu     sync.Mutex
	ticked time.Time
	led    bool      // the node was the leader at the last tick
	until  time.Time // end of the wait after the last pause
}

// tick must be called once per heartbeat timeout.
func (r *resumeGuard) tick(now time.Time, leads bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.notePause(now)
	r.ticked = now
	r.led = leads
}

// notePause detects a pause of the process by a missing tick, and then makes a follower wait. The wait is longer than
// two heartbeat timeouts, within which a leader that has stepped down campaigns again. The caller holds mu.
func (r *resumeGuard) notePause(now time.Time) {
	if r.ticked.IsZero() || now.Sub(r.ticked) < 2*r.heartbeat {
		return
	}
	// Waits do not follow each other directly, so that a process that is paused again and again can still campaign.
	if !r.led && now.Sub(r.until) > 2*r.heartbeat {
		r.until = now.Add(5 * r.heartbeat / 2)
	}
	r.ticked = time.Time{} // count each pause only once
}

// waits reports whether the node must not start an election now.
func (r *resumeGuard) waits(now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.notePause(now)
	return now.Before(r.until)
}
