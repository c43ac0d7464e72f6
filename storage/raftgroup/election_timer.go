package raftgroup

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// A timer that fires later than the heartbeat timeout divided by lateDivisor shows that the process was paused.
const lateDivisor = 5

// electionTimer makes a follower notice its leader's silence after exactly the heartbeat timeout. The library checks
// only every one to two timeouts, and refuses votes until that check. The timer merely triggers the check, so no
// election starts earlier than the library allows. An electionTimer belongs to one goroutine.
type electionTimer struct {
	g     *Group
	timer *time.Timer // the owner calls expire when it fires
	due   time.Time
}

func newElectionTimer(g *Group) *electionTimer {
	e := &electionTimer{g: g, timer: time.NewTimer(g.cfg.Timing.Heartbeat)}
	e.timer.Stop() // the first heartbeat starts the timer
	return e
}

// postpone restarts the timer after a heartbeat.
func (e *electionTimer) postpone() { e.set(e.g.cfg.Timing.Heartbeat) }

func (e *electionTimer) set(d time.Duration) {
	e.due = time.Now().Add(d)
	e.timer.Reset(d)
}

// expire makes the library check its leader, if the timeout has passed since their last contact.
func (e *electionTimer) expire() {
	r, timeout := e.g.raft.Load(), e.g.cfg.Timing.Heartbeat
	if r == nil || r.State() != raft.Follower {
		return
	}
	if _, leader := r.LeaderWithID(); leader == "" {
		return
	}

	switch left := timeout - time.Since(r.LastContact()); {
	case time.Since(e.due) > timeout/lateDivisor: // the leader's heartbeats may be waiting to be read
		e.set(timeout)
	case left > 0:
		e.set(left)
	default:
		e.g.timers.restart(r, timeout)
		e.set(timeout / 2) // the library may be busy with an append, which then counts as contact
	}
}

// libraryTimers controls the timers of the library. The zero value is ready to use, and is safe for
// concurrent use.
type libraryTimers struct {
	mu       sync.Mutex
	restarts time.Duration
}

// restart sets the library's election timeout, which also limits a leadership transfer. A candidate starts
// its timer again, a follower checks its last contact, and a leader sends heartbeats.
//
// The library does all that when ReloadConfig shortens its heartbeat timeout. restart therefore lengthens the timeout
// by a nanosecond and then restores it, so that it is never shorter than configured.
func (l *libraryTimers) restart(r *raft.Raft, electionTimeout time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.restarts++
	config := r.ReloadableConfig()
	config.ElectionTimeout = electionTimeout + 1 + l.restarts%time.Microsecond // a candidate ignores an unchanged value

	longer := config
	longer.HeartbeatTimeout++
	_ = r.ReloadConfig(longer) // both are valid, because electionTimeout is at least the heartbeat timeout
	_ = r.ReloadConfig(config)
}
